//! Connects a session's blocking pop to its client, and marks the commands whose results must not
//! be discarded by the ordinary write timeout.

use std::sync::Arc;

use quorate_api::delivery::{ClientPresence, Recipient};
use quorate_api::{Answer, Reply};

use super::{ReplyHandle, SessionState, SharedSession};

#[derive(Debug, Default)]
pub(super) struct BlockingPopState {
    recipient: Option<Arc<dyn Recipient>>,
    /// The command number of the session's latest blocking pop, or of its latest command that puts
    /// an undelivered element back.
    number: Option<u64>,
    /// The client has left. Its connection handler awaits the pop's reply only in order to put a
    /// popped element back.
    is_reclaiming: bool,
}

impl BlockingPopState {
    #[inline]
    pub(super) fn is_pop(&self, number: u64) -> bool {
        self.number == Some(number)
    }
}

impl SessionState {
    /// If the session's blocking pop has returned an element, records that its client is now
    /// processing a job.
    #[inline(never)]
    pub(super) fn pop_answered(&mut self, answer: &Answer) {
        let is_empty =
            matches!(answer, Err(_) | Ok(Reply::Nil | Reply::NilArray | Reply::Error(_)));
        if !is_empty && !self.pops.is_reclaiming {
            self.worker.begin_job();
        }
    }
}

impl SharedSession {
    /// Identifies the client of subsequent blocking commands.
    pub fn set_recipient(&self, recipient: Arc<dyn Recipient>) {
        self.0.borrow_mut().pops.recipient = Some(recipient);
    }

    /// Marks the next command as a blocking pop or, if `is_return`, as a command that puts an
    /// undelivered element back.
    pub(crate) fn expect_pop(&self, is_return: bool) {
        let state = &mut *self.0.borrow_mut();
        state.pops.number = Some(state.next_number());
        state.pops.is_reclaiming = is_return;
        state.worker.end_job();
    }
}

impl ReplyHandle {
    /// Returns whether the command pops an element or puts one back, so that the element could be
    /// lost if the command's outcome remained unknown.
    pub(crate) fn guards_element(&self) -> bool {
        self.session.0.borrow().pops.is_pop(self.number)
    }

    /// Checks whether the command's client is still connected. If the session has no `Recipient` to
    /// ask, the client counts as connected until the session ends.
    pub(crate) fn presence(&self) -> ClientPresence {
        let state = self.session.0.borrow();
        match &state.pops.recipient {
            Some(recipient) if !state.is_abandoned => recipient.check(),
            _ => ClientPresence::Known(!state.is_abandoned),
        }
    }

    /// Disconnects the client without answering its command. Returns whether the connection handler
    /// still awaits the reply in order to put a popped element back.
    pub(crate) fn disconnect_client(&self) -> bool {
        let state = &mut *self.session.0.borrow_mut();
        if let Some(recipient) = &state.pops.recipient
            && !std::mem::replace(&mut state.pops.is_reclaiming, true)
        {
            recipient.disconnect();
        }
        state.pops.is_reclaiming && !state.is_abandoned
    }
}
