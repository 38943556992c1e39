//! Implements the HTTP and JSON front-end, which runs on the node's client port.
//!
//! A request first passes the host, authentication and origin checks. The router then selects a
//! handler, which calls the node through [`quorate_api::Handle`]. Only `error.rs` chooses error
//! status codes.
//!
//! This crate is independent of key semantics and consensus. It has no runtime, clock or random
//! number generator of its own: its futures run on any executor, and it reads the time from
//! [`quorate_env::Clock`]. `crates/http/HTTP.md` documents the API for users.

mod answer;
mod audit;
mod backup;
mod body;
mod caches;
mod charged;
mod client;
mod cluster;
mod commands;
mod condition;
mod connection;
mod dashboard;
mod dialect;
mod doctor;
mod duration;
mod error;
mod events;
mod growth;
mod guard;
mod health;
mod history;
mod idempotency;
mod index;
mod json;
mod keys;
mod log;
mod member;
mod metrics;
mod mount;
mod options;
mod page;
mod path;
mod peer;
mod pipe;
mod plan;
mod policy;
mod prefix;
mod query;
mod quotas;
mod rights;
mod server;
mod session;
pub mod settings;
mod shards;
mod status;
mod v1;
mod versioned;

#[cfg(test)]
mod tests;

use quorate_cluster::documents::binary;

pub use connection::{Refusal, serve, serve_probe, turn_away};
pub use guard::authority::is_valid_host;
pub use mount::{BodyError, MountRequest, MountResponse, MountedService, UnreadBody};
pub use options::{CertificateProvider, Options};
pub use page::{Denial, PageServer};
pub use peer::Peer;
pub use pipe::Pipe;
pub use server::Server;
