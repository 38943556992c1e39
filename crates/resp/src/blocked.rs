//! Tracks the operation that a connection must wait for before it executes its next command.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::admin::AdminReply;
use quorate_api::api::AdminFuture;
use quorate_api::{Answer, Args, CommandId, Error, ErrorCode, Reply, Spec};
use quorate_env::clock::Sleep;
use tokio::sync::oneshot;

use crate::calls::CommandStatsIndex;
use crate::commands::admin;
use crate::commands::sync::state::RdbTransferProgress;
use crate::registry::UnblockMode;
use crate::replies::CommandKind;
use crate::session::Session;
use crate::session::offloading::CommandRewriteJob;
use crate::session::tapping::MultiKeyWait;
use crate::subscribing::SubscribeProgress;
use crate::transaction::{ExecReplyMerger, QueuedTransaction};
use crate::worker::{JobHandle, PermitFuture};

/// Converts the node's replica count into the reply to WAIT.
fn replicas(reply: AdminReply) -> Reply {
    match reply {
        AdminReply::Replicas(count) => Reply::Int(i64::try_from(count).unwrap_or(i64::MAX)),
        AdminReply::Refused(reason) => Reply::err(reason),
        AdminReply::Done
        | AdminReply::Events { .. }
        | AdminReply::LogEntry { .. }
        | AdminReply::Log(_)
        | AdminReply::Moves(_)
        | AdminReply::Layout(_)
        | AdminReply::Status(_) => Reply::err("the node returned an unexpected response to WAIT"),
    }
}

/// Converts the node's response into the reply to SCRIPT KILL.
fn killed(reply: &AdminReply) -> Reply {
    match reply {
        AdminReply::Done => Reply::Ok,
        _ => Reply::error(ErrorCode::NotBusy, "No scripts in execution right now."),
    }
}

/// The reason why a connection cannot execute its next command.
pub(crate) enum StallReason {
    /// The connection is not blocked.
    No,
    /// The next command must wait for the replies to all earlier commands.
    Answers,
    /// The connection moves to another thread once all earlier commands are answered.
    Moving,
    /// The worker thread is rewriting a large command, such as RESTORE, into a command that the
    /// node implements.
    Translating(CommandRewriteJob),
    /// EXEC is waiting while the worker thread rewrites queued commands, such as RESTORE, into
    /// commands that the node implements.
    TranslatingMulti(JobHandle<QueuedTransaction>),
    /// The worker thread has too many jobs, so the connection is waiting for a permit to add one.
    Worker(PermitFuture),
    /// A SUBSCRIBE or UNSUBSCRIBE is being executed in several steps.
    Subscribing(Box<SubscribeProgress>),
    /// A blocking command, such as BLPOP, is waiting for the node's response.
    Waiting {
        /// Set if CLIENT UNBLOCK or the node has ended the command before its timeout.
        ended: Option<UnblockMode>,
        multi_key: Option<Box<MultiKeyWait>>,
    },
    /// The next command must wait until the node has caught up with the leader (a read barrier) and
    /// has checked the client's credentials again.
    Confirmation,
    /// The command is executed again when the future resolves. It waits while the node loads its
    /// data, or catches up with the leader because the client's credentials may be new.
    Retry(Sleep),
    /// WAIT or WAITAOF is waiting for the node to count the replicas that have the connection's
    /// writes.
    Replicas {
        command: CommandId,
        administering: AdminFuture,
        muted: bool,
        /// The command has no timeout, so the wait is abandoned if the client disconnects.
        forever: bool,
    },
    /// SCRIPT KILL or FUNCTION KILL is waiting for the node's response.
    Kill { administering: AdminFuture, muted: bool },
    /// A transaction that contains WAIT has been applied. EXEC's reply waits while the node counts
    /// the replicas that have the connection's writes.
    Multi { administering: AdminFuture, answer: Answer, splice: ExecReplyMerger, muted: bool },
    /// SYNC is sending an RDB file. This state lasts until SYNC fails or the connection closes.
    Sync(Box<RdbTransferProgress>),
    /// SAVE or SHUTDOWN is waiting for its background task. If the task returns no reply, the
    /// connection closes.
    Save { done: oneshot::Receiver<Option<Reply>>, muted: bool },
    /// CLIENT PAUSE has suspended the next command, at most until this timer fires.
    Pause(Sleep),
    /// DEBUG SLEEP delays the connection until its timer fires.
    Sleep {
        sleep: Sleep,
        /// No reply is sent when DEBUG SLEEP ends, because EXEC has already returned its OK or
        /// CLIENT REPLY suppresses the reply.
        muted: bool,
    },
}

