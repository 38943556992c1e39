//! The tests of handshakes, with clients and between members. They are one program, because each
//! program costs a build and a link.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "test code outside of test functions"
)]

mod handshakes;
mod members;
