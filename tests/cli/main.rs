//! Tests the binary as a black box: its output, its effects on files, and its exit codes.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "test code outside of test functions, which drives processes of this machine"
)]

mod cluster;
mod config;
mod connection;
mod data;
mod demo;
mod development_build;
mod directory;
mod drill;
#[path = "../kit/launcher.rs"]
mod launcher;
mod migration;
mod newcomer;
mod process;
mod redis_server;
mod stopping;
mod usage;
mod users;
