//! Stores a one-byte hash for each record of a leaf, so that a lookup finds its key without reading
//! the other keys.
//!
//! A leaf's keys fill many cache lines that are rarely in the cache; a binary search would miss it
//! several times. The fingerprints of a whole leaf fill half a cache line, and a wrong match
//! (1 in 256 per record) costs one comparison more. (FPTree, SIGMOD 2016, section 4.2.)

use super::key::head;
use super::sizes::LEAF_MAX;

/// An odd multiplier with well-mixed bits, derived from the golden ratio.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
const LOW_BITS: u64 = 0x0101_0101_0101_0101;
const HIGH_BITS: u64 = 0x8080_8080_8080_8080;

/// The fingerprint of the key with this hash.
pub(super) fn fingerprint_of(hash: u64) -> u8 {
    let [top, ..] = hash.to_be_bytes();
    top
}

/// The hash of `key`. It is only kept in memory, so it may change between versions.
#[inline]
pub(super) fn hash_of(key: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(MIX);
    let (chunks, _) = key.as_chunks::<8>();
    let hash = chunks.iter().map(|chunk| u64::from_be_bytes(*chunk)).fold(key.len() as u64, mix);
    mix(hash, head(key, key.len().saturating_sub(8)))
}

/// The fingerprints of a leaf, in key order. Slots after the last key hold stale values.
#[derive(Clone, Debug)]
pub(super) struct Fingerprints([u8; LEAF_MAX]);

impl Fingerprints {
    /// Creates the fingerprints of an empty leaf.
    pub(super) fn new() -> Self {
        Self([0; LEAF_MAX])
    }

    /// Sets the fingerprint at `at`.
    pub(super) fn set(&mut self, at: usize, print: u8) {
        if let Some(slot) = self.0.get_mut(at) {
            *slot = print;
        }
    }

    /// Makes space at `at` in a leaf of `len` keys (before the insertion) and fills it.
    pub(super) fn insert(&mut self, at: usize, len: usize, print: u8) {
        self.0.copy_within(at..len, at + 1);
        self.set(at, print);
    }

    /// Closes the gap at `at` in a leaf of `len` keys (before the removal).
    pub(super) fn remove(&mut self, at: usize, len: usize) {
        self.0.copy_within(at + 1..len, at);
    }

    /// The fingerprint at `at`.
    pub(super) fn at(&self, at: usize) -> u8 {
        self.0.get(at).copied().unwrap_or_default()
    }

    /// Finds a slot whose fingerprint is `print` and for which `is_it` returns true.
    #[inline]
    pub(super) fn find(&self, print: u8, is_it: impl Fn(usize) -> bool) -> Option<usize> {
        let wanted = u64::from(print) * LOW_BITS;
        let (words, _) = self.0.as_chunks::<8>();
        // Collect the matches of all words before checking any, because a branch per word could not
        // be predicted.
        let mut hits = 0;
        for (nth, word) in words.iter().enumerate() {
            // Bytes that are zero here match. The subtraction may borrow into the byte above a
            // match. That slot is then checked for nothing, but no match is ever missed.
            let differs = u64::from_le_bytes(*word) ^ wanted;
            hits |= (differs.wrapping_sub(LOW_BITS) & !differs & HIGH_BITS) >> (7 - nth);
        }
        while hits != 0 {
            let bit = hits.trailing_zeros() as usize;
            let at = bit % 8 * 8 + bit / 8;
            if is_it(at) {
                return Some(at);
            }
            hits &= hits - 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_search_finds_every_slot_among_equal_or_similar_fingerprints() {
        for others in [0, 1, 2, 127, 128, 254, 255] {
            for print in 0..=255 {
                for at in 0..LEAF_MAX {
                    let mut prints = Fingerprints([others; LEAF_MAX]);
                    prints.set(at, print);
                    assert_eq!(prints.find(print, |slot| slot == at), Some(at));
                }
            }
        }
    }

    #[test]
    fn insert_and_remove_shift_as_a_vec_does() {
        let mut prints = Fingerprints::new();
        let mut model = Vec::new();
        for (nth, print) in (0..LEAF_MAX).zip(1..) {
            let at = (nth * 7) % (model.len() + 1);
            prints.insert(at, model.len(), print);
            model.insert(at, print);
        }
        while !model.is_empty() {
            let got: Vec<u8> = (0..model.len()).map(|at| prints.at(at)).collect();
            assert_eq!(got, model);
            let at = (model.len() * 5) % model.len().max(1);
            prints.remove(at, model.len());
            model.remove(at);
        }
    }

    #[test]
    fn similar_keys_have_different_fingerprints() {
        let mut seen = [0_u32; 256];
        for n in 0..25_600 {
            seen[usize::from(fingerprint_of(hash_of(format!("key:{n:012}").as_bytes())))] += 1;
        }
        assert!(seen.iter().all(|n| (40..200).contains(n)), "{seen:?}");
    }
}
