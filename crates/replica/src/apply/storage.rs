//! Keeps the loop from waiting for the engine's device. Lanes do the engine's background work and
//! cold reads, and committed entries wait for their keys in the [`crate::apply::queue`].
//!
//! ```text
//!   committed entry ─► are its keys known? ── yes ─► applied, in order, on the loop
//!                          │ no: fetched on a reader's lane, then taken into the engine's cache
//!   read ─► does the engine know? ── yes ─► answered on the loop
//!                          │ no, or it looks at much: answered on a reader's lane, from a frozen state
//!                          │ it looks at very much: answered on a lane of its own kind, from the same state
//! ```
//!
//! A cold read delays no other read. A waiting entry delays later entries, and the reads that must
//! see it. With the memory engine only reads that exceed their [`Budget`] leave the loop.

pub(crate) mod state;

use std::time::Duration;

use quorate_consensus::{Configuration, Index, SnapshotMark};
use quorate_engine::{Background, EngineError};
use quorate_keyspace::{Budget, FetchedRecords, Frozen};

use crate::apply::queue::state::ApplyQueue;
use crate::entry::Parts;
use crate::jobs::Job;
use crate::read::outcome::{Answered, Done, Outcome, outcome_of};
use crate::read::reads::ReadBatch;
use crate::replica::{Replica, Stop};

/// Reads that one job answers.
const READS_MAX: usize = 32;
/// The most bytes that one job returns, not counting one read and short ones. Its answers stay in
/// memory until it ends.
const RETURNED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The pause between checks for due housekeeping. Each check freezes the overlay, so later writes
/// must copy.
const ASKING_EVERY: Duration = Duration::from_secs(1);
/// The engine flushes when the log that a start would replay reaches this fraction of
/// `snapshot_log_bytes`. Flushing earlier makes starts faster, but merging the many small runs
/// costs much processor time.
const REPLAYED_SHARE: u64 = 2;
/// A flush for less is not worth its syncs.
const REPLAYED_BYTES_MIN: u64 = 1024 * 1024;
/// The pause between two attempts to write to a full disk.
const RETRY: Duration = Duration::from_secs(5);
/// How often the engine looks for space to give back.
const TIDIED_EVERY: Duration = Duration::from_secs(1);

/// The engine's failure, which ends the replica.
pub fn stop_for_engine(error: &EngineError) -> Stop {
    match error {
        EngineError::Damage(_) => Stop(format!(
            "{error}. Restart the node: it then gives up its vote and fetches its state from its \
             peers (one that has none needs a backup: `quorate backup restore`)"
        )),
        EngineError::Io(_) | EngineError::Cold => {
            Stop(format!("{error}. Restart the node when the disk is well"))
        }
    }
}

impl Replica {
    /// Does `job` on a reader's lane.
    pub(crate) fn read_elsewhere(&self, job: impl FnOnce() -> Job + Send + 'static) {
        self.jobs.run(self.lanes.reader(), job);
    }

    /// Frees a large value on a lane.
    pub fn free(&self, garbage: Box<dyn Send>) {
        self.lanes.free(garbage);
    }

    /// True when the engine can't take more because the disk is full.
    pub(crate) fn is_engine_full(&self) -> bool {
        !self.machine.has_space() && self.machine.keyspace().engine().stats().disk_full
    }

    /// Starts the engine's due background work.
    pub(crate) fn start_engine_work(&mut self) {
        let Some(lanes) = &self.lanes.engine else { return };
        while let Some(work) = self.machine.background().and_then(Background::take_work) {
            let jobs = self.jobs.clone();
            lanes.lane_for(&work).submit(Box::new(move || {
                work.run();
                jobs.tell(Job::EngineWorked);
            }));
        }
    }

