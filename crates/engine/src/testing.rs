//! Tools for tests, fuzzing and benchmarks. A node uses none of them.

mod attended;
mod mirror;
pub mod suite;

pub use attended::Attended;
pub use mirror::MirrorEngine;
