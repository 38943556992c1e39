//! Provides tools for tests, fuzzers and benchmarks. Production code does not use them.

mod attended;
mod mirror;
pub mod suite;

pub use attended::ThreadedEngine;
pub use mirror::MirrorEngine;
