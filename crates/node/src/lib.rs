//! Runs one member of a Raft group: its identity, its peers, and the event loop that drives its
//! replica. In a sharded cluster, a process runs one [`Node`] for the root group and one for each
//! local shard.
//!
//! `driver` runs the event loop and owns all components. `open` reads the data directory,
//! `membership` changes the members, `requests` serves administrative requests, and `health`
//! decides which members are eligible for leadership. The crate `replica` executes commands. A
//! [`Node`] runs on one thread, and sends blocking work to worker threads (`Lane`). This crate
//! never parses a client protocol.

mod admission;
mod archive;
pub mod backup;
mod bootstrap;
pub mod cluster_settings;
mod compaction;
pub mod config;
pub mod directory;
mod driver;
mod events;
mod figures;
mod health;
pub mod identity;
mod internal_session;
mod join_memory;
mod join_status;
mod joining;
mod lease_clock;
pub mod live_settings;
mod load;
mod local;
mod mailbox;
mod membership;
mod node;
mod open;
mod outcome;
mod presentation;
mod pubsub;
mod registration;
mod rejection;
mod requests;
mod session;
pub mod shards;
mod start;
mod start_error;
mod status;
mod take_over;
mod topology;
pub mod trace;
mod tracking;
mod volume;
mod wait_for_replicas;
mod watchers;
mod zone_spread;

pub use config::{Config, Entrance, JoinMode};
pub use identity::IdentityError;
pub use node::Node;
pub use pubsub::root_hub::RootHub;
pub use quorate_consensus::peers::{Formats, Secret};
pub use quorate_consensus::{Pace, TERMS_APART, planted};
pub use quorate_engine::DiskFactory;
#[cfg(feature = "failpoints")]
pub use quorate_engine::point;
pub use quorate_replica::format::FORMATS;
pub use quorate_replica::{FatalError, observer};
pub use start_error::StartError;
