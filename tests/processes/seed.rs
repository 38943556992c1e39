//! Generates the tests' random numbers from one seed. A failing test prints its seed, and setting
//! `QUORATE_TEST_SEED` to that seed repeats the same choices.

use std::hash::{BuildHasher, RandomState};

const VARIABLE: &str = "QUORATE_TEST_SEED";
const DEFAULT: u64 = 1;

/// A SplitMix64 random number generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

/// Returns `QUORATE_TEST_SEED`, or a fixed default so that every run makes the same choices.
pub(crate) fn get() -> u64 {
    configured().unwrap_or(DEFAULT)
}

/// Returns `QUORATE_TEST_SEED` if it is set.
pub(crate) fn configured() -> Option<u64> {
    let text = std::env::var(VARIABLE).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{VARIABLE} is not a number: {text}")))
}

/// Returns a new random number on every call. Only soak tests may use it.
pub(crate) fn fresh() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Returns the variable assignment that sets `seed` on a command line.
pub(crate) fn assignment(seed: u64) -> String {
    format!("{VARIABLE}={seed}")
}

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit as u64).unwrap()
    }
}
