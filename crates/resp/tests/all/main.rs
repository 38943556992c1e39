//! Runs the connection tests against a fake node. All tests share one binary to reduce compile and
//! link time.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "test code outside of test functions"
)]

mod buffers;
mod client;
mod commands_md;
mod connection;
mod redis_command_info;
mod scripts;
mod stalls;
mod support;
