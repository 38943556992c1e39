//! Recomputes the XXH3 hash of a long value after a small change, without reading the entire value.
//!
//! XXH3 processes a long input in blocks of 1 KiB and accumulates them in a state of eight words.
//! The sum that a block adds to the state is independent of earlier blocks, because the state is
//! scrambled ("stir") only after the addition:
//!
//! ```text
//!   state ─► + sum of block 0 ─► stir ─► + sum of block 1 ─► stir ─► ... ─► + the last stripes ─► hash
//! ```
//!
//! This module caches the sum of each block, which takes a sixteenth of the value's size, and
//! rereads only the modified blocks. Every member computes the same hash, whether or not it has
//! cached the sums. The algorithm is specified in
//! <https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md>.

use std::ops::Range;

const STRIPE_BYTES: usize = 64;
const STRIPES_PER_BLOCK: usize = 16;
const BLOCK_BYTES: usize = STRIPE_BYTES * STRIPES_PER_BLOCK;

/// The maximum number of values whose block sums are cached, and the maximum total number of their
/// blocks: 4 MiB of sums, for 64 MiB of values.
const VALUES_MAX: usize = 32;
const BLOCKS_MAX: usize = 64 * 1024;

const PRIME32_1: u64 = 0x9E37_79B1;
const PRIME32_2: u64 = 0x85EB_CA77;
const PRIME32_3: u64 = 0xC2B2_AE3D;
const PRIME64_1: u64 = 0x9E37_79B1_85EB_CA87;
const PRIME64_2: u64 = 0xC2B2_AE3D_27D4_EB4F;
const PRIME64_3: u64 = 0x1656_67B1_9E37_79F9;
const PRIME64_4: u64 = 0x85EB_CA77_C2B2_AE63;
const PRIME64_5: u64 = 0x27D4_EB2F_1656_67C5;
const PRIME_MX1: u64 = 0x1656_6791_9E37_79F9;

/// The eight accumulators of XXH3. Each uses its own word of a stripe and its neighbour's word.
type Accumulators = [u64; 8];

const START: Accumulators =
    [PRIME32_3, PRIME64_1, PRIME64_2, PRIME64_3, PRIME64_4, PRIME32_2, PRIME64_5, PRIME32_1];

/// The specification's secret.
const SECRET: [u8; 192] = [
    0xb8, 0xfe, 0x6c, 0x39, 0x23, 0xa4, 0x4b, 0xbe, 0x7c, 0x01, 0x81, 0x2c, 0xf7, 0x21, 0xad, 0x1c,
    0xde, 0xd4, 0x6d, 0xe9, 0x83, 0x90, 0x97, 0xdb, 0x72, 0x40, 0xa4, 0xa4, 0xb7, 0xb3, 0x67, 0x1f,
    0xcb, 0x79, 0xe6, 0x4e, 0xcc, 0xc0, 0xe5, 0x78, 0x82, 0x5a, 0xd0, 0x7d, 0xcc, 0xff, 0x72, 0x21,
    0xb8, 0x08, 0x46, 0x74, 0xf7, 0x43, 0x24, 0x8e, 0xe0, 0x35, 0x90, 0xe6, 0x81, 0x3a, 0x26, 0x4c,
    0x3c, 0x28, 0x52, 0xbb, 0x91, 0xc3, 0x00, 0xcb, 0x88, 0xd0, 0x65, 0x8b, 0x1b, 0x53, 0x2e, 0xa3,
    0x71, 0x64, 0x48, 0x97, 0xa2, 0x0d, 0xf9, 0x4e, 0x38, 0x19, 0xef, 0x46, 0xa9, 0xde, 0xac, 0xd8,
    0xa8, 0xfa, 0x76, 0x3f, 0xe3, 0x9c, 0x34, 0x3f, 0xf9, 0xdc, 0xbb, 0xc7, 0xc7, 0x0b, 0x4f, 0x1d,
    0x8a, 0x51, 0xe0, 0x4b, 0xcd, 0xb4, 0x59, 0x31, 0xc8, 0x9f, 0x7e, 0xc9, 0xd9, 0x78, 0x73, 0x64,
    0xea, 0xc5, 0xac, 0x83, 0x34, 0xd3, 0xeb, 0xc3, 0xc5, 0x81, 0xa0, 0xff, 0xfa, 0x13, 0x63, 0xeb,
    0x17, 0x0d, 0xdd, 0x51, 0xb7, 0xf0, 0xda, 0x49, 0xd3, 0x16, 0x55, 0x26, 0x29, 0xd4, 0x68, 0x9e,
    0x2b, 0x16, 0xbe, 0x58, 0x7d, 0x47, 0xa1, 0xfc, 0x8f, 0xf8, 0xb8, 0xd1, 0x7a, 0xd0, 0x31, 0xce,
    0x45, 0xcb, 0x3a, 0x8f, 0x95, 0x16, 0x04, 0x28, 0xaf, 0xd7, 0xfb, 0xca, 0xbb, 0x4b, 0x40, 0x7e,
];
/// Offsets in the secret of the keys for mixing the state, for the last stripe, and for the final
/// merge.
const STIR_AT: usize = SECRET.len() - STRIPE_BYTES;
const LAST_AT: usize = STIR_AT - 7;
const END_AT: usize = 11;

