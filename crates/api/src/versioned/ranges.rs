//! Represents a set of versioned keys as a union of ranges.

use bytes::Bytes;

use super::KeyRange;

/// A union of key ranges. Overlapping and adjacent ranges are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Span>);

/// A first key, and the first key after the span unless it has no end.
type Span = (Bytes, Option<Bytes>);

impl FromIterator<KeyRange> for Ranges {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        let mut spans = Vec::from_iter(ranges.map(|range| (range.key.clone(), range.end())));
        spans.sort();
        spans.dedup_by(|(key, end), (_, reached)| {
            let touches = reached.as_ref().is_none_or(|reached| *key <= *reached);
            if touches {
                *reached = reached.take().zip(end.take()).map(|(one, other)| one.max(other));
            }
            touches
        });
        Self(spans)
    }
}

impl Ranges {
    fn span_of(&self, key: &[u8]) -> Option<&Span> {
        let at = self.0.partition_point(|(first, _)| **first <= *key).checked_sub(1)?;
        self.0.get(at).filter(|(_, end)| end.as_ref().is_none_or(|end| *key < **end))
    }

    /// Returns true if the set contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.span_of(key).is_some()
    }

    /// Returns true if the set contains all of `range`. An empty range is treated as its start key.
    pub fn covers(&self, range: &KeyRange) -> bool {
        self.span_of(&range.key).is_some_and(|(_, limit)| match limit {
            Some(limit) if !range.is_single() => range.end().is_some_and(|end| end <= *limit),
            _ => true,
        })
    }

    /// Iterates over the merged ranges in key order.
    pub fn iter(&self) -> impl Iterator<Item = KeyRange> {
        self.0.iter().map(|(key, end)| KeyRange {
            key: key.clone(),
            range_end: end.clone().unwrap_or(KeyRange::all().range_end),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every pair of ranges over a few keys, against every range.
    #[test]
    fn a_range_is_covered_exactly_if_each_of_its_keys_is_in_a_part() {
        let names = ["a", "a\0", "b", "b/", "c"];
        let ends = names.into_iter().chain(["", "\0"]);
        let range = |key: &'static str, end: &'static str| KeyRange {
            key: key.into(),
            range_end: end.into(),
        };
        let all = Vec::from_iter(ends.flat_map(|end| names.map(|key| range(key, end))));
        let keys =
            Vec::from_iter(names.into_iter().flat_map(|it| [it.to_owned(), format!("{it}\0")]));
        for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
            let union = Ranges::from_iter([one.clone(), other.clone()]);
            assert_eq!(Ranges::from_iter(union.iter()), union);
            for asked in all.iter().filter(|asked| !asked.is_empty()) {
                let mut within = keys.iter().map(String::as_bytes).filter(|it| asked.contains(it));
                let expected = within.all(|key| one.contains(key) || other.contains(key));
                assert_eq!(union.covers(asked), expected, "{asked:?} in {one:?} and {other:?}");
            }
        }
    }
}