    /// A piece of background work has ended.
    pub(crate) fn engine_worked(&mut self) -> Result<(), Stop> {
        let engine = self.machine.keyspace_mut().engine_mut();
        let settled = engine.background_mut().map_or(Ok(()), Background::settle);
        settled.map_err(|error| stop_for_engine(&error))?;
        let durable = Index(engine.durable_applied());
        if durable > self.storage.durable {
            self.storage.durable = durable;
            self.became_durable(durable)?;
        }
        self.start_engine_work();
        self.judge_crowd();
        Ok(())
    }

    /// The engine is back from a lane. Takes in the background work that has ended, and starts
    /// more.
    pub(crate) fn engine_returned(&mut self) -> Result<(), Stop> {
        self.machine.keyspace_mut().release();
        if self.availability.is_draining {
            self.machine.flush_soon();
        }
        self.engine_worked()?;
        self.apply_queued().map(drop)
    }

    /// The engine has everything up to `durable` on the disk: the log may go.
    fn became_durable(&mut self, durable: Index) -> Result<(), Stop> {
        let later = |(index, _): &(Index, Configuration)| *index > durable;
        let at = self.storage.configurations.iter().position(later);
        let at = at.unwrap_or(self.storage.configurations.len());
        let configuration = self.storage.configurations.drain(..at).next_back();
        let Some(group) = &mut self.group else { return Ok(()) };
        let configuration = configuration
            .map(|(_, configuration)| configuration)
            .or_else(|| group.snapshot().map(|mark| mark.configuration.clone()));
        let (Some(term), Some(configuration)) = (group.term_at(durable), configuration) else {
            return Ok(());
        };
        if group.snapshot().is_none_or(|known| known.index < durable) {
            group.snapshot_made(SnapshotMark { index: durable, term, configuration });
        }
        let bytes_kept = self.settings.bytes_kept().min(self.snapshots.disk_share.log_bytes() / 8);
        let cut = group.cut_before(durable, self.settings.entries_kept, bytes_kept);
        group.compact(cut).map_err(|error| Stop(error.to_string()))?;
        tracing::debug!(index = durable.0, "engine flushed");
        Ok(())
    }

    /// On each tick: flushes if the log has grown, offers the present state to a follower that
    /// needs it, and retries a full disk.
    pub(crate) fn tick_storage(&mut self) -> Result<(), Stop> {
        let now = self.now();
        self.cut_what_is_kept(self.storage.durable)?;
        let Some(group) = &mut self.group else { return Ok(()) };
        let wanted = group.take_snapshot_wanted();
        if self.apply_queue.is_busy() {
            // The engine is on a lane, but its twin can be sent.
            if wanted {
                self.offer_present_state();
            }
            return Ok(());
        }
        // Entries that the running flush covers are no reason for another flush.
        let log_bytes = group.log_bytes_since(self.storage.durable.max(self.storage.checkpoint));
        let log_bytes = log_bytes.max(self.snapshots.replay_bytes());
        let most = self.settings.snapshot_log_bytes;
        let limit = most.min(self.snapshots.disk_share.log_bytes()) / REPLAYED_SHARE;
        let limit = limit.max(most.min(REPLAYED_BYTES_MIN));
        let full = self.machine.keyspace().engine().stats().disk_full;
        if full && now < self.storage.retry_at {
            return Ok(());
        }
        if wanted {
            self.offer_present_state();
        }
        let applied = self.machine.applied();
        // Deleted and overwritten data free their space only after a flush.
        let disk_share = &self.snapshots.disk_share;
        let is_time = now >= self.storage.retry_at || disk_share.is_sparing();
        let frees = disk_share.takes_too_much() && is_time && applied > self.storage.checkpoint;
        if full || log_bytes > limit || frees {
            (self.storage.checkpoint, self.snapshots.replay_records) = (applied, 0);
            self.storage.retry_at = now + RETRY;
            self.machine.flush_soon();
            self.start_engine_work();
        }
        if self.storage.tidied_at.is_none_or(|at| now.since(at) >= TIDIED_EVERY) {
            self.storage.tidied_at = Some(now);
            let free_bytes = self.snapshots.disk_share.free_bytes();
            if let Some(background) = self.machine.background() {
                background.tidy(free_bytes);
            }
            self.start_engine_work();
        }
        self.judge_crowd();
        self.tell_of_a_stall();
        Ok(())
    }

