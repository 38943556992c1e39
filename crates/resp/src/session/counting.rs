//! Records the count, errors and duration of a connection's commands for INFO.

use quorate_api::scope::is_cross_slot;
use quorate_api::{Answer, CommandId as Id, Error, ErrorCode, Reply, ReplyError, command};

use super::Session;
use crate::calls::CommandStatsIndex;
use crate::error;
use crate::transaction::ExecReplyMerger;

impl Session {
    /// Counts the current command as executed.
    pub(crate) fn end_command(&mut self) -> Option<CommandStatsIndex> {
        let of = self.under_way.take()?;
        self.server.counters.calls.begin(of);
        self.meter.answered(of);
        Some(of)
    }

    /// Records the statistics of EXEC, and of the queued commands if the transaction took effect.
    /// Returns the statistics key of EXEC.
    pub(crate) fn count_transaction(
        &mut self,
        splice: &ExecReplyMerger,
        answer: &Answer,
    ) -> CommandStatsIndex {
        let exec = CommandStatsIndex::command(command::spec(Id::Exec));
        let mut commands = 0;
        if let Ok(Reply::Array(replies)) = answer {
            for (of, reply) in splice.counted().zip(replies) {
                self.server.counters.calls.begin(of);
                self.meter.answered(of);
                if let Reply::Error(error) = reply {
                    self.note_replica_denial(error);
                    self.server.counters.count_reply(error);
                    self.server.counters.calls.fail(of);
                    self.note_cross_slot(Some(of), error);
                }
                commands += 1;
            }
        }
        self.meter.answered_transaction(exec, commands);
        exec
    }

    /// If `answer` is an error, counts it, and counts the command `of` as failed or rejected.
    #[inline]
    pub(super) fn count(&self, of: Option<CommandStatsIndex>, answer: &Answer) {
        let counters = &self.server.counters;
        let is_executed = match answer {
            Ok(Reply::Error(error)) => {
                self.note_replica_denial(error);
                counters.count_reply(error);
                self.note_cross_slot(of, error);
                error.code != ErrorCode::Oom
            }
            Err(failure) => {
                counters.count_error(error::failure(failure).0);
                self.server.disconnect_if_cut_off(&self.profile);
                self.note_unknown_flush(of, failure);
                matches!(failure, Error::Unknown { .. })
            }
            Ok(_) => return,
        };
        match of {
            Some(of) if is_executed => counters.calls.fail(of),
            Some(of) => {
                counters.calls.take_back(of);
                counters.calls.reject(of);
            }
            None => {}
        }
    }

    /// Records a CROSSSLOT error for `quorate doctor`. Only the command's name is kept, because
    /// every user who may run INFO can read the record.
    #[cold]
    fn note_cross_slot(&self, of: Option<CommandStatsIndex>, error: &ReplyError) {
        if !is_cross_slot(error) {
            return;
        }
        let spec = of.and_then(|of| command::all().find(|spec| of.is(spec.id)));
        let name = spec.map_or("other", |spec| spec.name);
        let now_ms = self.server.env.clock.wall_ms();
        self.server.counters.cross_slot.borrow_mut().note(name, 1, now_ms);
    }

    /// Updates the command statistics before this poll of the connection ends, so that INFO is
    /// current.
    pub(crate) fn read_meter(&mut self) {
        let now = self.server.env.clock.now();
        self.meter.read(now, false, &self.server.counters.calls);
    }

    /// Updates the statistics and the slow log at the end of a poll of the connection. The clock is
    /// read once for all commands of that poll.
    pub(crate) fn end_turn(&mut self, executed: usize, has_read: bool) {
        let has_answered = self.meter.has_any() || self.replies.unsent_bytes() > 0;
        if executed == 0 && !has_read && !has_answered {
            return;
        }
        let now = self.server.env.clock.now();
        self.profile.active.set(Some(now));
        if executed > 0 {
            self.server.counters.count_commands(now, executed as u64);
        }
        // Time spent waiting for the client to read its replies does not count as command latency.
        let is_unread = self.replies.is_output_full();
        self.time_answered(now);
        if is_unread {
            self.unanswered.since = None;
        }
        let is_idle = self.replies.all_answered() || is_unread;
        self.meter.read(now, is_idle, &self.server.counters.calls);
    }
}