impl Session {
    /// Unblocks the connection if its wait is over. Returns whether the connection made progress.
    pub(crate) fn poll_blocked(&mut self, cx: &mut Context<'_>) -> bool {
        if self.profile.unblocked.get().is_some()
            && let Some(how) = self.profile.unblocked.replace(None)
            && self.end_wait(how)
        {
            return true;
        }
        let (answer, muted): (Answer, bool) = match &mut self.blocked {
            StallReason::Translating(_)
            | StallReason::TranslatingMulti(_)
            | StallReason::Worker(_) => return self.poll_worker(cx),
            StallReason::Sync(_) => return self.poll_sync(cx),
            StallReason::Save { .. } => return self.poll_save(cx),
            StallReason::Subscribing(_) => return self.go_on_subscribing(),
            StallReason::Confirmation if self.unconfirmed.is_none() => {
                self.blocked = StallReason::No;
                return true;
            }
            StallReason::No | StallReason::Confirmation | StallReason::Moving => return false,
            StallReason::Answers => {
                if !self.replies.all_answered() {
                    return false;
                }
                self.blocked = StallReason::No;
                return true;
            }
            StallReason::Retry(wait) => {
                if wait.as_mut().poll(cx).is_pending() {
                    return false;
                }
                self.blocked = StallReason::No;
                return true;
            }
            StallReason::Waiting { .. } => return self.poll_waiting(),
            StallReason::Pause(sleep) => {
                let is_over = self.server.pause.get().is_none();
                if !is_over && sleep.as_mut().poll(cx).is_pending() {
                    return false;
                }
                // Unblock the connection. Its paused command is checked again, because another
                // CLIENT PAUSE may have begun.
                self.blocked = StallReason::No;
                self.profile.blocked.set(false);
                return true;
            }
            StallReason::Sleep { sleep, muted } => {
                if sleep.as_mut().poll(cx).is_pending() {
                    return false;
                }
                (Ok(Reply::Ok), *muted)
            }
            StallReason::Multi { administering, .. } => {
                let Poll::Ready(result) = administering.as_mut().poll(cx) else { return false };
                let counted = result.map(replicas);
                self.finish_transaction(&counted);
                return true;
            }
            StallReason::Kill { administering, muted } => {
                let Poll::Ready(result) = administering.as_mut().poll(cx) else { return false };
                (result.as_ref().map(killed).map_err(Clone::clone), *muted)
            }
            StallReason::Replicas { command, administering, muted, .. } => {
                let Poll::Ready(result) = administering.as_mut().poll(cx) else { return false };
                (result.map(|reply| admin::shaped(*command, replicas(reply))), *muted)
            }
        };
        self.blocked = StallReason::No;
        self.profile.blocked.set(false);
        self.profile.in_wait.set(false);
        if !muted {
            // The reply can bypass the queue, because the command waited for all earlier replies.
            self.send(None, answer, CommandKind::Write);
        }
        true
    }

    /// Polls a blocking command. Returns true if the command has finished or was just cancelled.
    fn poll_waiting(&mut self) -> bool {
        let waits = !self.replies.all_answered();
        // A node that shuts down releases its own blocked clients, but not clients whose command
        // waits on another node, so the connection ends the wait itself. The same applies if the
        // user was deleted after the command was submitted and before the command blocked.
        let must_close =
            self.server.is_draining() || !self.access.is_known() || self.misses_invalidations();
        if let StallReason::Waiting { ended: ended @ None, .. } = &mut self.blocked
            && waits
            && must_close
        {
            *ended = Some(UnblockMode::Close);
            self.node.cut_short();
            return true;
        }
        let is_waiting = waits && self.node.is_waiting();
        self.profile.blocked.set(is_waiting);
        self.profile.in_wait.set(is_waiting);
        if is_waiting || !waits {
            self.profile.first_attempt.set(0);
        }
        if is_waiting {
            self.tap_blocked_command();
        }
        if !waits {
            self.blocked = StallReason::No;
        }
        !waits
    }