/// The words of the secret from `at` on.
#[expect(clippy::indexing_slicing, reason = "at compile time, where a wrong index is an error")]
const fn keys(at: usize) -> Accumulators {
    let mut words = [0; 8];
    let mut nth = 0;
    while nth < 8 {
        let mut byte = 8;
        while byte > 0 {
            byte -= 1;
            words[nth] = (words[nth] << 8) | SECRET[at + 8 * nth + byte] as u64;
        }
        nth += 1;
    }
    words
}

/// The keys for each stripe of a block.
#[expect(clippy::indexing_slicing, reason = "at compile time, where a wrong index is an error")]
const STRIPE_KEYS: [Accumulators; STRIPES_PER_BLOCK] = {
    let mut all = [[0; 8]; STRIPES_PER_BLOCK];
    let mut nth = 0;
    while nth < STRIPES_PER_BLOCK {
        all[nth] = keys(8 * nth);
        nth += 1;
    }
    all
};
const STIR_KEYS: Accumulators = keys(STIR_AT);
const LAST_KEYS: Accumulators = keys(LAST_AT);
const END_KEYS: Accumulators = keys(END_AT);

fn word(bytes: &[u8; 8]) -> u64 {
    u64::from_le_bytes(*bytes)
}

/// Accumulates a stripe into `words`.
fn take_in(words: &mut Accumulators, stripe: &[u8; STRIPE_BYTES], keys: &Accumulators) {
    let pairs = words.as_chunks_mut::<2>().0.iter_mut().zip(keys.as_chunks::<2>().0);
    let data = stripe.as_chunks::<8>().0.as_chunks::<2>().0;
    for (([one, other], [one_key, other_key]), [low, high]) in pairs.zip(data) {
        let (low, high) = (word(low), word(high));
        let product = |mixed: u64| (mixed & 0xffff_ffff).wrapping_mul(mixed >> 32);
        *one = one.wrapping_add(high).wrapping_add(product(low ^ one_key));
        *other = other.wrapping_add(low).wrapping_add(product(high ^ other_key));
    }
}

/// Accumulates the stripes of a whole or partial block.
fn take_in_stripes(words: &mut Accumulators, stripes: &[[u8; STRIPE_BYTES]]) {
    for (stripe, keys) in stripes.iter().zip(&STRIPE_KEYS) {
        take_in(words, stripe, keys);
    }
}

fn sum_of(block: &[u8; BLOCK_BYTES]) -> Accumulators {
    let mut sum = [0; 8];
    take_in_stripes(&mut sum, block.as_chunks().0);
    sum
}

/// Adds the sum of a block and mixes the state. Each change does this for all blocks of a value. So
/// it is a plain loop over the words, which becomes a few vector instructions in every build;
/// chained iterators do not.
#[expect(clippy::indexing_slicing, reason = "three arrays of the same length")]
fn stir(state: &mut Accumulators, sum: &Accumulators) {
    for nth in 0..state.len() {
        let mixed = state[nth].wrapping_add(sum[nth]);
        state[nth] = (mixed ^ (mixed >> 47) ^ STIR_KEYS[nth]).wrapping_mul(PRIME32_1);
    }
}

/// The hash of `bytes`; `sums` are those of its whole blocks.
fn hash_of(sums: &[Accumulators], bytes: &[u8]) -> u64 {
    let mut state = START;
    // As in XXH3, a full last block is not summed: at least one byte is left for the final stripes.
    let blocks = bytes.len().saturating_sub(1) / BLOCK_BYTES;
    for sum in sums.iter().take(blocks) {
        stir(&mut state, sum);
    }
    let rest = bytes.get(blocks * BLOCK_BYTES..bytes.len().saturating_sub(1)).unwrap_or_default();
    take_in_stripes(&mut state, rest.as_chunks().0);
    if let Some(last) = bytes.last_chunk() {
        take_in(&mut state, last, &LAST_KEYS);
    }
    let mut hash = (bytes.len() as u64).wrapping_mul(PRIME64_1);
    for ([one, other], [one_key, other_key]) in
        state.as_chunks::<2>().0.iter().zip(END_KEYS.as_chunks::<2>().0)
    {
        let (low, high) = (one ^ one_key).carrying_mul(other ^ other_key, 0);
        hash = hash.wrapping_add(low ^ high);
    }
    hash = (hash ^ (hash >> 37)).wrapping_mul(PRIME_MX1);
    hash ^ (hash >> 32)
}

/// The cached block sums of one value.
#[derive(Debug)]
struct CachedSums {
    key: Box<[u8]>,
    /// The revision of the value's record, which identifies the content.
    revision: u64,
    /// The sums of the value's complete blocks.
    sums: Vec<Accumulators>,
}

