//! Converts the node's responses into replies, in command order and within the memory limits for
//! unread replies.

use std::task::{Context, Poll};

use quorate_api::audit::Outcome;
use quorate_api::limits::{OUTPUT_BYTES_MAX, UNREAD_BYTES_FREE};
use quorate_api::{Answer, Args, CommandId as Id, Error, Reply, Spec, command};

use super::Session;
use super::offloading::has_many_items;
use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::encode::{self, Protocol};
use crate::large::MapEncoding;
use crate::output::PIECE_BYTES;
use crate::replies::{CommandKind, NextReplyKind, ResponseAction};
use crate::transaction::ExecReplyMerger;
use crate::translated;

/// A map with at least this many pairs counts as a large reply, however short the pairs are.
const LONG_PAIRS: usize = PIECE_BYTES / 32;

impl Session {
    /// Queues `reply` as the reply to the current command, or an error if memory is insufficient.
    pub(crate) fn reply(&mut self, reply: Reply) {
        // The commands that the front-end executes itself produce large replies only if they modify
        // nothing, so an out-of-memory error can safely replace the reply.
        let bytes = encode::bytes(&reply);
        if let Err(error) = self.replies.check_memory(bytes) {
            self.answer(&Err(error));
        } else if bytes < PIECE_BYTES || self.muted || reply.is_error() {
            self.answer(&Ok(reply));
        } else {
            self.end_command();
            self.replies.push_large(reply, bytes);
        }
    }

    /// Counts the current command, and queues its reply or error unless CLIENT REPLY suppresses it.
    pub(crate) fn answer(&mut self, answer: &Answer) {
        let of = self.end_command();
        self.count(of, answer);
        if !self.muted {
            self.replies.push(answer);
        }
    }

    /// Replies to the current command with the raw bytes that `write` produces, unless CLIENT REPLY
    /// suppresses the reply.
    pub(crate) fn answer_with(&mut self, write: impl FnOnce(&mut Vec<u8>, Protocol)) {
        self.end_command();
        if !self.muted {
            self.replies.push_with(write);
        }
    }

    /// Replies to the latest command, which may have taken several polls of the connection. Such a
    /// command was already counted as a call after its first poll, so it is not counted twice.
    pub(crate) fn answer_late(&mut self, of: CommandStatsIndex, answer: &Answer) {
        if self.under_way.replace(of).is_none() {
            self.server.counters.calls.take_back(of);
        }
        self.answer(answer);
    }

    /// Queues an error that CLIENT REPLY can't mute, and then closes the connection.
    pub(crate) fn end_with(&mut self, answer: &Answer) {
        self.count(None, answer);
        self.replies.push_last(answer);
        self.ending = true;
    }

    /// Processes the node's responses in order, as long as the client reads and fewer than
    /// `unsent_max` bytes are unsent. Returns whether the connection has made progress.
    pub(crate) fn poll_answers(&mut self, cx: &mut Context<'_>, unsent_max: usize) -> bool {
        let mut progress = std::mem::take(&mut self.has_more_answers);
        if self.meter.is_idle() && !self.replies.all_answered() {
            self.meter.start(self.server.env.clock.now());
        }
        while let next @ (NextReplyKind::Answer | NextReplyKind::Message | NextReplyKind::Told) =
            self.replies.next()
        {
            if self.replies.is_output_full() {
                break;
            }
            if self.replies.unsent_bytes() >= unsent_max {
                self.has_more_answers = true;
                break;
            }
            if let NextReplyKind::Message | NextReplyKind::Told = next {
                if self.has_said_much() || self.poll_channels(cx).is_pending() {
                    break;
                }
                progress = true;
                continue;
            }
            let Poll::Ready(answer) = self.poll_prepared(cx) else { break };
            progress = true;
            let awaited = self.replies.take_awaited();
            self.take_answer(awaited, answer);
            self.measured_bytes = None;
        }
        self.replies.buffers.on_answered(self.replies.taken);
        progress
    }

