//! Deduplicates the keys of an entry's read set, because pipelines and scripts repeat a few keys.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

/// The number of slots, one for each value of a hash byte.
const SLOTS: usize = 1 << u8::BITS;

/// A direct-mapped cache of the keys that a read set already covers. A collision only causes a
/// duplicate in the read set, so the hash needs no secret seed.
pub(super) struct SeenKeys {
    /// For each hash byte, the index in `entries` of the latest key with that hash.
    slots: [u32; SLOTS],
    /// The position of each key in `bytes`, and how its command uses the key.
    entries: Vec<(Range<usize>, u32)>,
    bytes: Vec<u8>,
}

impl SeenKeys {
    pub(super) fn new() -> Self {
        Self { slots: [0; SLOTS], entries: Vec::new(), bytes: Vec::new() }
    }

    /// Adds `key` with the given `usage`. Returns false if the cache already contains that pair.
    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], usage: u32) -> bool {
        let [key_hash, ..] = xxh3_64(key).to_le_bytes();
        let hash = usage.to_le_bytes().into_iter().fold(key_hash, u8::wrapping_add);
        let slot = self.slots.get_mut(usize::from(hash)).expect("every byte has a slot");
        if let Some((position, known_usage)) = self.entries.get(*slot as usize)
            && *known_usage == usage
            && self.bytes.get(position.clone()) == Some(key)
        {
            return false;
        }
        *slot = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        self.entries.push((self.bytes.len()..self.bytes.len() + key.len(), usage));
        self.bytes.extend_from_slice(key);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_deduplication_compares_both_the_key_and_its_usage_tag() {
        let mut seen = SeenKeys::new();
        for number in 0..4 * SLOTS {
            let key = "k".repeat(number % 7) + &(number / 7).to_string();
            for usage in [0, 1, 1 << 8] {
                assert!(seen.insert(key.as_bytes(), usage), "{key} with usage {usage} is new");
                assert!(!seen.insert(key.as_bytes(), usage), "{key} with usage {usage} is known");
            }
        }
    }
}
