//! Tracks on the leader, in ticks, which followers are unresponsive and which have caught up.

use std::collections::BTreeMap;

use super::{Group, GroupRole, ReplicationProgress};
use crate::{Index, NodeId};

/// A member counts as caught up if it lags by fewer than `NEAR_ENTRIES` entries and at most
/// `NEAR_BYTES` bytes, however slow its disk is.
///
/// With a larger lag, a slow link would delay writes once the member becomes a voter.
const NEAR_ENTRIES: u64 = 256;
const NEAR_BYTES: u64 = 256 * 1024;

/// The leader's liveness and lag tracking for its followers. Empty on other members.
#[derive(Debug, Default)]
pub(super) struct FollowerTracker {
    /// For each follower, the ticks since its last heartbeat response.
    silent_ticks: BTreeMap<NodeId, u32>,
    /// The last two samples of the leader's last index (older first), one per half election
    /// timeout.
    ends: [Option<Index>; 2],
    ticks: u32,
}

impl FollowerTracker {
    /// Records a heartbeat response from `node`. Only a response proves connectivity in both
    /// directions: a member that receives nothing still sends vote requests.
    pub(super) fn heartbeat_answered(&mut self, node: NodeId) {
        if let Some(ticks) = self.silent_ticks.get_mut(&node) {
            *ticks = 0;
        }
    }
}

impl Group {
    /// Counts one more tick since each follower's last heartbeat response, and periodically samples
    /// the last log index.
    pub(super) fn tick_followers(&mut self) {
        if self.role() != GroupRole::Leader {
            self.followers = FollowerTracker::default();
            return;
        }
        let (last, members) = (self.last().0, self.raw.raft.prs());
        let FollowerTracker { silent_ticks, ends, ticks } = &mut self.followers;
        silent_ticks.retain(|node, _| members.get(node.0).is_some());
        for (node, _) in members.iter().filter(|(node, _)| **node != self.node.0) {
            let silent = silent_ticks.entry(NodeId(*node)).or_default();
            *silent = silent.saturating_add(1);
        }
        *ticks += 1;
        if *ticks >= self.pace.election_ticks / 2 {
            (*ticks, *ends) = (0, [ends[1], Some(last)]);
        }
    }

    /// True when `node` has answered no heartbeat of this leader for an election timeout.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let ticks = self.followers.silent_ticks.get(&node);
        ticks.is_some_and(|ticks| *ticks >= self.pace.election_ticks)
    }

    /// True when the log has all entries after `index`.
    pub fn reaches_back_to(&self, index: Index) -> bool {
        index.next() >= self.first()
    }

    /// True if `member` lags only slightly, or is missing only entries from the last election
    /// timeout (Raft thesis, section 4.2.1). Under heavy load, a distant member always lags by many
    /// entries.
    pub fn has_caught_up(&self, member: &ReplicationProgress) -> bool {
        let ReplicationProgress { matched, active, snapshot, .. } = *member;
        let is_near = self.last().0.0.saturating_sub(matched.0) < NEAR_ENTRIES
            && self.log_bytes_since(matched) <= NEAR_BYTES;
        let is_prompt = self.followers.ends[0].is_some_and(|end| matched >= end);
        let is_in_log = matched.0 > 0 && !snapshot && self.reaches_back_to(matched);
        active && is_in_log && (is_near || is_prompt)
    }
}
