//! Keeps the commands that cannot proceed in their session, and retries or expires them there.
//!
//! A command that has certainly not been applied returns to its position in the session's queue,
//! and *suspends* the session: no command of that session starts.
//!
//! | event while suspended | effect |
//! | --- | --- |
//! | a later command of the session gets a result, or may have taken effect | the command fails |
//! | the first command's timeout expires | all commands fail, except for stale reads |
//! | no command is in progress, and the first command need not wait | the session resumes |
//!
//! A session's commands therefore never take effect out of order, however they were batched.

use std::ops::Range;

use quorate_api::{Consistency, Error};
use quorate_env::Mono;

use super::{CommandKind, QueuedCommand, ReplyHandle, SessionState, SharedSession};
use crate::context::admission::demand::WriteCostEstimate;
use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::service::{Action, CommandClass};
use crate::encoding::entry;

const OVERTAKEN: &str = "a later command of this connection has overtaken this command, which \
    did not reach the leader; retry";

#[derive(Debug, Default)]
pub(super) struct SuspensionState {
    pub(super) is_suspended: bool,
    /// True while the session is in [`ReplicaContext::waiting`].
    is_listed: bool,
    /// True if the session's queue is out of order, which happens only during
    /// [`ReplicaContext::take_back`].
    is_unsorted: bool,
    /// When the oldest command that was put back into the session's queue began to wait.
    since: Mono,
    /// The numbers of the commands that had waited when the session last resumed.
    pub(super) retried: Range<u64>,
}

impl QueuedCommand {
    fn needs_leader(&self) -> bool {
        !matches!(self.kind, CommandKind::Read(Consistency::Stale { .. }, _))
    }

    fn class(&self) -> CommandClass {
        let grows = || entry::requests(&self.part).any(|(_, part)| part.needs_free_space());
        match self.kind {
            CommandKind::Read(Consistency::Stale { .. }, _) => CommandClass::StaleRead,
            CommandKind::Read(..) => CommandClass::Read,
            CommandKind::Write | CommandKind::Staged if grows() => CommandClass::GrowingWrite,
            CommandKind::Write | CommandKind::Staged => CommandClass::FreeingWrite,
        }
    }
}

impl SessionState {
    /// Fails the waiting commands that a retry would reorder, or whose timeout has expired.
    fn fail_hopeless(&mut self, on: &ReplicaContext) {
        let last_result = self.last_result;
        while let Some(held) = self.held.pop_front_if(|held| held.number < last_result) {
            self.fail_held(&held, Error::not_applied(OVERTAKEN));
        }
        let Some(first) = self.held.iter().find(|held| held.needs_leader()) else { return };
        let is_for_worker = self.is_for_worker(first.number, first.kind);
        if !on.is_overdue(CommandStage::Waiting, self.wait.since, is_for_worker) {
            return;
        }
        // Fail the later commands too, or a pipeline would wait once for each command.
        let error = on.timeout_error();
        for held in std::mem::take(&mut self.held) {
            if held.needs_leader() {
                self.fail_held(&held, error.clone());
            } else {
                self.held.push_back(held);
            }
        }
    }
}

impl SharedSession {
    /// Returns whether the session's queued commands may start. A suspended session first fails
    /// the commands that cannot be retried, and resumes if possible.
    #[inline]
    pub(crate) fn may_proceed(&self, on: &ReplicaContext) -> bool {
        let is_suspended = self.0.borrow().wait.is_suspended;
        !is_suspended || self.try_resume(on)
    }

    #[cold]
    fn try_resume(&self, on: &ReplicaContext) -> bool {
        let state = &mut *self.0.borrow_mut();
        state.fail_hopeless(on);
        let must_wait = |first: &QueuedCommand| {
            !state.is_idle() || on.service.action(first.class()) == Action::Wait
        };
        if state.held.front().is_some_and(must_wait) {
            return false;
        }
        state.wait.is_suspended = false;
        let end = state.next_number();
        state.wait.retried = state.held.front().map_or(end, |first| first.number)..end;
        true
    }
}

