//! Notices that this node is cut off from the majority, and tells the front-ends when they should
//! look at the topology again.

use quorate_consensus::{NodeId, Pace};
use quorate_replica::Replica;
use tokio::sync::watch;

use super::gossip_interval::GossipInterval;
use crate::topology::catching_up::CatchingUp;

/// A node is cut off after this many election timeouts without a leader. A change of leaders with a
/// split vote takes less, and must not cost the clients their connections.
const CUT_OFF_TIMEOUTS: u32 = 3;
/// While the node is cut off, front-ends are told again after this many election timeouts.
/// Subscribers that have reconnected lose their connections each time, so it must be rare.
const REPEAT_TIMEOUTS: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct Isolation {
    /// Ticks since this node could last serve clients.
    ticks: u32,
    is_cut_off: bool,
    last_leader: Option<NodeId>,
    /// How many leaders it has had.
    pub(crate) leader_changes: u64,
    pub(crate) catching_up: CatchingUp,
    changes: watch::Sender<()>,
}

/// True if the replica has a leader that it can reach, and is open to clients. The link counts
/// because a learner never campaigns, and so never forgets its leader.
fn is_led(replica: &Replica) -> bool {
    let is_near = |leader| leader == replica.node() || replica.is_reachable(leader);
    !replica.is_closed_to_clients() && replica.leader().is_some_and(is_near)
}

impl Isolation {
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// The leader; while none is known, the one before.
    pub(crate) fn last_leader(&self) -> Option<NodeId> {
        self.last_leader
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Tells the front-ends that a member was added, removed or moved, or that its reachability has
    /// changed.
    pub(crate) fn members_changed(&self) {
        self.changes.send_replace(());
    }

    /// Takes note of the leader. Must be called whenever it may have changed.
    pub(crate) fn observe(&mut self, replica: &Replica) {
        if !is_led(replica) {
            return;
        }
        self.ticks = 0;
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

    /// On each tick.
    pub(crate) fn on_tick(&mut self, replica: &Replica, pace: Pace, stretch: &GossipInterval) {
        self.ticks = self.ticks.wrapping_add(1);
        self.observe(replica);
        if self.is_cut_off {
            self.catching_up.doubt_itself();
        }
        if self.catching_up.on_tick(replica, pace.election_ticks, stretch) && !self.is_cut_off {
            self.changes.send_replace(());
        }
        let ticks = |timeouts| pace.election_ticks.saturating_mul(timeouts);
        let beyond = self.ticks.checked_sub(ticks(CUT_OFF_TIMEOUTS));
        if !beyond.is_some_and(|beyond| beyond.is_multiple_of(ticks(REPEAT_TIMEOUTS))) {
            return;
        }
        // Don't warn if the node has never had a leader: it reports elsewhere what it waits for.
        if !std::mem::replace(&mut self.is_cut_off, true) && self.last_leader.is_some() {
            tracing::warn!("cut off from the majority: Redis clients are sent to other nodes");
        }
        self.changes.send_replace(());
    }
}
