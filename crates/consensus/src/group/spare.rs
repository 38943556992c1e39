//! Identifies the followers that commits do not depend on. A quorum needs only the fastest
//! followers, so the caller may delay and batch appends to the others: see
//! [`super::OutgoingMessage::may_wait`].

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::{Group, OutgoingMessage};
use crate::{Index, NodeId};

impl Group {
    /// Marks the sender of an append response as not needed for commits, if a quorum already had
    /// the acknowledged entries. Call it before raft-rs processes `message`.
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
        // Always count the leader, because it must persist an entry before applying it anyway.
        if self.raw.store().configuration().has_quorum(|node| node == self.node || has(node.0)) {
            self.spare.push(NodeId(message.from));
        }
    }

    /// Returns the leader's commit index and last locally durable index, or `None` on other
    /// members. The entries between the two need only followers' acknowledgements to be committed.
    pub fn awaits_followers(&self) -> Option<(Index, Index)> {
        let raft = &self.raw.raft;
        let (commit, own) = (Index(raft.raft_log.committed), Index(raft.raft_log.persisted));
        (raft.state == StateRole::Leader).then_some((commit, own))
    }

    /// On a leader, returns the first entry that is not yet durable locally, if all earlier entries
    /// are committed and that entry also lacks the followers' acknowledgements. The completion of
    /// the leader's own write then commits nothing.
    pub fn awaits_disk_and_followers(&self) -> Option<Index> {
        let (commit, own) = self.awaits_followers()?;
        let (raft, next) = (&self.raw.raft, own.next());
        let has_next = |node: NodeId| {
            node == self.node || raft.prs().get(node.0).is_some_and(|it| it.matched >= next.0)
        };
        let awaits_both = commit == own
            && next.0 <= raft.raft_log.last_index()
            && !self.raw.store().configuration().has_quorum(has_next);
        awaits_both.then_some(next)
    }

    /// Updates the commit index in a delayed append. An append from an earlier term is left
    /// unchanged, because its entries may have been replaced since.
    pub fn renew_commit(&self, append: &mut OutgoingMessage) {
        let (raft, message) = (&self.raw.raft, &mut append.message);
        if (raft.state, raft.term) == (StateRole::Leader, message.term) {
            message.commit = raft.raft_log.committed;
        }
    }

    /// True if `to` is replicating normally, and faster members form a quorum without it.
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
