//! Generates pseudorandom numbers from a command's seed, so that every replica computes the same
//! numbers.

use xxhash_rust::xxh3::xxh3_64;

/// The seed of the write with this `revision`, in an entry with `seed`.
pub(crate) fn seed_of_write(seed: u64, revision: u64) -> u64 {
    xxh3_64([seed, revision].map(u64::to_le_bytes).as_flattened())
}

/// SplitMix64 (Steele, Lea and Flood 2014).
#[derive(Debug)]
pub(crate) struct SplitMix(u64);

impl SplitMix {
    /// A generator for a command, see [`crate::context::reading::ReadContext::random`].
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let scaled = (u128::from(mixed) * u128::from(bound)) >> 64;
        u64::try_from(scaled).unwrap_or_default()
    }
}
