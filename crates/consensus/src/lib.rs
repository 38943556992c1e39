//! Replicates a totally ordered sequence of opaque entries. This crate contains the write-ahead
//! log, the Raft group, the peer connections and the snapshot files.
//!
//! No other crate uses raft-rs. This crate never interprets the content of an entry; the crates
//! above it do.

pub mod codec;
pub mod configuration;
mod exact;
pub mod group;
pub mod id;
mod lease;
pub mod log;
mod message;
pub mod observer;
pub mod peers;
pub mod planted;
mod share;
pub mod snapshot;
mod tail;
pub mod untrusted;

pub use configuration::{ConfigurationChange, MemberChange, MembershipConfig};
pub use group::{
    CommittedEntry, EntryBody, EntryFetchRequest, FatalLogError, Group, GroupError, GroupInit,
    GroupOutput, GroupRole, NoCampaignReason, OutgoingMessage, Pace, PossiblyLostEntry,
    ProposeError, ReplicationProgress, TERMS_APART,
};
pub use id::{GroupId, Index, NodeId, Term};
pub use lease::RATE_BOUND_PERCENT;
pub use share::ResourceShare;
pub use tail::{SharedLog, SnapshotMetadata};
