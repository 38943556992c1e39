//! Which members are too far behind to be offered to clients as replicas (`docs/decisions/0055`).
//!
//! A node names a committed entry to each member, which answers when it has applied it. The time
//! until then is how far the member is behind. Counting entries would not do, because one may be a
//! gigabyte. A node judges itself by the entries that the leader names.

use std::collections::BTreeMap;

use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::health::gossip_interval::GossipInterval;

/// A member has caught up when it applies an entry within so many election timeouts.
const NEAR_TIMEOUTS: u32 = 3;
/// A member has fallen behind when it takes this many election timeouts. The gap to `NEAR_TIMEOUTS`
/// keeps a busy member from flapping.
const FAR_TIMEOUTS: u32 = 14;
/// The cluster format from which all members answer [`Frame::UsersAsk`].
const ASK_FORMAT: u64 = 2;

/// How long a member takes for the entries that are named to it, one after the other.
#[derive(Clone, Copy, Debug, Default)]
struct Probe {
    index: Index,
    is_awaited: bool,
    /// Ticks since `index` was named.
    ticks: u32,
    is_current: bool,
}

impl Probe {
    fn begin(&mut self, index: Index) {
        (self.index, self.is_awaited, self.ticks) = (index, true, 0);
    }

    fn on_tick(&mut self, timeout_ticks: u32) {
        self.ticks = self.ticks.saturating_add(1);
        self.is_current &= !self.is_awaited || self.ticks / FAR_TIMEOUTS < timeout_ticks;
    }

    fn applied(&mut self, index: Index, timeout_ticks: u32) {
        if self.is_awaited && index >= self.index {
            self.is_awaited = false;
            self.is_current |= self.ticks / NEAR_TIMEOUTS < timeout_ticks;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CatchingUp {
    own: Probe,
    others: BTreeMap<NodeId, Probe>,
    /// The last entry that each member has named to this node.
    named: BTreeMap<NodeId, Index>,
    /// Ticks with a leader, since this node has started or was cut off.
    led_ticks: u32,
    timeout_ticks: u32,
    /// The members that were current at the last tick.
    current: Vec<NodeId>,
}

impl CatchingUp {
    /// True if `node` is not known to have what was committed a few seconds ago.
    pub(crate) fn has(&self, replica: &Replica, node: NodeId) -> bool {
        if node == replica.node() && !replica.has_state() {
            return true;
        }
        let probe = if node == replica.node() { Some(&self.own) } else { self.others.get(&node) };
        replica.format() >= ASK_FORMAT
            && replica.leader() != Some(node)
            && !probe.is_some_and(|probe| probe.is_current)
    }

    /// Notes that member `from` wants to hear when this node has applied the entry at `index`.
    pub(crate) fn asked(&mut self, from: NodeId, index: Index) {
        self.named.insert(from, index);
    }

    /// Notes that member `from` has applied the entry at `index`.
    pub(crate) fn answered(&mut self, from: NodeId, index: Index) {
        if let Some(probe) = self.others.get_mut(&from) {
            probe.applied(index, self.timeout_ticks);
        }
    }

    /// A member can't be reached. It may come back with less than it had applied.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.others.remove(&node);
        self.named.remove(&node);
    }

    /// This node is cut off, so it can't know what it is missing.
    pub(crate) fn doubt_itself(&mut self) {
        (self.own, self.led_ticks) = (Probe::default(), 0);
        self.named.clear();
    }

    /// On each tick. Returns true if the set of members that have caught up has changed.
    pub(crate) fn on_tick(
        &mut self,
        replica: &Replica,
        timeout_ticks: u32,
        stretch: &GossipInterval,
    ) -> bool {
        self.timeout_ticks = timeout_ticks;
        let members = || replica.members().iter().map(|(node, _)| node);
        self.others.retain(|node, _| replica.members().get(*node).is_some());
        self.others.values_mut().for_each(|probe| probe.on_tick(timeout_ticks));
        let committed = self.committed(replica);
        self.judge_itself(replica, committed);
        if let Some(index) = committed.filter(|_| replica.format() >= ASK_FORMAT) {
            for node in members().filter(|it| *it != replica.node() && replica.is_reachable(*it)) {
                self.ask(replica, node, index, stretch.of(node));
            }
        }
        let current = Vec::from_iter(members().filter(|node| !self.has(replica, *node)));
        std::mem::replace(&mut self.current, current) != self.current
    }

    /// An entry that was committed lately. This node's own commit index won't do while it is
    /// behind.
    fn committed(&mut self, replica: &Replica) -> Option<Index> {
        let (own, leader) = (replica.group()?.commit(), replica.leader()?);
        self.led_ticks = self.led_ticks.saturating_add(1);
        if leader == replica.node() {
            return replica.is_leading().then_some(own);
        }
        // A leader of an earlier release names no entries.
        let is_silent = self.led_ticks / NEAR_TIMEOUTS >= self.timeout_ticks;
        let named = self.named.get(&leader).map(|named| own.max(*named));
        named.or(is_silent.then_some(own))
    }

    fn judge_itself(&mut self, replica: &Replica, committed: Option<Index>) {
        let own = &mut self.own;
        own.on_tick(self.timeout_ticks);
        // If an entry was applied late, wait for the leader to name a later one. If none comes for
        // a while, there is none, so probe with the same index again.
        let is_last = !own.is_current && own.ticks / NEAR_TIMEOUTS >= self.timeout_ticks;
        if let Some(index) = committed.filter(|it| !own.is_awaited && (*it > own.index || is_last))
        {
            own.begin(index);
        }
        if own.is_awaited && replica.applied() >= own.index {
            own.applied(replica.applied(), self.timeout_ticks);
            own.ticks = 0;
        }
    }

    /// Names an entry once in `timeouts` election timeouts at most, and none while nothing is
    /// committed.
    fn ask(&mut self, replica: &Replica, node: NodeId, index: Index, timeouts: u32) {
        let probe = self.others.entry(node).or_default();
        let is_due = probe.ticks / timeouts >= self.timeout_ticks && index > probe.index;
        if !probe.is_awaited && (is_due || !probe.is_current) {
            probe.begin(index);
        }
        // Repeat the question: the answer is lost if the member's link to this node is not up yet.
        if probe.is_awaited && probe.ticks.is_multiple_of(self.timeout_ticks) {
            replica.send_frame(node, LinkKind::Control, &Frame::UsersAsk { index: probe.index });
        }
    }
}