    /// Handles the node's response to a blocking command: sends the reply, or closes the
    /// connection.
    pub(crate) fn end_waiting(&mut self, of: CommandStatsIndex, due: CommandKind, answer: Answer) {
        self.meter.answered(of);
        let ended =
            if let StallReason::Waiting { ended, .. } = self.blocked { ended } else { None };
        let popped = self.delivery.take_popped(&answer);
        match answer {
            // There is no leader, or the outcome is unknown. Close the connection instead of
            // sending the error: job queue workers exit after an error, whereas after a broken
            // connection they reconnect, and know that an element may have been removed.
            Err(
                error @ (Error::Stopped { .. } | Error::Unknown { .. } | Error::NotApplied { .. }),
            ) => {
                tracing::debug!(addr = %self.profile.addr, %error, "closed: its wait has failed");
                self.ending = true;
            }
            // Close without a reply, because a client that blocks without a timeout does not expect
            // nil.
            Ok(Reply::NilArray) if ended == Some(UnblockMode::Close) => self.ending = true,
            Ok(Reply::NilArray) if ended == Some(UnblockMode::Error) => self.tell_unblocked(),
            answer if self.muted => self.deliver(of, answer, due),
            answer => {
                let was_ending = std::mem::take(&mut self.ending);
                self.send_shaped(of, answer, due);
                // `send_shaped` sets `ending` if it has replaced a reply above the output limit
                // with a fatal error.
                let is_replaced = self.ending;
                self.ending |= was_ending;
                if let Some(popped) = popped {
                    self.track_reply(popped, is_replaced);
                }
            }
        }
    }

    /// Sends the EXEC reply of a transaction that contains WAIT, once the replicas are counted.
    fn finish_transaction(&mut self, counted: &Answer) {
        // Order matters: clear `blocked` before the transaction's local commands run, because a
        // DEBUG SLEEP among them blocks the connection again.
        let StallReason::Multi { answer, splice, muted, .. } =
            std::mem::replace(&mut self.blocked, StallReason::No)
        else {
            return;
        };
        self.muted = muted;
        let local = |session: &mut Self, spec: &'static Spec, args: Args<'_>| match counted {
            _ if !matches!(spec.id, CommandId::Wait | CommandId::Waitaof) => {
                session.local(spec, args)
            }
            Ok(Reply::Int(count)) => admin::counted(spec.id, args, *count),
            _ => admin::counted(spec.id, args, 0),
        };
        self.deliver_transaction(&splice, answer, CommandKind::Write, local);
    }

    /// Returns `Ready` when the client has been idle for longer than `CONFIG SET timeout` allows. A
    /// client that is waiting for a reply or for pushed messages is not idle.
    pub(crate) fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let seconds = self.server.shared.idle_seconds_max.get();
        if seconds == 0 {
            self.idle_alarm = None;
            return Poll::Pending;
        }
        let listens = !self.subscriptions.counts().is_zero() || self.feed.is_some();
        if listens || !matches!(self.blocked, StallReason::No) || !self.replies.all_answered() {
            return Poll::Pending;
        }
        let clock = &self.server.env.clock;
        let until = || self.profile.last_active() + Duration::from_secs(seconds as u64);
        // Resetting the timer on every poll would be expensive. Instead, the old timer fires early
        // and is then set again.
        loop {
            let (sleep, _) = match &mut self.idle_alarm {
                Some(alarm) if alarm.1 == seconds => alarm,
                alarm => alarm.insert((clock.sleep_until(until()), seconds)),
            };
            ready!(sleep.as_mut().poll(cx));
            self.idle_alarm = None;
            if clock.now() >= until() {
                tracing::debug!(addr = %self.profile.addr, seconds, "closed: the client was idle \
                    for too long");
                return Poll::Ready(());
            }
        }
    }

    /// Returns whether a blocking command, such as BLPOP, is waiting for data.
    pub(crate) fn waits_for_element(&self) -> bool {
        matches!(self.blocked, StallReason::Waiting { .. }) && self.node.is_waiting()
    }

    /// True while CLIENT PAUSE holds a command back.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self.blocked, StallReason::Pause(_))
    }

    /// Returns whether the blocked command should be abandoned once the client closes its socket.
    pub(crate) fn is_blocked_forever(&self) -> bool {
        match self.blocked {
            StallReason::Replicas { forever, .. } => forever,
            // An element that arrived after the client's disconnect would be popped and never
            // delivered.
            StallReason::Waiting { .. } => self.node.is_waiting(),
            _ => false,
        }
    }
}
