//! One process in its cluster: who it is, whom it knows, and the loop that drives its replica.
//!
//! `driver` runs the loop and owns the parts. `open` reads a data directory, `membership` changes
//! the members, `requests` serves operators, and `health` decides who is fit to lead. The crate
//! `replica` handles commands. A node has one thread, and blocking work runs on lanes. It never
//! parses a client's bytes.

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
mod load;
mod local;
mod mailbox;
mod membership;
mod node;
mod open;
mod outcome;
mod pubsub;
mod registration;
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
pub use quorate_consensus::{Pace, planted};
pub use quorate_engine::DiskFactory;
#[cfg(feature = "failpoints")]
pub use quorate_engine::point;
pub use quorate_replica::format::FORMATS;
pub use quorate_replica::{Stop, observer};
pub use start_error::StartError;