    /// Handles one response from the node, as `awaited` specifies.
    fn take_answer(&mut self, awaited: ResponseAction, answer: Answer) {
        match awaited {
            ResponseAction::Sent(of, due) => {
                self.meter.answered(of);
                self.send_shaped(of, answer, due);
            }
            ResponseAction::Dropped(of) => {
                self.meter.answered(of);
                self.count(Some(of), &answer);
                self.forget(answer);
            }
            ResponseAction::Revisions { db, keys, muted } => {
                self.muted = muted;
                let of = CommandStatsIndex::command(command::spec(Id::Watch));
                self.meter.answered(of);
                let answer = self.watched(db, keys, answer);
                self.deliver(of, answer, CommandKind::Write);
            }
            ResponseAction::Flush { of, call, muted } => {
                self.muted = muted;
                self.flushed(of, &call, answer);
            }
            ResponseAction::User { of, request, muted } => {
                self.muted = muted;
                self.user_set(of, request, answer);
            }
            ResponseAction::Change { of, record, muted } => {
                record.end(Outcome::of(&answer));
                self.muted = muted;
                self.meter.answered(of);
                self.deliver(of, answer, CommandKind::Write);
            }
            ResponseAction::Waiting { of, due, muted } => {
                self.muted = muted;
                self.end_waiting(of, due, answer);
            }
            ResponseAction::Translated { of, finish, due, muted } => {
                // Use this command's CLIENT REPLY state only temporarily, because `self.muted` may
                // already belong to a later command.
                let muted_now = std::mem::replace(&mut self.muted, muted);
                self.meter.answered(of);
                let answer =
                    answer.map(|reply| finish.reply(reply, &mut translated::LcsBudget::default()));
                self.deliver(of, answer, due);
                self.muted = muted_now;
            }
            ResponseAction::WatchCheck => {
                if !matches!(answer, Ok(Reply::Array(_))) {
                    self.failed_watch_check = Some(Box::new(answer));
                }
            }
            ResponseAction::Multi { splice, muted, .. }
                if splice.counts_replicas()
                    && self.failed_watch_check.is_none()
                    && matches!(answer, Ok(Reply::Array(_))) =>
            {
                let administering = self.count_replicas();
                self.blocked = StallReason::Multi { administering, answer, splice, muted };
            }
            ResponseAction::Multi { splice, due, muted } => {
                self.muted = muted;
                let answer = self.failed_watch_check.take().map_or(answer, |failed| *failed);
                self.deliver_transaction(&splice, answer, due, Self::local);
            }
        }
    }

    /// Moves queued pub/sub messages to the output buffer, as long as that buffer holds few bytes.
    pub(crate) fn move_messages(&mut self) {
        // Order matters: a message must not overtake the confirmation of its subscription.
        if !matches!(self.blocked, StallReason::Subscribing(_)) {
            self.replies.move_messages(&mut self.subscriptions, &self.access);
        }
    }

    /// Sends `answer` to the client. If CLIENT REPLY suppresses the reply, only updates the error
    /// statistics.
    pub(crate) fn deliver(&mut self, of: CommandStatsIndex, answer: Answer, due: CommandKind) {
        if self.muted {
            self.count(Some(of), &answer);
            self.forget(answer);
        } else {
            self.send(Some(of), answer, due);
        }
    }

    /// Drops a response whose reply CLIENT REPLY suppresses. A large response is freed on another
    /// thread.
    fn forget(&self, answer: Answer) {
        if answer
            .as_ref()
            .is_ok_and(|reply| has_many_items(reply) || encode::bytes(reply) >= PIECE_BYTES)
        {
            self.server.free(Box::new(answer));
        }
    }

    /// Converts the replies of a transaction to the connection's protocol.
    fn shaped(&self, splice: &ExecReplyMerger, answer: Answer) -> Answer {
        match answer {
            Ok(Reply::Array(replies)) if self.replies.protocol == Protocol::Resp3 => {
                let replies = splice.counted().zip(replies).map(|(of, reply)| of.resp3(reply));
                Ok(Reply::Array(replies.collect()))
            }
            answer => answer,
        }
    }