impl ReplicaContext {
    /// Returns commands to their sessions, each with its encoding and in their original order. The
    /// commands must never have been proposed or forwarded, or else have been
    /// [reclaimed](crate::commands::write::in_flight::InFlightWrites::reclaim).
    pub(crate) fn take_back(&mut self, commands: Vec<(ReplyHandle, Vec<u8>)>, since: Mono) {
        let sessions =
            Vec::from_iter(commands.iter().map(|(reply_handle, _)| reply_handle.session.clone()));
        for (mut reply_handle, part) in commands.into_iter().filter(|(it, _)| !it.is_placeholder) {
            reply_handle.answered = true;
            let ReplyHandle { number, kind, permit, .. } = reply_handle;
            let state = &mut *reply_handle.session.0.borrow_mut();
            state.finish(&reply_handle, None);
            state.wait.is_unsorted |= state.held.back().is_some_and(|last| last.number > number);
            let (kind, demand) = if kind.is_rehearsal() {
                (CommandKind::Write, WriteCostEstimate::of_encoded(&part))
            } else {
                (kind, permit.demand())
            };
            state.held.push_back(QueuedCommand { number, kind, part, demand });
        }
        for session in sessions {
            // Sort the queue once, because inserting each command at its position would take
            // quadratic time.
            let mut state = session.0.borrow_mut();
            if std::mem::take(&mut state.wait.is_unsorted) {
                state.held.make_contiguous().sort_by_key(|held| held.number);
            }
            drop(state);
            self.suspend(session, since);
        }
    }

    /// Fails a command that has waited too long. The session's queued commands have waited behind
    /// it, and so do not get a timeout of their own.
    pub(crate) fn expire(&mut self, reply_handle: ReplyHandle, since: Mono, error: &Error) {
        self.suspend(reply_handle.session.clone(), since);
        self.answer(reply_handle, Err(error.clone()));
    }

    /// Fails a read that has exceeded the ordinary timeout with `error`. The read of a job queue
    /// worker returns to its session instead.
    pub(crate) fn expire_read(
        &mut self,
        reply_handle: ReplyHandle,
        part: &[u8],
        since: Mono,
        error: &Error,
    ) {
        if self.is_overdue(CommandStage::Waiting, since, reply_handle.is_for_worker()) {
            self.expire(reply_handle, since, error);
        } else {
            self.take_back(vec![(reply_handle, part.to_vec())], since);
        }
    }

    /// Makes the queued commands of `session` wait for the service state, with a timeout that is
    /// counted from `since`.
    pub(crate) fn suspend(&mut self, session: SharedSession, since: Mono) {
        let mut state = session.0.borrow_mut();
        let Some(first) = state.held.front().map(|held| held.number) else { return };
        let wait = &mut state.wait;
        let was_suspended = std::mem::replace(&mut wait.is_suspended, true);
        // A pipeline that has made progress since its last wait gets a new timeout.
        let has_waited = was_suspended || wait.retried.clone().next() == Some(first);
        wait.since = if has_waited { wait.since.min(since) } else { since };
        if !std::mem::replace(&mut wait.is_listed, true) {
            self.waiting.push(session.clone());
        }
        drop(state);
        if self.released.last().is_none_or(|last| !last.is_same(&session)) {
            self.released.push(session);
        }
    }

    /// Schedules a check of all suspended sessions. Runs on each tick, and when the service state
    /// changes.
    pub(crate) fn check_waiting(&mut self) {
        self.waiting.retain(|session| {
            let wait = &mut session.0.borrow_mut().wait;
            wait.is_listed = wait.is_suspended;
            wait.is_listed
        });
        self.released.extend_from_slice(&self.waiting);
    }

    /// Fails the commands of all suspended sessions, because the node has stopped.
    pub(crate) fn fail_waiting(&mut self, error: &Error) {
        self.check_waiting();
        self.waiting.iter().for_each(|session| session.forget_held(error));
    }
}
