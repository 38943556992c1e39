//! Combines the client and member handshake tests into one binary, because each additional test
//! binary must be compiled and linked.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "test code outside of test functions"
)]

mod handshakes;
mod members;
