//! Implements a replica, a node's copy of one Raft group's state, and the processing of a command
//! from its session to the applied entry.
//!
//! `dispatch` routes commands, `write` batches writes into log entries, `apply` applies committed
//! entries, and `read` serves reads from the state. A [`Replica`] does not access the identity file
//! or other groups, and opens no connections. Its node supplies the log, the worker threads and the
//! peer links, and the replica requests node-level work by returning a
//! [`NodeEffect`](effects::NodeEffect). The scripts in `testscripts` drive replicas without a node,
//! and serve as examples.

mod admission;
mod apply;
mod availability;
mod beginning;
mod catalog;
mod cross_slot;
mod defragmentation;
pub mod describe;
pub mod disk_state;
mod dispatch;
pub mod divergence;
pub mod effects;
mod entry;
pub mod failure;
mod figures;
mod forking;
pub mod format;
pub mod frames;
mod jobs;
mod lanes;
mod line;
mod links;
mod listeners;
mod local;
pub mod members;
mod memory_share;
pub mod observer;
pub mod presentation;
mod propose;
mod read;
mod relay;
mod replica;
mod reports;
mod rights;
mod role;
mod scale;
mod scripts;
mod scrub;
mod service;
mod session;
mod settings;
pub mod shards;
pub mod snapshots;
pub mod split;
pub mod taken_over;
mod tickets;
mod timestamp;
mod timings;
pub mod turn;
mod upkeep;
mod users;
mod write;

pub use apply::error::ApplyError;
pub use apply::machine::{ClusterState, StateMachine};
pub use cross_slot::{CrossSlotHistory, ObservedCrossSlotCommand};

pub use beginning::fit_log;
pub use catalog::ReplicatedGroupMetadata;
pub use effects::FatalError;
pub use jobs::{JobRunner, OpaqueJobResult};
pub use lanes::WorkerThreads;
pub use links::{FramePayloadWriter, Transport};
pub use listeners::{PubSubQueryFn, SubscriberCounts};
pub use local::ReplicaContext;
pub use memory_share::{NodeMemoryUsage, NodeUsageCounters};
pub use read::follow::BlockingStreamRead;
pub use replica::{Replica, ReplicaInit};
pub use scale::ByteTotalContribution;
pub use session::SharedSessionState;
pub use settings::Settings;
pub use timestamp::PeerClockAgreement;
pub use timings::CommitApplyHistograms;