    fn tell_of_a_stall(&mut self) {
        let Some(waited) = self.storage.stalled_for(self.now()) else { return };
        if !std::mem::replace(&mut self.storage.stall_is_told, true) {
            tracing::warn!(
                seconds = waited.as_secs(),
                "the engine takes no writes: what it has in memory does not get to the disk"
            );
        }
    }

    /// Starts a flush, so that the next start has nothing to replay. Returns the index that it
    /// covers.
    pub fn flush_before_the_end(&mut self) -> Index {
        if !self.settings.is_on_disk() {
            return Index(0);
        }
        self.machine.flush_soon();
        self.start_engine_work();
        self.machine.applied()
    }

    /// True when the engine has everything up to `index` on the disk, or can't have it.
    pub fn is_flushed(&self, index: Index) -> bool {
        self.storage.durable >= index || self.machine.keyspace().engine().stats().disk_full
    }

    /// A follower needs a newer state than the durable one. It gets a view, which need not be
    /// durable.
    fn offer_present_state(&mut self) {
        let index = self.machine.applied();
        let configuration = self.machine.configuration().clone();
        if let Some(group) = &mut self.group
            && let Some(term) = group.term_at(index)
            && group.snapshot().is_none_or(|known| known.index < index)
        {
            group.snapshot_made(SnapshotMark { index, term, configuration });
        }
    }

    /// Another state has taken the engine's place.
    pub(crate) fn storage_replaced(&mut self) {
        // Their entries are in the new state, and the log starts anew after it.
        self.apply_queue = ApplyQueue::default();
        // A full queue must stop blocking appends when it is dropped.
        self.judge_crowd();
        self.storage.configurations.clear();
        self.storage.durable = Index(self.machine.keyspace().engine().durable_applied());
        self.start_engine_work();
    }

    /// Answers `batch` on the lanes, from a state as it is now: reads that may wait for a device,
    /// or look at much.
    pub(crate) fn read_cold(&mut self, now_ms: u64, batch: ReadBatch) {
        if self.storage.blocks() {
            self.storage.cold_reads += batch.waiters.len() as u64;
        }
        let ReadBatch { parts, waiters, since } = batch;
        let mut waiters = waiters.into_iter();
        let mut cut = Parts::bare(&parts, Vec::new());
        loop {
            let (start, mut count) = (cut.position(), 0);
            while count < READS_MAX && matches!(cut.next(), Ok(Some(_))) {
                count += 1;
            }
            if count == 0 {
                return;
            }
            let bytes = parts.get(start..cut.position()).unwrap_or_default().to_vec();
            let waiters = waiters.by_ref().take(count).collect();
            let batch = ReadBatch { parts: bytes.clone(), waiters, since };
            let frozen = self.machine.keyspace().freeze();
            let number = self.await_cold(batch);
            self.read_elsewhere(move || {
                let answered = answer_frozen(frozen, &bytes, now_ms).map(Box::new);
                Job::ColdRead { number, now_ms, answered }
            });
        }
    }

    /// Numbers a batch that is answered on a lane.
    pub(crate) fn await_cold(&mut self, batch: ReadBatch) -> u64 {
        self.storage.next_cold += 1;
        self.storage.cold.insert(self.storage.next_cold, batch);
        self.storage.next_cold
    }

