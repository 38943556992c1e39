//! Decides when a read may be served, from which state, and on which thread.
//!
//! A read waits at the [`barrier`] until its read index is applied, and then runs on the event loop
//! with a work budget. If the read exceeds the budget or needs a record that is not in memory, it
//! is [`deferred`] to a worker thread. So is a read whose reply does not fit into the buffer pool.

pub(crate) mod barrier;
pub(crate) mod deferred;
pub(crate) mod followers;
mod freshness;
pub(crate) mod overtaking;
pub(crate) mod reads;
mod searches;
mod window;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::{Answer, Error};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Group, Index};
use quorate_engine::{DeferReason, EngineError};
use quorate_env::Mono;
use quorate_keyspace::ReadOutcome;

use crate::commands::apply::queue::ApplyQueue;
use crate::commands::read::reads::{ConfirmedReads, ReadBatch, ReadQueues};
use crate::commands::scripts::ScriptRuntime;
use crate::context::disk_state::DiskState;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::session::{ReadToReexecute, ReplyHandle};
use crate::encoding::entry::{self, PartDecoder};
use crate::state::outcome::outcome_of;
use crate::state::rights;

/// A read that is ready to execute.
struct ExecutableRead<'a> {
    reply_handle: ReplyHandle,
    part: &'a [u8],
    /// The leader's time at which the read evaluates expiry.
    now_ms: u64,
}

impl ReadQueues {
    /// Executes all reads that no longer have to wait. Returns true if there were any.
    pub(crate) fn serve(
        &mut self,
        on: &mut ReplicaContext,
        scripts: &mut ScriptRuntime,
        queue: &ApplyQueue,
    ) -> Result<bool, FatalError> {
        let mut any = false;
        if !self.leased.is_empty() {
            any = true;
            let batch = std::mem::replace(&mut self.leased, self.spare.pop().unwrap_or_default());
            if self.leased_in == on.term() && on.may_lead_reads() {
                if let Some(observer) = &on.observer
                    && !on.group().is_some_and(Group::is_alone)
                {
                    observer.leased(on.node);
                }
                let now_ms = on.now_ms();
                self.execute(on, scripts, batch, now_ms)?;
            } else {
                self.gather_leased(batch);
            }
        }
        if let Some(batch) = self.take_due_immediate(on) {
            let now_ms = on.now_ms();
            self.execute(on, scripts, batch, now_ms)?;
            any = true;
        }
        let applied =
            if planted::is(PlantedBug::ReadBeforeApplied) { Index(u64::MAX) } else { on.applied() };
        while let Some(ready) = self.pop_ready(applied, on.keyspace().timestamp_ms()) {
            self.execute(on, scripts, ready.batch, ready.now_ms)?;
            any = true;
        }
        Ok(self.serve_overtaking(on, scripts, queue)? || any)
    }

    /// Takes the reads that need no read index, unless they are stale reads on a follower that
    /// briefly wait for recent entries to be applied.
    fn take_due_immediate(&mut self, on: &mut ReplicaContext) -> Option<ReadBatch> {
        let reads = self.immediate.reply_handles.len();
        if reads > 0 && self.freshness.should_wait(on, reads) && !self.may_overtake_immediate() {
            return None;
        }
        self.freshness.end_wait(on);
        let take = || std::mem::replace(&mut self.immediate, self.spare.pop().unwrap_or_default());
        (reads > 0).then(take)
    }

    /// True if a session has both a read that needs no read index and a read that has one. The
    /// second read could overtake the first if the first were delayed.
    fn may_overtake_immediate(&self) -> bool {
        let mut indexed = self.indexed.iter().flat_map(|it| &it.batch.reply_handles).peekable();
        indexed.peek().is_some() && {
            let sessions =
                BTreeSet::from_iter(self.immediate.reply_handles.iter().map(ReplyHandle::session));
            indexed.any(|reply_handle| sessions.contains(&reply_handle.session()))
        }
    }

