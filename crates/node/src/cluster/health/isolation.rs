//! Detects when this node is cut off from the leader, and notifies the protocol front-ends when the
//! cluster topology may have changed.

use std::time::Duration;

use quorate_consensus::{NodeId, Pace};
use quorate_replica::Replica;
use tokio::sync::watch;

use super::gossip_interval::GossipInterval;
use crate::cluster::health::catching_up::LagTracker;

/// While the node is cut off, it notifies the protocol front-ends again after this many election
/// timeouts. The interval is long because each notification disconnects subscribers that have
/// reconnected.
const REPEAT_TIMEOUTS: u32 = 16;
/// How long a node that is cut off keeps its pub/sub clients. The time is limited because such a
/// node learns of no new members and no revoked permissions, and delays keyspace notifications.
const RELAY_TIME_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(crate) struct PartitionDetector {
    is_cut_off: bool,
    is_isolated: bool,
    last_leader: Option<NodeId>,
    /// How many times this node has seen a new leader, or regained a leader after being cut off.
    pub(crate) leader_changes: u64,
    pub(crate) catching_up: LagTracker,
    changes: watch::Sender<()>,
}

/// True if the replica has a reachable leader and is open to clients. Knowing a leader is not
/// enough, because a learner never campaigns and so never forgets its last leader.
fn can_serve_clients(replica: &Replica) -> bool {
    !replica.is_closed_to_clients() && replica.is_connected_to_leader()
}

/// True if the replica and the voters that it reaches form a majority.
pub(super) fn reaches_majority(replica: &Replica) -> bool {
    let voters = &replica.configuration().voters;
    let is_reachable = |node: &&NodeId| **node == replica.node() || replica.has_bulk_link(**node);
    voters.iter().filter(is_reachable).count() > voters.len() / 2
}

impl PartitionDetector {
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// The current leader, or the previous leader while none is known.
    pub(crate) fn last_leader(&self) -> Option<NodeId> {
        self.last_leader
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Notifies the protocol front-ends that a member was added or removed, or that a member's
    /// address, reachability or clock has changed.
    pub(crate) fn members_changed(&self) {
        self.changes.send_replace(());
    }

    /// Records the current leader, and notifies the protocol front-ends of a change. Must be called
    /// whenever the leader may have changed.
    pub(crate) fn observe(&mut self, replica: &Replica) {
        if !can_serve_clients(replica) {
            return;
        }
        self.is_isolated = false;
        let was_cut_off = std::mem::take(&mut self.is_cut_off);
        if was_cut_off {
            tracing::info!("this node has a leader again, and keeps its Redis clients");
        }
        if was_cut_off || self.last_leader != replica.leader() {
            self.leader_changes += 1;
            self.last_leader = replica.leader();
            self.changes.send_replace(());
        }
    }

    /// Notifies the protocol front-ends when this node is cut off, and then at intervals.
    pub(crate) fn on_tick(
        &mut self,
        replica: &Replica,
        pace: Pace,
        gossip_interval: &GossipInterval,
        has_old_members: bool,
    ) {
        self.observe(replica);
        if self.is_cut_off {
            self.catching_up.doubt_itself();
        }
        if self.catching_up.on_tick(replica, pace.election_ticks, gossip_interval)
            && !self.is_cut_off
        {
            self.changes.send_replace(());
        }
        let interval = pace.election_ticks.saturating_mul(REPEAT_TIMEOUTS);
        let Some(elapsed) = replica.cut_off_ticks() else { return };
        let is_isolated =
            has_old_members || pace.tick * elapsed >= RELAY_TIME_MAX || !reaches_majority(replica);
        let has_changed = self.is_cut_off && self.is_isolated != is_isolated;
        if !has_changed && !elapsed.is_multiple_of(interval) {
            return;
        }
        self.is_isolated = is_isolated;
        // Don't warn if the node has never had a leader, because its startup delay is reported
        // separately.
        if !std::mem::replace(&mut self.is_cut_off, true) && self.last_leader.is_some() {
            let from = if reaches_majority(replica) { "leader" } else { "majority" };
            tracing::warn!("cut off from the {from}: Redis clients are sent to other nodes");
        }
        self.changes.send_replace(());
    }
}