    /// Reads come back from a lane.
    pub(crate) fn cold_read(
        &mut self,
        number: u64,
        now_ms: u64,
        answered: Result<Box<Answered>, EngineError>,
    ) -> Result<(), Stop> {
        self.scripts.reads.end(number);
        let answered = answered.map_err(|error| stop_for_engine(&error))?;
        let Answered { reads, frozen, fetched } = *answered;
        self.machine.keyspace_mut().admit(fetched);
        // Clients that timed out have their answer already.
        let Some(batch) = self.storage.cold.remove(&number) else {
            self.free(Box::new(reads));
            return Ok(());
        };
        let mut long = Vec::new();
        let mut start = 0;
        for (waiter, read) in batch.waiters.into_iter().zip(reads) {
            let part = batch.parts.get(start..read.end).unwrap_or_default();
            match read.outcome {
                Some(outcome) if let Some(timestamp_ms) = waiter.must_wait() => {
                    self.free(Box::new(outcome));
                    self.park_read(timestamp_ms, now_ms, part, waiter);
                }
                Some(Outcome::Reply(reply)) => {
                    waiter.keep_part(now_ms, part);
                    let waiter = waiter.with_weight(read.weight);
                    let answer = match waiter.refusal(&reply) {
                        Some(refusal) => {
                            self.free(Box::new(reply));
                            Err(refusal)
                        }
                        None => Ok(reply),
                    };
                    self.answer_read(waiter, answer);
                }
                Some(Outcome::NeedsTimestamp(timestamp_ms)) => {
                    self.wait_for_timestamp(timestamp_ms, now_ms, part, waiter);
                }
                None => long.push((waiter, part.to_vec())),
            }
            start = read.end;
        }
        if let Some(frozen) = frozen {
            self.postpone_reads(now_ms, long, frozen);
        }
        Ok(())
    }

    /// Finds out on a lane whether housekeeping is due.
    pub(crate) fn ask_whether_due(&mut self, now_ms: u64) {
        let recently = |at| self.now().since(at) < ASKING_EVERY;
        if self.storage.asking_due || self.storage.not_due_at.is_some_and(recently) {
            return;
        }
        self.storage.asking_due = true;
        let rehearsal = self.machine.keyspace().rehearsal();
        self.read_elsewhere(move || {
            let (due, fetched) = rehearsal.due(now_ms);
            Job::HousekeepingDue(due, fetched)
        });
    }

    /// The answer to [`Replica::ask_whether_due`].
    pub(crate) fn told_whether_due(
        &mut self,
        due: Result<bool, EngineError>,
        fetched: FetchedRecords,
    ) -> Result<(), Stop> {
        self.storage.asking_due = false;
        self.machine.keyspace_mut().admit(fetched);
        let due = due.map_err(|error| stop_for_engine(&error))?;
        self.storage.not_due_at = (!due).then(|| self.now());
        self.housekeep |= due && self.is_leading();
        Ok(())
    }
}

/// Answers the reads in `bytes`, within the budget of a shared lane.
fn answer_frozen(frozen: Frozen, bytes: &[u8], now_ms: u64) -> Result<Answered, EngineError> {
    let reads = read_frozen(&frozen, bytes, now_ms, &Budget::of_a_lane())?;
    Ok(if reads.iter().all(|read| read.outcome.is_some()) {
        Answered::ended(reads, frozen.end())
    } else {
        Answered { reads, frozen: Some(frozen), fetched: FetchedRecords::default() }
    })
}

/// Answers the reads in `bytes`, as far as `budget` allows.
pub(crate) fn read_frozen(
    frozen: &Frozen,
    bytes: &[u8],
    now_ms: u64,
    budget: &Budget,
) -> Result<Vec<Done>, EngineError> {
    let mut parts = Parts::bare(bytes, Vec::new());
    let (mut reads, mut weight, few) = (Vec::<Done>::new(), 0, Budget::of_a_turn());
    // This node has encoded these bytes itself.
    while let Ok(Some(part)) = parts.next() {
        // Short reads need not wait for those that move to another lane.
        let budget = if weight > RETURNED_BYTES_MAX { &few } else { budget };
        let read = |command: &crate::entry::Command| {
            frozen.read(budget, now_ms, command.db, command.spec, parts.args(command))
        };
        let outcome = match outcome_of(&part, budget, read) {
            Err(EngineError::Cold) => None,
            outcome => Some(outcome?),
        };
        let read = Done::new(outcome, parts.position());
        weight += read.weight;
        reads.push(read);
    }
    Ok(reads)
}
