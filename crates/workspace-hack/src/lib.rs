//! Makes `cargo run` and `cargo test` share their libraries.
//!
//! When a dev-dependency enables another feature of a library, cargo compiles that library and all
//! its dependents again. The manifest of this empty crate enables those features for every build of
//! the workspace's default members. No package depends on this crate, so `cargo install` and
//! programs that embed Quorate are not affected.
//!
//! `cargo xtask ci --only shared-build` reports a feature that is missing here.

// Cargo warns about a dependency that no code uses.
use {memchr as _, nom as _, regex_syntax as _, rustix as _, scopeguard as _, tokio as _};
