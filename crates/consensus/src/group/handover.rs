//! Defers a leadership transfer request that arrives before this member has applied its committed
//! entries.
//!
//! raft-rs ignores the request to campaign while a membership change is committed but not applied.
//! The leader does not resend the request, and rejects writes for an election timeout. Shards often
//! transfer leadership right after a membership change, so the request is saved until the entries
//! are applied.

use raft::StateRole;
use raft::eraftpb::Message;

use super::Group;

/// A saved leadership transfer request (`MsgTimeoutNow`) that has not started a campaign yet.
#[derive(Debug)]
pub(super) struct DeferredTransfer {
    message: Message,
    /// Ticks until the transfer request expires. A later campaign would disrupt a leader that
    /// resumed writes.
    ticks_left: u32,
}

impl Group {
    /// Saves a leadership transfer request if raft-rs may ignore it because of unapplied entries.
    pub(super) fn keep_order(&mut self, message: &Message) {
        let order =
            DeferredTransfer { message: message.clone(), ticks_left: self.pace.election_ticks / 2 };
        self.early_order = self.has_unapplied().then(|| Box::new(order));
    }

    fn has_unapplied(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.applied < log.committed
    }

    pub(super) fn age_order(&mut self) {
        self.early_order.take_if(|order| {
            order.ticks_left = order.ticks_left.saturating_sub(1);
            order.ticks_left == 0
        });
    }

    /// Replays the saved leadership transfer request once all committed entries are applied, unless
    /// a campaign began.
    #[cold]
    pub(super) fn follow_order(&mut self) {
        if self.has_unapplied() {
            return;
        }
        let Some(order) = self.early_order.take() else { return };
        let raft = &self.raw.raft;
        let is_open = raft.state == StateRole::Follower && raft.term == order.message.term;
        if is_open && !self.is_loading() && self.guard.may_ask() {
            if let Err(error) = self.raw.step(order.message) {
                tracing::debug!(%error, "the order to campaign is ignored");
            }
            self.redraw_timeout();
        }
    }
}