    /// Executes `batch` on the applied state. Expiry is judged at `now_ms`.
    fn execute(
        &mut self,
        on: &mut ReplicaContext,
        scripts: &mut ScriptRuntime,
        mut batch: ReadBatch,
        now_ms: u64,
    ) -> Result<(), FatalError> {
        let mut parts = PartDecoder::bare(&batch.parts, std::mem::take(&mut self.spans));
        let (budget, mut scripts_since) = (on.read_budget(), None);
        let mut rehearsals = ReadBatch { tickets: batch.tickets.clone(), ..ReadBatch::default() };
        for reply_handle in batch.reply_handles.drain(..) {
            let start = parts.position();
            on.machine.hint(&mut parts);
            let part = parts.next().map_err(|error| {
                FatalError(format!("can't decode a read that this node encoded: {error}"))
            })?;
            let Some(part) = part else { break };
            let encoded = batch.parts.get(start..parts.position()).unwrap_or_default();
            if reply_handle.kind().is_rehearsal() {
                rehearsals.push(|| batch.since, reply_handle, |out| out.extend_from_slice(encoded));
                continue;
            }
            let (keyspace, has_scripts) = (on.keyspace(), part.has_scripts());
            if let Err(error) = rights::check(keyspace, on.machine.catalog(), &parts, &part)
                && !planted::is(PlantedBug::MisroutedReadAnswered)
            {
                self.served += 1;
                on.answer(reply_handle, Err(error));
                continue;
            }
            let read = ExecutableRead { reply_handle, part: encoded, now_ms };
            if let Some(timestamp_ms) = read.reply_handle.must_wait() {
                self.park_read(on, read, timestamp_ms);
                continue;
            }
            if read.reply_handle.follows_passed(keyspace.applied()) {
                on.relay(read.reply_handle, encoded.to_vec(), batch.since);
                continue;
            }
            let outcome = if has_scripts {
                let since = *scripts_since.get_or_insert_with(|| on.now());
                scripts.read(on, (now_ms, since), &budget, (&part, &parts))
            } else {
                outcome_of(&part, &budget, read.reply_handle.list_form(), |command| {
                    keyspace.read(&budget, now_ms, command.db, command.spec, parts.args(command))
                })
            };
            match outcome {
                Ok(ReadOutcome::Reply(reply))
                    if on.settings.buffers.is_over_limit()
                        && !has_scripts
                        && read.reply_handle.lacks_space_for(&reply) =>
                {
                    on.free(Box::new(reply));
                    self.deferred.defer(on, read, &part, DeferReason::OverBudget, None);
                }
                Ok(outcome) => self.finish(on, read, outcome),
                Err(EngineError::Deferred(cause)) => {
                    let scripts = has_scripts.then(|| scripts.prepare_read(on, parts.conditions()));
                    self.deferred.defer(on, read, &part, cause, scripts);
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.deferred.start_gathered(on, now_ms);
        self.rehearsals.extend((!rehearsals.is_empty()).then_some((rehearsals, now_ms)));
        self.spans = parts.into_spans();
        self.recycle(batch);
        Ok(())
    }

    /// Replies to a read, unless it found a key that expired after the last committed timestamp.
    /// Such a read waits until the expiry time is committed, because a new leader with a slower
    /// clock would otherwise make the key reappear.
    #[inline]
    fn finish(&mut self, on: &mut ReplicaContext, read: ExecutableRead<'_>, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Reply(reply) => self.answer_read(on, read, Ok(reply)),
            ReadOutcome::NeedsTimestamp(timestamp_ms) => {
                self.park_read(on, read, timestamp_ms);
                on.want_timestamp(timestamp_ms);
            }
        }
    }

    #[inline]
    fn answer_read(&mut self, on: &mut ReplicaContext, read: ExecutableRead<'_>, answer: Answer) {
        self.served += 1;
        read.reply_handle.keep_part(read.now_ms, read.part);
        on.answer(read.reply_handle, answer);
    }

    /// Queues a read, and the later reads of its session, to run again once an entry with a
    /// timestamp of at least `timestamp_ms` is applied.
    fn park_read(&mut self, on: &ReplicaContext, read: ExecutableRead<'_>, timestamp_ms: u64) {
        let ExecutableRead { reply_handle, part, now_ms } = read;
        let (later, index, now_ms) =
            (reply_handle.park(timestamp_ms), Index(0), now_ms.max(timestamp_ms));
        let is_same = |last: &&mut ConfirmedReads| {
            (last.index, last.timestamp_ms, last.now_ms) == (index, timestamp_ms, now_ms)
        };
        if let Some(last) = self.indexed.back_mut().filter(is_same) {
            last.batch.push(|| on.now(), reply_handle, |out| out.extend_from_slice(part));
        } else {
            let batch = ReadBatch::of(reply_handle, part, on.now());
            let reads = ConfirmedReads { index, timestamp_ms, now_ms, batch, is_judged: false };
            self.indexed.push_back(reads);
        }
        for ReadToReexecute { reply_handle, now_ms, part, answer } in later {
            on.free(Box::new(answer.0));
            self.park_read(on, ExecutableRead { reply_handle, part: &part, now_ms }, timestamp_ms);
        }
    }

    /// Forwards to the leader the reads that wait for entries which this follower can't store,
    /// because its disk is full.
    pub(crate) fn relay_unreachable(&mut self, on: &mut ReplicaContext) {
        let applied = on.applied();
        let last = match &on.group {
            Some(group) if on.disk_state() < DiskState::Unwritable => group.last().0.max(applied),
            _ => applied,
        };
        for ReadBatch { parts, reply_handles, since, .. } in
            self.take_indexed(|one| one.index > last)
        {
            for (reply_handle, (part, _)) in reply_handles.into_iter().zip(entry::requests(&parts))
            {
                on.relay(reply_handle, part.to_vec(), since);
            }
        }
    }

    /// On each tick: fails overdue reads, and repeats requests to the leader that may be lost.
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext) {
        if let Some(limit) = on.now().0.checked_sub(on.timeout(CommandStage::Waiting)) {
            for ReadBatch { parts, reply_handles, since, .. } in self.take_overdue(Mono(limit)) {
                let error = on.no_leader();
                for (reply_handle, (part, _)) in
                    reply_handles.into_iter().zip(entry::requests(&parts))
                {
                    on.expire_read(reply_handle, part, since, &error);
                }
            }
        }
        self.freshness.on_tick(on);
        self.deferred.on_tick(on);
        self.repeat_question(on);
        // Repeat the request for an entry with this timestamp, because the leader may have changed.
        let wanted = self.indexed.iter().map(|one| one.timestamp_ms).max().unwrap_or(0);
        if wanted > on.keyspace().timestamp_ms() {
            on.want_timestamp(wanted);
        }
    }

    /// Fails all waiting reads with `error`, because this node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut ReplicaContext, error: &Error) {
        let waiting = self.take_overdue(Mono(Duration::MAX));
        for batch in
            waiting.into_iter().chain(self.deferred.take_all()).chain([ReadBatch::recalled(on)])
        {
            on.answer_all(batch.reply_handles, error);
        }
    }
}
