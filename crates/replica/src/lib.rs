//! Implements a replica, a node's copy of one Raft group's state, and the processing of a command
//! from its session to the applied entry.
//!
//! The modules below are layers, from lowest to highest, and none imports from a later one. A
//! [`Replica`] does not access the identity file or other groups, and opens no connections. Its
//! node supplies the log, the worker threads and the peer links, and the replica requests
//! node-level work by returning a [`NodeEffect`](effects::NodeEffect). The scripts in `testscripts`
//! drive replicas without a node, and serve as examples.

mod encoding;

mod state;

mod context;

mod commands;

mod storage;

mod replica;

pub use commands::cross_slot::{CrossSlotCommand, CrossSlotHistory};
pub use context::effects::FatalError;
pub use context::jobs::{JobRunner, OpaqueJobResult};
pub use context::lanes::WorkerThreads;
pub use context::links::{FramePayloadWriter, Transport};
pub use context::listeners::{PubSubQueryFn, SubscriberCounts};
pub use context::local::ReplicaContext;
pub use context::memory_share::scale::ByteContribution;
pub use context::memory_share::{NodeMemoryUsage, NodeUsageCounters};
pub use context::session::SharedSession;
pub use context::settings::Settings;
pub use context::timestamp::{CLOCK_SKEW_MS_MAX, PeerClockAgreement};
pub use context::{disk_state, effects, observer, turn};
pub use encoding::{
    describe, failure, format, frames, members, presentation, shards, split, taken_over,
};
pub use replica::beginning::fit_log;
pub use replica::divergence;
pub use replica::follow::BlockingStreamRead;
pub use replica::timings::EntryLatencies;
pub use replica::{Replica, ReplicaInit};
pub use state::catalog::Catalog;
pub use state::error::ApplyError;
pub use state::machine::{ClusterState, StateMachine};
pub use storage::snapshots;
