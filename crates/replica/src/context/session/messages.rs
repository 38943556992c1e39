//! Keeps the Pub/Sub messages of a session's scripts until their replies are collected.
//!
//! A shard router publishes these messages itself, in the order of its client's replies.

use std::collections::BTreeMap;

use quorate_api::Message;
use quorate_api::buffers::Charge;

use super::{ReplyHandle, SharedSession};

/// The messages of each command by command number, with their charge to the buffer pool.
pub(super) type HeldMessages = BTreeMap<u64, (Vec<Message>, Option<Charge>)>;

impl SharedSession {
    /// Makes the session keep the Pub/Sub messages that its scripts have put into the log, which
    /// the node would otherwise publish. The caller must then call [`SharedSession::take_messages`]
    /// after each reply.
    pub fn hold_messages(&self) {
        self.0.borrow_mut().messages.get_or_insert_default();
    }

    /// Removes the messages of the command whose reply was collected last.
    pub fn take_messages(&self) -> Vec<Message> {
        let state = &mut *self.0.borrow_mut();
        let held = state.messages.as_mut().zip(state.base.checked_sub(1));
        held.and_then(|(held, number)| held.remove(&number)).map(|it| it.0).unwrap_or_default()
    }

    /// Stops keeping messages, and returns the messages that nobody has collected, oldest first.
    pub fn release_messages(&self) -> impl Iterator<Item = Message> + use<> {
        let held = self.0.borrow_mut().messages.take().unwrap_or_default();
        held.into_values().flat_map(|(messages, _)| messages)
    }
}

impl ReplyHandle {
    /// True if the session returns the messages of its scripts together with their replies.
    pub(crate) fn holds_messages(&self) -> bool {
        self.session.0.borrow().messages.is_some()
    }

    /// Stores this command's `messages` in a session that [holds](Self::holds_messages) messages.
    pub(crate) fn attach_messages(&self, messages: Vec<Message>) {
        let state = &mut *self.session.0.borrow_mut();
        let bytes = messages.iter().map(Message::weight).sum();
        let charge = state.pool.as_ref().map(|pool| state.account_in(pool).charge(bytes));
        let held = state.messages.as_mut().expect("the session holds messages");
        held.insert(self.number, (messages, charge));
    }
}
