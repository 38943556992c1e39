//! With shards, members without a vote hear from each other so much less often as they are many, so
//! what one of them sends while it is idle does not grow with the cluster (`docs/decisions/0076`).
//! The leader, which hears all of them as often as ever, tells them whom it misses.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::local::LocalNode;

/// How often the leader names a member that it misses, and how long one member's turn lasts.
const PERIOD: Duration = Duration::from_secs(1);
/// A doubt lasts so many election timeouts, in which a dead link is given up.
const DOUBT_TIMEOUTS: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct GossipInterval {
    /// The other members without a vote; none if this one has one, or has no leader.
    others: Vec<NodeId>,
    /// Those that may be gone, and since when.
    doubted: BTreeMap<NodeId, Mono>,
    next_report: Mono,
}

impl GossipInterval {
    /// How many times less often than usual `node` hears from this member.
    pub(crate) fn of(&self, node: NodeId) -> u32 {
        let is_stretched = self.others.contains(&node) && !self.doubted.contains_key(&node);
        if is_stretched { u32::try_from(self.others.len()).unwrap_or(u32::MAX) } else { 1 }
    }

    /// True if `node` gets a report that is sent once a second, and says nothing new.
    pub(crate) fn is_due(&self, node: NodeId, now: Mono) -> bool {
        let turn = now.0.as_secs().checked_rem(self.others.len() as u64);
        let whose = turn.and_then(|turn| self.others.get(usize::try_from(turn).ok()?));
        whose == Some(&node) || !self.others.contains(&node)
    }

    /// The process of `node` may be gone, so its links get the usual beats for a while.
    pub(crate) fn doubt(&mut self, node: NodeId, now: Mono) {
        if self.others.contains(&node) {
            self.doubted.insert(node, now);
        }
    }

    /// On each tick.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        if !local.is_shard() && replica.layout().is_none() {
            return;
        }
        let (now, own) = (replica.now(), replica.node());
        let doubt_time = PERIOD + replica.election_timeout() * DOUBT_TIMEOUTS;
        self.doubted.retain(|_, since| now.since(*since) < doubt_time);
        let members = || replica.members().iter().map(|(node, _)| node);
        let learners = || members().filter(|node| !replica.configuration().is_voter(*node));
        self.others.clear();
        // Without a leader, it may have a vote and not know that. An election needs its reports.
        if learners().any(|it| it == own)
            && replica.leader().is_some_and(|it| replica.is_reachable(it))
        {
            self.others.extend(learners().filter(|node| *node != own));
        }
        if replica.is_leading() && now >= self.next_report {
            self.next_report = now + PERIOD;
            for node in learners().filter(|node| *node != own && !replica.is_reachable(*node)) {
                for to in learners() {
                    replica.send_frame(to, LinkKind::Control, &Frame::Missed { node });
                }
            }
        }
    }
}
