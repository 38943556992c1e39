//! Provides the methods that the node calls to send a replica's pending messages to the other
//! members.

use std::task::Context;

use super::Replica;

impl Replica {
    /// Sends the Raft messages that have waited for a log write, and the batched appends that are
    /// due.
    pub fn send_due(&mut self, cx: &mut Context<'_>) {
        self.local.send_raft(&mut self.out.messages);
        self.local.send_bundles(cx);
    }

    /// Keeps the log write in progress from waking the event loop, if its completion alone could
    /// not commit an entry. Call this last in an event loop iteration, because using the log
    /// restores the wake-up.
    pub fn skip_log_wake_up(&mut self, cx: &mut Context<'_>) {
        self.local.skip_log_wake_up(cx);
    }

    /// Announces a commit immediately to the members that wait for it.
    pub fn announce_commit(&mut self) {
        self.local.announce_commit();
    }

    /// Sends all appends that were delayed for batching. Call this when an operation waits for all
    /// members to have the committed entries.
    pub fn send_all_bundles(&mut self) {
        self.local.send_all_bundles();
    }
}
