//! Executes FT.DROPINDEX with DD as a sequence of short writes, and replies after the last one.
//!
//! The index exists until the last step, so a client can repeat an interrupted command.

use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::{Answer, Error, Reply};
use quorate_keyspace::DropCursor;

use super::{ATTEMPTS_MAX, StagingRequest};
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::own::write_in;
use crate::context::local::ReplicaContext;
use crate::context::session::SharedSession;

/// The time limit of FT.DROPINDEX, which might otherwise never finish if clients add documents
/// faster than it deletes them.
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// A running FT.DROPINDEX command, which has one step in progress.
pub(super) struct IndexDrop {
    pub(super) request: StagingRequest,
    step: DropCursor,
    /// Receives the replies to the steps.
    session: SharedSession,
    /// How often the current step has been submitted.
    attempts: u32,
}

impl IndexDrop {
    pub(super) fn start(
        on: &ReplicaContext,
        writes: &mut PendingWrites,
        request: StagingRequest,
    ) -> Self {
        let mut started = Self {
            request,
            step: DropCursor::default(),
            session: SharedSession::default(),
            attempts: 0,
        };
        started.submit_step(on, writes);
        started
    }

    fn submit_step(&mut self, on: &ReplicaContext, writes: &mut PendingWrites) {
        let StagingRequest { db, spec, conditions, .. } = self.request;
        let args = self.step.command(self.request.args.as_args());
        writes.push_command(on, write_in(&self.session), (conditions, db), spec.id, args.as_args());
        self.attempts += 1;
    }

    /// Submits the next step if the current step has finished. Returns the client's reply after
    /// the last step.
    pub(super) fn poll(
        &mut self,
        on: &ReplicaContext,
        writes: &mut PendingWrites,
        cx: &mut Context<'_>,
    ) -> Poll<Answer> {
        while let Poll::Ready(answer) = self.session.poll_answer(cx) {
            match answer {
                Ok(Reply::Error(error)) if self.step != DropCursor::default() => {
                    // Do not advise a retry, because the name may now belong to another index.
                    let reason =
                        format!("FT.DROPINDEX deleted only some documents: {}", error.spelled());
                    return Poll::Ready(Err(Error::unknown(reason)));
                }
                Ok(reply) => {
                    let Some(next) = DropCursor::after(&reply) else {
                        return Poll::Ready(Ok(reply));
                    };
                    self.step = next;
                    self.attempts = 0;
                }
                Err(error) if self.step == DropCursor::default() => return Poll::Ready(Err(error)),
                Err(Error::NotApplied { .. } | Error::Overloaded { .. })
                    if self.attempts < ATTEMPTS_MAX => {}
                Err(error) => return Poll::Ready(Err(interrupted(&error.to_string()))),
            }
            if on.now().since(self.request.since) > DURATION_MAX {
                return Poll::Ready(Err(interrupted("it has run for an hour")));
            }
            self.submit_step(on, writes);
        }
        Poll::Pending
    }
}

/// Returns the error for an interrupted FT.DROPINDEX. Earlier steps have deleted documents, so the
/// error must not claim that nothing was applied.
fn interrupted(cause: &str) -> Error {
    Error::unknown(format!(
        "FT.DROPINDEX may have deleted only some documents; repeat the command. Cause: {cause}"
    ))
}
