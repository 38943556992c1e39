//! Defines the key of a record in a cached range, in a form that is cheap to compare.
//!
//! A search in a B-tree compares about twenty keys. Most element keys are short, so comparing
//! three integers replaces a call of `memcmp`, and a key needs no allocation.

use std::cmp::Ordering;

use crate::background::RangeGrouping;

/// The number of bytes that a key stores inline.
const INLINE_BYTES: usize = 3 * size_of::<u64>() - 1;

/// A key without the prefix that all keys of its range share. Keys sort in byte order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RangeKey {
    /// The first [`INLINE_BYTES`] bytes, padded with zeros, followed by the number of bytes in use.
    /// That number distinguishes padding from zeros in the key, and sorts the shorter key first.
    inline: [u64; 3],
    /// The bytes after the first [`INLINE_BYTES`].
    rest: Box<[u8]>,
}

impl RangeKey {
    /// Converts `key`, which must belong to a range.
    #[inline]
    pub(super) fn new(key: &[u8]) -> Self {
        let suffix = key.get(RangeGrouping::PREFIX_BYTES..).expect("the key belongs to a range");
        let (start, rest) = suffix.split_at(suffix.len().min(INLINE_BYTES));
        let mut words = [[0; size_of::<u64>()]; 3];
        words.as_flattened_mut().split_at_mut(start.len()).0.copy_from_slice(start);
        let [first, second, third] = words.map(u64::from_be_bytes);
        let rest = if rest.is_empty() { Box::default() } else { rest.into() };
        Self { inline: [first, second, third | start.len() as u64], rest }
    }

    /// Appends the key, without its range's prefix, to `out`.
    pub(super) fn append_to(&self, out: &mut Vec<u8>) {
        let words = self.inline.map(u64::to_be_bytes);
        let [.., [.., length]] = words;
        let end = out.len() + usize::from(length);
        out.extend_from_slice(words.as_flattened());
        out.truncate(end);
        out.extend_from_slice(&self.rest);
    }
}

impl Ord for RangeKey {
    /// Branches on each word directly. A derived comparison first computes an `Ordering` for each
    /// word, which makes a search almost 50 % more expensive.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        for (word, other_word) in self.inline.iter().zip(&other.inline) {
            if word > other_word {
                return Ordering::Greater;
            }
            if word < other_word {
                return Ordering::Less;
            }
        }
        self.rest.cmp(&other.rest)
    }
}

impl PartialOrd for RangeKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates keys that often share a long prefix, contain zeros, and exceed the inline size.
    fn keys() -> impl Strategy<Value = Vec<u8>> {
        let end = prop::collection::vec(prop::sample::select(vec![0, 1, 23, 255]), 0..5);
        (0..INLINE_BYTES + 3, end)
            .prop_map(|(zeros, end)| [vec![0; RangeGrouping::PREFIX_BYTES + zeros], end].concat())
    }

    proptest! {
        #[test]
        fn keys_sort_in_the_order_of_their_bytes(one in keys(), other in keys()) {
            prop_assert_eq!(RangeKey::new(&one).cmp(&RangeKey::new(&other)), one.cmp(&other));
        }

        #[test]
        fn a_key_is_restored_exactly(key in keys()) {
            let mut restored = key[..RangeGrouping::PREFIX_BYTES].to_vec();
            RangeKey::new(&key).append_to(&mut restored);
            prop_assert_eq!(restored, key);
        }
    }
}
