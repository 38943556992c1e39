//! Defines the interface for generating random numbers.

/// Generates random numbers.
///
/// Must: be unpredictable in production, because IDs and nonces depend on it, and be a pure
/// function of the seed in the simulator.
pub trait Rng: Send + Sync {
    /// Returns 64 uniformly distributed bits.
    fn next_u64(&self) -> u64;
    /// Returns a number in `0..bound`; `bound` must not be zero. The bias is below 2^-32 for small
    /// bounds.
    fn below(&self, bound: u64) -> u64 {
        self.next_u64() % bound
    }
}
