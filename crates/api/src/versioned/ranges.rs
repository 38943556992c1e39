//! Represents a set of versioned keys as a union of ranges.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::KeyRange;

/// A union of key ranges. Overlapping and adjacent ranges are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet(BTreeMap<Bytes, RangeEnd>);

/// The first key after a range, unless the range has no end.
type RangeEnd = Option<Bytes>;

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut union = Self::default();
        for range in ranges {
            union.insert(&range);
        }
        union
    }
}

impl RangeSet {
    /// Adds the keys of `range`, in amortized logarithmic time.
    pub fn insert(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }
        let (mut first, mut end) = (range.key.clone(), range.end());
        while let Some((other_first, other_end)) = self.last_up_to(end.as_deref()) {
            if other_end.as_ref().is_some_and(|other_end| *other_end < first) {
                break;
            }
            end = end.zip(other_end.clone()).map(|(one, other)| one.max(other));
            let other_first = other_first.clone();
            self.0.remove(&other_first);
            first = first.min(other_first);
        }
        self.0.insert(first, end);
    }

    /// Returns the last range that starts at or before `key`. `None` is above all keys.
    fn last_up_to(&self, key: Option<&[u8]>) -> Option<(&Bytes, &RangeEnd)> {
        let upper = key.map_or(Bound::Unbounded, Bound::Included);
        self.0.range::<[u8], _>((Bound::Unbounded, upper)).next_back()
    }

    fn span_of(&self, key: &[u8]) -> Option<(&Bytes, &RangeEnd)> {
        self.last_up_to(Some(key)).filter(|(_, end)| end.as_deref().is_none_or(|end| key < end))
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

    #[test]
    fn a_new_range_absorbs_every_range_that_it_touches() {
        let mut union = RangeSet::from_iter(["a", "c", "e", "g", "i"].map(KeyRange::prefix));
        union.insert(&KeyRange { key: "d".into(), range_end: "g".into() });
        let merged = KeyRange { key: "c".into(), range_end: "h".into() };
        let expected = [KeyRange::prefix("a"), merged, KeyRange::prefix("i")];
        assert_eq!(Vec::from_iter(union.iter()), expected);
    }

    /// Checks the union of every pair of ranges over a few keys against every range.
    #[test]
    fn a_range_set_covers_a_range_exactly_if_it_contains_every_key_of_that_range() {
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
            let union = RangeSet::from_iter([one.clone(), other.clone()]);
            assert_eq!(RangeSet::from_iter(union.iter()), union);
            for asked in all.iter().filter(|asked| !asked.is_empty()) {
                let mut within = keys.iter().map(String::as_bytes).filter(|it| asked.contains(it));
                let expected = within.all(|key| one.contains(key) || other.contains(key));
                assert_eq!(union.covers(asked), expected, "{asked:?} in {one:?} and {other:?}");
            }
        }
    }
}
