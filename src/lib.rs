//! Quorate: a distributed, fault-tolerant, durable, linearizable key-value store, inside of your
//! program.
//!
//! This package is both: the library, and the binary of the same name (feature `cli`, there by
//! default).

#[doc(inline)]
pub use quorate_embed::*;

/// The guide's examples are tests.
#[cfg(doctest)]
#[doc = include_str!("../docs/use/library.md")]
struct Guide;
