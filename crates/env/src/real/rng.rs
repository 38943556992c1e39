//! Implements `Rng` with a cryptographically secure generator.

use std::sync::{Mutex, PoisonError};

use rand::Rng as _;
use rand::rngs::StdRng;

use crate::rng::Rng;

/// A generator that the operating system seeds once. The lock is cheap, because a log entry needs
/// only one number.
#[derive(Debug)]
pub(super) struct RealRng(Mutex<StdRng>);

impl Default for RealRng {
    fn default() -> Self {
        Self(Mutex::new(rand::make_rng()))
    }
}

impl Rng for RealRng {
    fn next_u64(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).next_u64()
    }
}
