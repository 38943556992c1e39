//! Embeds Quorate, a distributed, fault-tolerant, durable and linearizable key-value store, in your
//! application.
//!
//! Start a node with [`Builder`], and then read and write keys through its [`Store`]. The user
//! guide is `docs/use/library.md`.
//!
//! This package contains both the library and the `quorate` binary. The binary requires the `cli`
//! feature, which is enabled by default.

#[doc(inline)]
pub use quorate_embed::*;

/// Runs the examples of the user guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../docs/use/library.md")]
struct Guide;

/// Runs the example of the README as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
