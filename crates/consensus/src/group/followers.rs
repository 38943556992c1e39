//! Tracks on the leader, in ticks, which followers are unresponsive and which have caught up.

use std::collections::BTreeMap;

use super::{Group, GroupRole, Progress};
use crate::{Index, NodeId};

/// A member has caught up if it lacks less than this, however long its disk takes for that. With
/// more, a slow link would hold up writes once its vote counts.
const NEAR_ENTRIES: u64 = 256;
const NEAR_BYTES: u64 = 256 * 1024;

/// Empty on a member that does not lead.
#[derive(Debug, Default)]
pub(super) struct Followers {
    /// For each one, the ticks since it has answered a heartbeat.
    silent_ticks: BTreeMap<NodeId, u32>,
    /// The end of the log at the last two halves of an election timeout, the older first.
    ends: [Option<Index>; 2],
    ticks: u32,
}

impl Followers {
    /// Only an answer shows that messages pass both ways. A member that hears nothing still asks
    /// for votes.
    pub(super) fn heartbeat_answered(&mut self, node: NodeId) {
        if let Some(ticks) = self.silent_ticks.get_mut(&node) {
            *ticks = 0;
        }
    }
}

impl Group {
    /// On each tick.
    pub(super) fn tick_followers(&mut self) {
        if self.role() != GroupRole::Leader {
            self.followers = Followers::default();
            return;
        }
        let (last, members) = (self.last().0, self.raw.raft.prs());
        let Followers { silent_ticks, ends, ticks } = &mut self.followers;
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

    /// True when the member lacks little, or only what came within the last election timeout (Raft
    /// thesis, section 4.2.1). Under many writes, a distant member always lacks many entries.
    pub fn has_caught_up(&self, member: &Progress) -> bool {
        let Progress { matched, active, snapshot, .. } = *member;
        let is_near = self.last().0.0.saturating_sub(matched.0) < NEAR_ENTRIES
            && self.log_bytes_since(matched) <= NEAR_BYTES;
        let is_prompt = self.followers.ends[0].is_some_and(|end| matched >= end);
        let is_in_log = matched.0 > 0 && !snapshot && self.reaches_back_to(matched);
        active && is_in_log && (is_near || is_prompt)
    }
}
