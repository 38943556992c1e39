//! Submits a transaction that exceeds a log entry in pieces.
//!
//! ```text
//!   STAGE.BEGIN ─► STAGE.APPEND, one at a time ─► STAGE.EXEC ─► the reply, and STAGE.DROP
//! ```
//!
//! The leader executes STAGE.EXEC like a script, and [stages](crate::commands::propose::large) the
//! effects in turn. That logs the data twice, but the transaction gets all checks of a trial.

use std::task::{Context, Poll};

use quorate_api::{Answer, CommandId, Error, OwnedArgs, Reply, command};

use super::ATTEMPTS_MAX;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::own::write_in;
use crate::context::local::ReplicaContext;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::entry::AclPreconditions;

const PIECE_BYTES: usize = 4 * 1024 * 1024;

/// A large transaction, which has one step in progress.
pub(super) struct StagedTransaction {
    pub(super) reply_handle: ReplyHandle,
    conditions: AclPreconditions,
    encoded: Vec<u8>,
    /// The reply to STAGE.BEGIN.
    object: Option<String>,
    /// The number of pieces that are stored.
    stored: usize,
    /// Receives the replies to the steps.
    session: SharedSession,
    /// How often the current step has been submitted.
    attempts: u32,
}

impl StagedTransaction {
    pub(super) fn start(
        on: &ReplicaContext,
        writes: &mut PendingWrites,
        reply_handle: ReplyHandle,
        (conditions, encoded): (AclPreconditions, Vec<u8>),
    ) -> Self {
        let session = SharedSession::default();
        if reply_handle.holds_messages() {
            session.hold_messages();
        }
        let mut started = Self {
            reply_handle,
            conditions,
            encoded,
            object: None,
            stored: 0,
            session,
            attempts: 0,
        };
        started.submit_step(on, writes);
        started
    }

    fn next_piece(&self) -> Option<&[u8]> {
        self.encoded.chunks(PIECE_BYTES).nth(self.stored)
    }

    /// True once STAGE.EXEC has been submitted, so that the transaction may take effect.
    pub(super) fn is_executing(&self) -> bool {
        self.next_piece().is_none()
    }

    fn submit_step(&mut self, on: &ReplicaContext, writes: &mut PendingWrites) {
        let number = self.stored.to_string();
        let (id, rest) = match (self.object.as_deref().map(str::as_bytes), self.next_piece()) {
            (None, _) => (CommandId::StageBegin, vec![]),
            (Some(object), Some(piece)) => {
                (CommandId::StageAppend, vec![object, number.as_bytes(), piece])
            }
            (Some(object), None) => (CommandId::StageExec, vec![object]),
        };
        let args = OwnedArgs::new([command::spec(id).name.as_bytes()].into_iter().chain(rest));
        writes.push_command(on, write_in(&self.session), (self.conditions, 0), id, args.as_args());
        self.attempts += 1;
    }

    /// Submits the next step if the current step has finished. Returns the client's reply after
    /// the last step.
    pub(super) fn poll(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        cx: &mut Context<'_>,
    ) -> Poll<Answer> {
        let answer = loop {
            match std::task::ready!(self.session.poll_answer(cx)) {
                answer if self.is_executing() => break answer,
                Ok(Reply::Int(object)) => {
                    (self.object, self.attempts) = (Some(object.to_string()), 0);
                }
                Ok(Reply::Ok) => (self.stored, self.attempts) = (self.stored + 1, 0),
                Ok(refusal @ Reply::Error(_)) => break Ok(refusal),
                // No key has changed, whether or not this step is eventually applied.
                Err(Error::Unknown { .. }) if self.attempts < ATTEMPTS_MAX => {}
                Ok(_) | Err(Error::Unknown { .. }) => break Err(on.no_leader()),
                Err(error) => break Err(error),
            }
            self.submit_step(on, writes);
        };
        // A shard router publishes the messages of the transaction's scripts with the reply.
        let messages = Vec::from_iter(self.session.release_messages());
        if self.reply_handle.holds_messages() && !messages.is_empty() {
            self.reply_handle.attach_messages(messages);
        } else {
            on.effects.push_messages(messages);
        }
        // If this write fails, housekeeping removes the pieces later.
        if let Some(object) = &self.object {
            writes.push_own(on, CommandId::StageDrop, &[object]);
        }
        on.free(Box::new(std::mem::take(&mut self.encoded)));
        Poll::Ready(answer)
    }
}
