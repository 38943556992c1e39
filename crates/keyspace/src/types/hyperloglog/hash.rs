//! Hashes an element to a HyperLogLog register index and a candidate value for that register.

use super::sketch::{HASH_BITS, REGISTERS};

/// Redis' seed.
const SEED: u64 = 0xadc8_3b19;

/// MurmurHash64A (Austin Appleby, in the public domain) for little-endian machines.
fn murmur(bytes: &[u8]) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    const R: u32 = 47;
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(M);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let mut word = u64::from_le_bytes(*word).wrapping_mul(M);
        word = (word ^ (word >> R)).wrapping_mul(M);
        hash = (hash ^ word).wrapping_mul(M);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |last, byte| last << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(M);
    }
    hash = (hash ^ (hash >> R)).wrapping_mul(M);
    hash ^ (hash >> R)
}

/// The register that `element` hashes to, and the position, counted from 1, of the lowest set bit
/// in the rest of the hash.
pub(super) fn register(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    let index = usize::try_from(hash % REGISTERS as u64).unwrap_or_default();
    // An extra set bit above the hash bits bounds the count if they are all zero.
    let rest = (hash / REGISTERS as u64) | (1 << HASH_BITS);
    (index, u8::try_from(rest.trailing_zeros() + 1).unwrap_or_default())
}
