//! Identifies the followers that commits do not depend on. A quorum needs only the fastest
//! followers, so the group's owner may delay and batch appends to the others: see
//! [`super::Outgoing::may_wait`].

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::{Group, Outgoing};
use crate::{Index, NodeId};

impl Group {
    /// Notes whether a quorum had the entries already that `message` acknowledges. Call it before
    /// raft-rs sees the message.
    pub(super) fn note_acknowledged(&mut self, message: &Message) {
        let raft = &self.raw.raft;
        let has = |node: u64| raft.prs().get(node).is_some_and(|it| it.matched >= message.index);
        if message.get_msg_type() != MessageType::MsgAppendResponse
            || (raft.state, raft.term) != (StateRole::Leader, message.term)
            || message.reject
            || has(message.from)
        {
            return;
        }
        self.spare.retain(|node| node.0 != message.from && raft.prs().get(node.0).is_some());
        // The leader counts in any case: it applies nothing before its own disk has it.
        if self.raw.store().configuration().has_quorum(|node| node == self.node || has(node.0)) {
            self.spare.push(NodeId(message.from));
        }
    }

    /// On a leader: the commit index, and the last entry on its own disk. The entries between them
    /// wait only for followers.
    pub fn awaits_followers(&self) -> Option<(Index, Index)> {
        let raft = &self.raw.raft;
        let (commit, own) = (Index(raft.raft_log.committed), Index(raft.raft_log.persisted));
        (raft.state == StateRole::Leader).then_some((commit, own))
    }

    /// Gives an append that was held back the present commit index. One of an earlier term keeps
    /// its own: its entries may have been replaced since.
    pub fn renew_commit(&self, append: &mut Outgoing) {
        let (raft, message) = (&self.raw.raft, &mut append.message);
        if (raft.state, raft.term) == (StateRole::Leader, message.term) {
            message.commit = raft.raft_log.committed;
        }
    }

    /// True when `to` keeps up, and quicker members than it make a quorum.
    pub(super) fn is_spare(&self, to: NodeId) -> bool {
        let raft = &self.raw.raft;
        let keeps_up = |node: NodeId| {
            raft.prs().get(node.0).is_some_and(|it| it.state == ProgressState::Replicate)
        };
        let is_prompt = |node| node == self.node || (keeps_up(node) && !self.spare.contains(&node));
        self.spare.contains(&to)
            && keeps_up(to)
            && raft.lead_transferee.is_none()
            && self.raw.store().configuration().has_quorum(is_prompt)
    }
}
