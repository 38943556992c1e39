//! Reduces gossip between the learners of a sharded cluster (`docs/design/shards.md`).
//!
//! A learner multiplies the interval of its messages to each other learner by the number of other
//! learners, so its idle traffic does not grow with the cluster. The leader still exchanges
//! messages with all learners at the normal rate, and notifies them when a learner is unreachable.
//!
//! A partition between two learners that both reach the leader is therefore detected late, after
//! about a minute with 32 nodes. Learners still need their direct links, because published messages
//! would otherwise pass through a voter.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::context::local::LocalNode;

/// How often the leader announces unreachable learners to the other learners.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How many election timeouts a possibly failed learner stays suspected. This is long enough for a
/// dead connection to time out.
const SUSPICION_TIMEOUTS: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct GossipInterval {
    /// The learners that this member contacts at a reduced rate. Empty if this member is a voter or
    /// has no reachable leader.
    other_learners: Vec<NodeId>,
    /// The learners that may have failed, and when each was last suspected.
    suspected: BTreeMap<NodeId, Mono>,
}

impl GossipInterval {
    /// The factor by which this member lengthens its heartbeat interval for `node`. Normally 1.
    pub(crate) fn of(&self, node: NodeId) -> u32 {
        let is_reduced = self.other_learners.contains(&node) && !self.suspected.contains_key(&node);
        if is_reduced { u32::try_from(self.other_learners.len()).unwrap_or(u32::MAX) } else { 1 }
    }

    /// True if this second's routine report should be sent to `node`. A learner at the reduced rate
    /// reports to one other learner per second, round-robin, and always reports to the voters.
    pub(crate) fn is_due(&self, node: NodeId, now: Mono) -> bool {
        let position = now.0.as_secs().checked_rem(self.other_learners.len() as u64);
        let recipient =
            position.and_then(|position| self.other_learners.get(usize::try_from(position).ok()?));
        recipient == Some(&node) || !self.other_learners.contains(&node)
    }

    /// Marks `node` as possibly failed, which temporarily restores the normal heartbeat rate on its
    /// connections.
    pub(crate) fn doubt(&mut self, node: NodeId, now: Mono) {
        if self.other_learners.contains(&node) {
            self.suspected.insert(node, now);
        }
    }

    /// Updates the list of learners to contact at a reduced rate.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        if !is_sharded(local, replica) {
            return;
        }
        let now = replica.now();
        let own = replica.node();
        let suspicion_time = ANNOUNCE_INTERVAL + replica.election_timeout() * SUSPICION_TIMEOUTS;
        self.suspected.retain(|_, since| now.since(*since) < suspicion_time);
        self.other_learners.clear();
        // Reduce the gossip rate only while the leader is reachable. Otherwise this learner may
        // have been promoted without knowing it, and an election would need its health reports.
        if learners(replica).any(|it| it == own)
            && replica.leader().is_some_and(|it| replica.is_reachable(it))
        {
            self.other_learners.extend(learners(replica).filter(|node| *node != own));
        }
    }
}

/// The leader's announcements of unreachable learners.
#[derive(Debug, Default)]
pub(crate) struct OutageAnnouncer {
    next: Mono,
}

impl OutageAnnouncer {
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        if !is_sharded(local, replica) || replica.now() < self.next {
            return;
        }
        self.next = replica.now() + ANNOUNCE_INTERVAL;
        let is_missed = |node: &NodeId| *node != replica.node() && !replica.is_reachable(*node);
        for node in learners(replica).filter(is_missed) {
            for to in learners(replica) {
                replica.send_frame(to, LinkKind::Control, &Frame::Missed { node });
            }
        }
    }
}

fn is_sharded(local: &LocalNode, replica: &Replica) -> bool {
    local.is_shard() || replica.layout().is_some()
}

fn learners(replica: &Replica) -> impl Iterator<Item = NodeId> {
    let members = replica.members().iter().map(|(node, _)| node);
    members.filter(|node| !replica.configuration().is_voter(*node))
}
