//! The HTTP and JSON front-end, on the node's own port.
//!
//! A request passes the guards (Host, user, Origin), then the router finds its handler, and the
//! handler asks the node through [`quorate_api::Handle`]. This crate does not know what a key
//! means, or that there is consensus. Only `error.rs` chooses status codes for errors. The crate
//! has no runtime, clock or random numbers of its own: its futures run on any executor, and the
//! time comes from [`quorate_env::Clock`]. The reference for users is `docs/reference/http.md`.

mod answer;
mod audit;
mod backup;
mod binary;
mod body;
mod budget;
mod client;
mod cluster;
mod commands;
mod condition;
mod connection;
mod dashboard;
mod dialect;
pub mod doctor;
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
pub mod policy;
mod query;
mod rights;
mod server;
pub mod settings;
mod shards;
mod status;
mod v1;
mod versioned;

#[cfg(test)]
mod tests;

pub use connection::{Refusal, serve, serve_probe, turn_away};
pub use mount::{BodyError, Mount, Mounted, MountedAnswer, UnreadBody};
pub use options::{Certificates, Options};
pub use page::{Denial, Page};
pub use peer::Peer;
pub use pipe::Pipe;
pub use server::Server;
