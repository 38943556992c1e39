//! The tests of connections, with a simple member behind them. They are one program, because each
//! program costs a build and a link.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "test code outside of test functions"
)]

mod client;
mod commands_md;
mod connection;
mod redis_command_info;
mod scripts;
mod support;
