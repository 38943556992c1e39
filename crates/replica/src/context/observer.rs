//! Defines the hooks that the simulator uses to check a node and the demo uses to display one.
//! `quorate serve` installs no hooks.

use quorate_api::shards::ShardId;
use quorate_consensus::observer::GroupObserver;
use quorate_consensus::{Index, MembershipConfig, NodeId, Term};
use quorate_keyspace::{Keyspace, WorkUnits};

pub use crate::context::turn::TURN_MAX;
pub use crate::state::catalog::Catalog;

/// Identifies an applied log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedEntryId {
    /// The entry's index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
    /// The term in which this member learned of the commit, which happened in that term or earlier.
    pub known_in: Term,
}

/// A member's role and, for a leader, the work in progress that a change of role would interrupt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RoleState {
    /// The member knows no leader.
    #[default]
    Leaderless,
    /// The member follows a known leader.
    Following,
    /// The leader has no entry in progress.
    Idle,
    /// The leader waits for entries that it has proposed to be applied.
    Replicating,
    /// The leader executes its next entry speculatively, or reads the keys for that from disk.
    Trial,
    /// The leader has built an entry, but does not propose it until the blocked clients that it
    /// serves are confirmed to be connected.
    Draft,
}

/// Receives events from the nodes of a simulation or demo.
///
/// Must not change a node's state, because it is called in the middle of an event loop iteration.
pub trait SimulationObserver: GroupObserver {
    /// Reports the replicated metadata and the membership of a node, just before the call that
    /// reports the corresponding keyspace. Both may be unchanged.
    fn has_catalog(&self, _: NodeId, _: &Catalog, _: &MembershipConfig) {}
    /// `node` starts from this state, or has switched to it by installing a snapshot.
    fn stood(&self, node: NodeId, state: &Keyspace);
    /// `node` serves reads on its leader lease, without asking a quorum.
    fn leased(&self, node: NodeId);
    /// `node` has applied an entry.
    fn applied(&self, node: NodeId, entry: AppliedEntryId, state: &Keyspace);
    /// A learner leaves the parent shard at this state, to become a member of a split's new shard.
    fn forks(&self, _: NodeId, _parent: ShardId, _: &Keyspace) {}
    /// Reports what `node` is doing at the end of an event loop iteration.
    fn is_doing(&self, _: NodeId, _: RoleState) {}
    /// `node` has finished an event loop iteration, in which it did the work `spent`.
    fn turned(&self, node: NodeId, spent: WorkUnits);
}
