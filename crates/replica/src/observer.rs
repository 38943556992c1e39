//! Defines the hooks that the simulator uses to check a node and the demo uses to display one.
//! `quorate serve` installs no hooks.

use quorate_api::shards::ShardId;
use quorate_consensus::observer::GroupObserver;
use quorate_consensus::{Configuration, Index, NodeId, Term};
use quorate_keyspace::{Keyspace, Spent};

pub use crate::catalog::Catalog;
pub use crate::turn::TURN_MAX;

/// An entry that is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Its place.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The term in which this member knew it to be committed. It was committed then, or before.
    pub known_in: Term,
}

/// Listens to the nodes of a run.
///
/// Must: change nothing, because it is called in the middle of a turn.
pub trait Observer: GroupObserver {
    /// The state that `node` reports next has this catalog and these voters, which may be new.
    fn has_catalog(&self, _: NodeId, _: &Catalog, _: &Configuration) {}
    /// `node` starts from this state, or has switched to it by installing a snapshot.
    fn stood(&self, node: NodeId, state: &Keyspace);
    /// `node` answers reads on its lease, without asking a quorum.
    fn leased(&self, node: NodeId);
    /// `node` has applied an entry.
    fn applied(&self, node: NodeId, entry: Applied, state: &Keyspace);
    /// `node`, the learner of a split, forks from this state of its parent.
    fn forks(&self, _: NodeId, _parent: ShardId, _: &Keyspace) {}
    /// `node` has ended a turn of its loop, in which it has done this work.
    fn turned(&self, node: NodeId, spent: Spent);
}
