//! One order of opaque entries: the log, the Raft group, its peers and its snapshots.
//!
//! The only crate that uses raft-rs. It never looks into an entry: only the node crate knows what
//! entries mean.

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

pub use configuration::{Change, Configuration, MemberChange};
pub use group::{
    Body, Committed, Doubted, Fetch, Group, GroupError, GroupRole, GroupStart, HeldBack, LogFailed,
    Outgoing, Output, Pace, Progress, ProposeError,
};
pub use id::{GroupId, Index, NodeId, Term};
pub use lease::RATE_BOUND_PERCENT;
pub use share::Share;
pub use tail::{SharedLog, SnapshotMark};
