//! Delivers the reply of one command to its session.

use std::rc::Rc;

use quorate_api::audit::Sender;
use quorate_api::buffers::{Account, Pool};
use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_api::{Answer, Error, Reply};
use quorate_keyspace::ListFormat;

use super::{
    CommandKind, ReplyHandle, ScanReadCounter, SharedSession, WEIGHED_BYTES_MIN, bytes_of,
};
use crate::context::admission::UserConnectionKey;
use crate::context::admission::demand::WriteCostEstimate;
use crate::context::admission::window::WritePermit;
use crate::encoding::entry;

impl ReplyHandle {
    /// Creates the reply handle of a started command. `permit` is `None` for a read that has joined
    /// a batch of pipelined writes.
    pub(super) fn new(
        session: &SharedSession,
        number: u64,
        kind: CommandKind,
        permit: Option<WritePermit>,
    ) -> Self {
        Self {
            session: session.clone(),
            number,
            kind,
            permit: permit.unwrap_or_default(),
            is_placed: permit.is_none(),
            weight: None,
            is_held_back: false,
            is_placeholder: false,
            answered: false,
        }
    }

    /// Sets the size of the reply, so that the event loop need not compute it.
    pub(crate) fn set_weight(&mut self, bytes: usize) {
        self.weight = Some(bytes);
    }

    /// Returns a number that is equal for all reply handles of one session, and for no others.
    pub(crate) fn session(&self) -> usize {
        Rc::as_ptr(&self.session.0).addr()
    }

    pub(crate) fn kind(&self) -> CommandKind {
        self.kind
    }

    /// The client that sent this command, if the session has named one.
    pub(crate) fn sender(&self) -> Option<Rc<Sender>> {
        self.session.0.borrow().senders.of(self.number)
    }

    /// Returns the user and the connection under which this command waits in a fair queue.
    pub(crate) fn flow(&self) -> UserConnectionKey {
        self.session.flow()
    }

    pub(crate) fn signature(&self) -> Option<u64> {
        self.session.0.borrow().signature
    }

    /// True for a pipelined read that has joined a write batch and executes between its writes.
    pub(crate) fn is_placed(&self) -> bool {
        self.is_placed
    }

    /// Makes this read and the session's later reads wait until their read index is applied.
    pub(crate) fn hold_back(&mut self) {
        if !std::mem::replace(&mut self.is_held_back, true) {
            self.session.0.borrow_mut().held_back += 1;
        }
    }

    /// True if this read must wait until its read index is applied ([`ReplyHandle::hold_back`]).
    pub(crate) fn is_held_back(&self) -> bool {
        self.is_held_back
    }

    /// True while a read of this session must wait until its read index is applied, so that the
    /// session's later reads must wait too.
    pub(crate) fn follows_held_back(&self) -> bool {
        self.session.0.borrow().held_back > 0
    }

    /// Records that this read's reply reflects `index`, which this node has not applied yet.
    pub(crate) fn sees(&self, index: u64) {
        let mut state = self.session.0.borrow_mut();
        state.seen = state.seen.max(index);
    }

    pub(super) fn weight_of(&self, reply: &Reply) -> usize {
        self.weight.unwrap_or_else(|| bytes_of(reply))
    }

    /// Returns whether `part`, the encoding of this command, is a lease renewal that a client
    /// awaits, while no other command of its session has started. A pipelined renewal must keep its
    /// order with the session's other commands.
    pub(crate) fn is_lone_renewal(&self, part: &[u8]) -> bool {
        let state = self.session.0.borrow();
        let is_lone = self.kind.is_write() && state.writes + state.placed == 1;
        is_lone && !state.is_abandoned && !state.wait.is_suspended && entry::is_renewal(part)
    }

    /// Takes this handle, and leaves a placeholder without a client. Replies are matched to the
    /// handles of a batch by position, so the position must stay occupied.
    pub(crate) fn detach(&mut self) -> Self {
        let session = SharedSession::default();
        let mut state = session.0.borrow_mut();
        state.is_abandoned = true;
        state.answers.push_back(None);
        let permit = if self.is_placed() {
            state.place(self.kind, &ScanReadCounter::default());
            None
        } else {
            state.begin(self.kind, WriteCostEstimate::default())
        };
        drop(state);
        let mut placeholder = Self::new(&session, 0, self.kind, permit);
        placeholder.is_placeholder = true;
        std::mem::replace(self, placeholder)
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    /// Makes the session's later commands wait until this [renewal](Self::is_lone_renewal) is
    /// answered.
    pub(crate) fn run_alone(&self) {
        self.session.0.borrow_mut().is_writing_alone = true;
    }

    /// True if the session has ended, so no client will read the reply.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.session.0.borrow().is_abandoned
    }

