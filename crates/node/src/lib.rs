//! Runs one member of a Raft group: its identity, its peers, and the event loop that drives its
//! replica. In a sharded cluster, a process runs one [`Node`] for the root group and one for each
//! local shard.
//!
//! The modules below are layers, from lowest to highest, and none imports from a later one.
//! `driver` runs the event loop and owns the components of `clients` and `cluster`. The crate
//! `replica` executes commands. A [`Node`] runs on one thread, and sends blocking work to worker
//! threads (`Lane`). This crate never parses a client protocol.

mod context;

mod clients;

mod cluster;

mod driver;

mod node;

pub use clients::pubsub::root_hub::RootHub;
pub use context::config::{Config, JoinMode};
pub use context::identity::IdentityError;
pub use context::start_error::StartError;
pub use context::{cluster_settings, config, identity};
pub use driver::directory;
pub use node::{Node, backup, shards, trace};
pub use quorate_consensus::peers::{Formats, Passwords, Secret};
pub use quorate_consensus::{Pace, TERMS_APART, planted};
pub use quorate_engine::DiskFactory;
#[cfg(feature = "failpoints")]
pub use quorate_engine::point;
pub use quorate_replica::format::FORMATS;
pub use quorate_replica::{FatalError, observer};
