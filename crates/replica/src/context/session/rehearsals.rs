//! Keeps a session's commands in order while writes are [rehearsed](crate::replica::rehearsals) as
//! reads.
//!
//! A rehearsal starts only while the session runs nothing else. If the rehearsal fails, its command
//! [returns](super::waiting) to the session as a write, and so do the session's later rehearsals.

use super::{CommandKind, ReplyHandle, SessionState, SharedSession};

impl SessionState {
    pub(super) fn is_only_rehearsing(&self) -> bool {
        self.writes + self.placed == 0 && self.reads == self.rehearsals
    }
}

impl SharedSession {
    /// True if a write could start at once as a rehearsal (a run as a read, without a log entry),
    /// because the session has no queued commands and runs only other rehearsals.
    #[inline]
    pub(crate) fn may_rehearse(&self) -> bool {
        let state = self.0.borrow();
        state.is_only_rehearsing() && state.held.is_empty()
    }
}

impl ReplyHandle {
    /// True if an earlier command was put back into the session's queue, and so has not taken
    /// effect yet.
    pub(crate) fn follows_returned(&self) -> bool {
        self.session.0.borrow().held.front().is_some_and(|held| held.number < self.number)
    }

    /// Reclassifies a pop that ran as a read (a rehearsal) and is about to block: like any blocked
    /// command, it counts as a write. Returns the session, whose queued commands may now start.
    pub(crate) fn become_write(&mut self) -> SharedSession {
        let mut state = self.session.0.borrow_mut();
        state.finish(self, None);
        state.writes += 1;
        (self.kind, self.is_held_back) = (CommandKind::Write, false);
        self.session.clone()
    }
}