/// A change to a record.
#[derive(Clone, Debug)]
pub(crate) struct RecordChange {
    /// The record's revision before the change.
    pub(crate) from: u64,
    /// The record's revision after the change.
    pub(crate) to: u64,
    /// The changed bytes, besides the first block.
    pub(crate) bytes: Range<usize>,
}

/// The sums of values that were changed recently.
#[derive(Debug, Default)]
pub(crate) struct BlockSumCache {
    /// The cached values, in the order of their last changes.
    known: Vec<CachedSums>,
}

impl BlockSumCache {
    /// The hash of the record of `key`, which has `bytes` after the change.
    pub(crate) fn hash(&mut self, key: &[u8], changed: &RecordChange, bytes: &[u8]) -> u64 {
        let known = self.known.iter().position(|known| *known.key == *key);
        let mut known = match known.map(|at| self.known.remove(at)) {
            Some(known) if known.revision == changed.from => known,
            _ => CachedSums { key: key.into(), revision: 0, sums: Vec::new() },
        };
        known.revision = changed.to;
        let blocks = bytes.as_chunks().0;
        known.sums.truncate(blocks.len());
        let start = changed.bytes.start / BLOCK_BYTES;
        let touched = start..changed.bytes.end.div_ceil(BLOCK_BYTES);
        for nth in std::iter::once(0).chain(touched) {
            let (Some(sum), Some(block)) = (known.sums.get_mut(nth), blocks.get(nth)) else {
                break;
            };
            *sum = sum_of(block);
        }
        let new = blocks.get(known.sums.len()..).unwrap_or_default();
        known.sums.extend(new.iter().map(sum_of));
        let hash = hash_of(&known.sums, bytes);
        self.known.push(known);
        self.forget_old();
        hash
    }

    fn forget_old(&mut self) {
        let mut blocks = 0;
        let fits = |known: &&CachedSums| {
            blocks += known.sums.len();
            blocks <= BLOCKS_MAX
        };
        let kept = self.known.iter().rev().take(VALUES_MAX).take_while(fits).count();
        self.known.drain(..self.known.len() - kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3::xxh3_64;

    fn noise(len: usize, seed: u64) -> Vec<u8> {
        let words = (0..len.div_ceil(8) as u64).map(|n| xxh3_64(&(n ^ (seed << 32)).to_le_bytes()));
        words.flat_map(u64::to_le_bytes).take(len).collect()
    }

    #[test]
    fn the_hash_is_that_of_xxh3() {
        let around =
            [241, 256, 1023, 1024, 1025, 1088, 1089, 2047, 2048, 2049, 2112, 2113, 100_000];
        for len in around {
            let bytes = noise(len, 0);
            let sums: Vec<_> = bytes.as_chunks().0.iter().map(sum_of).collect();
            assert_eq!(hash_of(&sums, &bytes), xxh3_64(&bytes), "{len} bytes");
        }
    }

    #[test]
    fn a_value_that_changes_in_parts_keeps_the_right_hash() {
        let mut hashes = BlockSumCache::default();
        let mut values = [noise(20_000, 1), noise(40_000, 2)];
        for step in 1..2_000_u64 {
            let rng = usize::try_from(xxh3_64(&step.to_le_bytes()) >> 32).unwrap();
            let value = &mut values[rng % 2];
            // Modify the end of the value as often as all other positions together.
            let at = if rng % 4 < 2 { value.len() } else { rng % value.len() };
            let new = noise(rng % 700 + 1, step);
            value.resize(value.len().max(at + new.len()), 0);
            value[at..at + new.len()].copy_from_slice(&new);
            value[..8].copy_from_slice(&step.to_le_bytes());
            let bytes = at..at + new.len();
            // Sometimes another command has changed the value in between.
            let from = if rng % 50 == 0 { u64::MAX } else { hashes_revision(&hashes, rng % 2) };
            let changed = RecordChange { from, to: step, bytes };
            let hash = hashes.hash(&[u8::try_from(rng % 2).unwrap()], &changed, value);
            assert_eq!(hash, xxh3_64(value), "step {step}");
        }
    }

    fn hashes_revision(hashes: &BlockSumCache, value: usize) -> u64 {
        let known = hashes.known.iter().find(|known| usize::from(known.key[0]) == value);
        known.map_or(0, |known| known.revision)
    }

    #[test]
    fn the_cache_of_block_sums_is_bounded() {
        let mut hashes = BlockSumCache::default();
        let value = noise(100_000, 3);
        for key in 0..100_u8 {
            hashes.hash(&[key], &RecordChange { from: 0, to: 1, bytes: 0..0 }, &value);
        }
        assert_eq!(hashes.known.len(), VALUES_MAX);
        assert_eq!(*hashes.known[0].key, [68]);
        let long = vec![0; BLOCKS_MAX * BLOCK_BYTES / 2];
        for key in 0..2 {
            hashes.hash(&[key], &RecordChange { from: 0, to: 1, bytes: 0..0 }, &long);
        }
        assert_eq!(hashes.known.len(), 2);
    }
}
