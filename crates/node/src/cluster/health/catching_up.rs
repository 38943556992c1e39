//! Determines which members lag too far behind to be advertised to clients as read replicas
//! (`docs/design/clients.md`).
//!
//! A node sends each member a probe with the index of a committed entry, and the member responds
//! once it has applied that entry. The response time is the member's lag. Counting entries would
//! not work, because a single entry can be a gigabyte. A node measures its own lag with the indexes
//! in the leader's probes.

use std::collections::BTreeMap;

use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::cluster::health::gossip_interval::GossipInterval;

/// A member has caught up if it applies a probed log entry within this many election timeouts.
const CAUGHT_UP_TIMEOUTS: u32 = 3;
/// A member is lagging if it has not applied a probed log entry after this many election timeouts.
/// The gap to `CAUGHT_UP_TIMEOUTS` keeps a busy member from flapping.
const LAGGING_TIMEOUTS: u32 = 14;

/// Measures how long a member takes to apply a committed log entry, for one entry at a time.
#[derive(Clone, Copy, Debug, Default)]
struct LagProbe {
    index: Index,
    is_pending: bool,
    /// The ticks since the probe for `index` started. For this node's own probe, the count restarts
    /// when the entry is applied.
    ticks: u32,
    is_current: bool,
}

impl LagProbe {
    fn begin(&mut self, index: Index) {
        assert!(!self.is_pending, "restarting a pending probe would hide the member's lag");
        self.index = index;
        self.is_pending = true;
        self.ticks = 0;
    }

    fn on_tick(&mut self, timeout_ticks: u32) {
        self.ticks = self.ticks.saturating_add(1);
        if self.is_pending && self.ticks / LAGGING_TIMEOUTS >= timeout_ticks {
            self.is_current = false;
        }
    }

    fn applied(&mut self, index: Index, timeout_ticks: u32) {
        if self.is_pending && index >= self.index {
            self.is_pending = false;
            if self.ticks / CAUGHT_UP_TIMEOUTS < timeout_ticks {
                self.is_current = true;
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct LagTracker {
    own: LagProbe,
    others: BTreeMap<NodeId, LagProbe>,
    /// The log index in the latest probe that this node has received from each member.
    received_probes: BTreeMap<NodeId, Index>,
    /// The number of ticks with a known leader since this node started or was last isolated.
    ticks_with_leader: u32,
    timeout_ticks: u32,
    /// The members that were up to date at the last tick.
    current: Vec<NodeId>,
}

impl LagTracker {
    /// Returns true if `node` is catching up, which means that it is not known to have applied the
    /// entries committed a few seconds ago.
    pub(crate) fn has(&self, replica: &Replica, node: NodeId) -> bool {
        if node == replica.node() && !replica.has_state() {
            return true;
        }
        let probe = if node == replica.node() { Some(&self.own) } else { self.others.get(&node) };
        replica.leader() != Some(node) && !probe.is_some_and(|probe| probe.is_current)
    }

    /// Records that member `from` has requested a response once this node has applied the entry at
    /// `index`.
    pub(crate) fn asked(&mut self, from: NodeId, index: Index) {
        self.received_probes.insert(from, index);
    }

    /// Records that member `from` has applied the entry at `index`.
    pub(crate) fn answered(&mut self, from: NodeId, index: Index) {
        if let Some(probe) = self.others.get_mut(&from) {
            probe.applied(index, self.timeout_ticks);
        }
    }

    /// Discards the lag measurement of an unreachable member, because the member may return with
    /// fewer applied entries than before.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.others.remove(&node);
        self.received_probes.remove(&node);
    }

    /// Resets this node's own lag measurement, because an isolated node cannot know which entries
    /// it is missing.
    pub(crate) fn doubt_itself(&mut self) {
        self.own = LagProbe::default();
        self.ticks_with_leader = 0;
        self.received_probes.clear();
    }

    /// Updates the lag measurements and sends the probes that are due. Returns true if the set of
    /// up-to-date members has changed.
    pub(crate) fn on_tick(
        &mut self,
        replica: &Replica,
        timeout_ticks: u32,
        gossip_interval: &GossipInterval,
    ) -> bool {
        self.timeout_ticks = timeout_ticks;
        let members = || replica.members().iter().map(|(node, _)| node);
        self.others.retain(|node, _| replica.members().get(*node).is_some());
        self.others.values_mut().for_each(|probe| probe.on_tick(timeout_ticks));
        let committed = self.committed(replica);
        self.measure_own_lag(replica, committed);
        if let Some(index) = committed {
            for node in
                members().filter(|node| *node != replica.node() && replica.is_reachable(*node))
            {
                self.send_probe(replica, node, index, gossip_interval.of(node));
            }
        }
        let current = Vec::from_iter(members().filter(|node| !self.has(replica, *node)));
        let has_changed = current != self.current;
        self.current = current;
        has_changed
    }

    /// Returns the index of a recently committed entry. A follower also uses the leader's latest
    /// probe, because its own commit index is stale while it lags.
    fn committed(&mut self, replica: &Replica) -> Option<Index> {
        let own = replica.group()?.commit();
        let leader = replica.leader()?;
        self.ticks_with_leader = self.ticks_with_leader.saturating_add(1);
        if leader == replica.node() {
            return replica.is_leading().then_some(own);
        }
        // Fall back to the local commit index if no probe from the leader arrives.
        let has_timed_out = self.ticks_with_leader / CAUGHT_UP_TIMEOUTS >= self.timeout_ticks;
        match self.received_probes.get(&leader) {
            Some(probed) => Some(own.max(*probed)),
            None => has_timed_out.then_some(own),
        }
    }

    fn measure_own_lag(&mut self, replica: &Replica, committed: Option<Index>) {
        let own = &mut self.own;
        own.on_tick(self.timeout_ticks);
        // If this node applied the probed entry late, wait for the leader to probe a later entry.
        // If no probe arrives for a while, no later entry exists, so measure the same index again.
        let should_repeat = !own.is_current && own.ticks / CAUGHT_UP_TIMEOUTS >= self.timeout_ticks;
        if let Some(index) = committed
            && !own.is_pending
            && (index > own.index || should_repeat)
        {
            own.begin(index);
        }
        if own.is_pending && replica.applied() >= own.index {
            own.applied(replica.applied(), self.timeout_ticks);
            own.ticks = 0;
        }
    }

    /// Probes `node` with the committed `index`. An up-to-date member gets a new probe at most once
    /// per `timeouts` election timeouts, and only if new entries have been committed.
    fn send_probe(&mut self, replica: &Replica, node: NodeId, index: Index, timeouts: u32) {
        let probe = self.others.entry(node).or_default();
        let is_due = probe.ticks / timeouts >= self.timeout_ticks && index > probe.index;
        if !probe.is_pending && (is_due || !probe.is_current) {
            probe.begin(index);
        }
        // Resend the probe once per election timeout, because the response is lost if the member's
        // link to this node is not up yet.
        if probe.is_pending && probe.ticks.is_multiple_of(self.timeout_ticks) {
            replica.send_frame(node, LinkKind::Control, &Frame::UsersAsk { index: probe.index });
        }
    }
}