    /// Once the node has responded to a transaction, executes the queued commands that the
    /// front-end handles itself. Then sends the reply to EXEC, unless CLIENT REPLY suppresses it.
    pub(crate) fn deliver_transaction(
        &mut self,
        splice: &ExecReplyMerger,
        answer: Answer,
        due: CommandKind,
        local: impl FnMut(&mut Self, &'static Spec, Args<'_>) -> Reply,
    ) {
        let (answer, missing) = self.splice(splice, answer, local);
        let answer = self.shaped(splice, answer);
        let exec = self.count_transaction(splice, &answer);
        if missing.is_empty() {
            return self.deliver(exec, answer, due);
        }
        self.await_transaction(exec, answer, missing);
    }

    /// Sends the reply to a data command, converted to its RESP3 form if the connection uses RESP3.
    pub(crate) fn send_shaped(&mut self, of: CommandStatsIndex, answer: Answer, due: CommandKind) {
        match answer {
            answer if self.replies.protocol != Protocol::Resp3 => self.send(Some(of), answer, due),
            // The encoder turns each pair of this large map into an array while it sends the reply.
            Ok(Reply::Map(pairs)) if pairs.len() >= LONG_PAIRS && of.has_pairs() => {
                self.send_as(MapEncoding::Lists, Some(of), Ok(Reply::Map(pairs)), due);
            }
            Ok(reply)
                if matches!(reply, Reply::Map(_) | Reply::Array(_)) || of.reshapes_scalars() =>
            {
                self.send(Some(of), Ok(of.resp3(reply)), due);
            }
            answer => self.send(Some(of), answer, due),
        }
    }

    /// Encodes `answer` into the output buffer. All earlier replies must already be in that buffer.
    pub(crate) fn send(&mut self, of: Option<CommandStatsIndex>, answer: Answer, due: CommandKind) {
        self.send_as(MapEncoding::AsItIs, of, answer, due);
    }

    fn send_as(
        &mut self,
        shape: MapEncoding,
        of: Option<CommandStatsIndex>,
        answer: Answer,
        due: CommandKind,
    ) {
        let bytes = match &answer {
            Ok(Reply::Bulk(bytes)) => bytes.len(),
            Ok(text @ Reply::Verbatim(..)) => encode::bytes(text),
            // Only a script can return a status or error line of this length.
            Ok(line @ (Reply::Simple(_) | Reply::Error(_)))
                if encode::bytes(line) >= PIECE_BYTES =>
            {
                encode::bytes(line)
            }
            Ok(reply @ (Reply::Array(_) | Reply::Map(_) | Reply::Set(_))) => {
                self.measured_bytes.unwrap_or_else(|| encode::bytes(reply))
            }
            _ => 0,
        };
        if bytes > UNREAD_BYTES_FREE {
            if bytes > OUTPUT_BYTES_MAX {
                let refusal = self.too_large(due);
                self.server.free(Box::new(answer));
                self.count(of, &refusal);
                return self.replies.put(&refusal);
            }
            if bytes >= PIECE_BYTES {
                self.count(of, &answer);
                return answer.into_iter().for_each(|it| self.replies.put_large(it, shape, bytes));
            }
            self.replies.reserve(bytes);
        }
        self.count(of, &answer);
        self.replies.put(&answer);
    }

    /// Returns the error that replaces a reply above [`OUTPUT_BYTES_MAX`].
    fn too_large(&mut self, due: CommandKind) -> Answer {
        let text = format!("the reply would exceed {OUTPUT_BYTES_MAX} bytes");
        match due {
            CommandKind::Read | CommandKind::List => {
                Ok(Reply::err(format!("{text}; request less data at a time")))
            }
            // The write has taken effect, so the error must not say that nothing was changed.
            CommandKind::Write => {
                self.ending = true;
                Err(Error::unknown(format!("{text}; closing")))
            }
        }
    }
}