    /// True if this command should not produce a large reply yet: its client has earlier large
    /// replies to read, or the node has no memory for another one.
    pub(crate) fn is_behind(&self) -> bool {
        let state = self.session.0.borrow();
        if state.is_abandoned {
            return false;
        }
        let before = usize::try_from(self.number - state.base).unwrap_or(usize::MAX);
        let mut earlier = state.answers.iter().take(before);
        if state.account.get().is_some_and(|account| account.bytes() > UNREAD_BYTES_FREE) {
            // Wait only while an earlier reply is missing or is charged to the pool. Otherwise the
            // charged memory belongs to later replies, which the client can't collect before this
            // one.
            return earlier.any(|answer| !matches!(answer, Some((_, None))));
        }
        earlier.any(|answer| matches!(answer, Some((_, Some(_)))))
            || state.pool.as_ref().is_some_and(Pool::is_exhausted)
    }

    /// Returns the account that is charged for the session's replies, if it has a buffer pool.
    pub(crate) fn account(&self) -> Option<Account> {
        let state = self.session.0.borrow();
        Some(state.account_in(state.pool.as_ref()?).clone())
    }

    /// Returns whether this read may return a multi-element reply in encoded form.
    pub(crate) fn list_form(&self) -> ListFormat {
        self.session.0.borrow().list_form
    }

    /// Returns whether the read must drop `reply`, and run again when there is memory.
    #[cold]
    pub(crate) fn lacks_space_for(&self, reply: &Reply) -> bool {
        let state = self.session.0.borrow();
        let Some(pool) = state.pool_of(self.kind, reply) else { return false };
        let bytes = self.weight_of(reply);
        bytes >= WEIGHED_BYTES_MIN && !state.account_in(pool).has_space_for(bytes)
    }

    /// Returns the error to send instead of `reply`, if the session has ended or the buffer pool
    /// has no memory for the reply.
    pub(crate) fn refusal(&self, reply: &Reply) -> Option<Error> {
        let state = self.session.0.borrow();
        if state.is_abandoned {
            return Some(Error::not_applied("the client's session has ended"));
        }
        let bytes = self.weight_of(reply);
        let pool = state.pool_of(self.kind, reply).filter(|_| bytes >= WEIGHED_BYTES_MIN)?;
        state.account_in(pool).check_reply(bytes).err()
    }

    /// The highest log index that the session's replies have reflected.
    pub(crate) fn seen(&self) -> u64 {
        self.session.seen()
    }

    /// Completes the command. Returns the session if its queued commands may now start.
    pub(crate) fn answer(mut self, answer: Answer, index: u64) -> Option<SharedSession> {
        self.answered = true;
        let resumes = self.session.answer(&self, answer, index);
        resumes.then(|| self.session.clone())
    }

    /// Records that this blocking command found no data, and is now blocked with the ID `ticket`.
    /// Returns false if the session has ended.
    pub(crate) fn wait_under(&self, ticket: u64) -> bool {
        let mut state = self.session.0.borrow_mut();
        if state.is_abandoned {
            return false;
        }
        state.tickets.push(ticket);
        state.last_result = state.last_result.max(self.number + 1);
        // Let the connection notice that its command is blocked.
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
        true
    }

    /// Records that the blocking command with the ID `ticket` is no longer blocked.
    pub(crate) fn wait_no_more(&self, ticket: u64) {
        self.session.0.borrow_mut().tickets.retain(|other| *other != ticket);
    }
}

impl Drop for ReplyHandle {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        let reason = "this node stopped before the command's result was known";
        let error =
            if self.kind.is_write() { Error::unknown(reason) } else { Error::not_applied(reason) };
        // The commands queued behind this one would never be started, so fail them too.
        if self.session.answer(self, Err(error.clone()), 0) {
            self.session.forget_held(&error);
        }
    }
}
