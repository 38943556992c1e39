//! Implements the write-ahead log, which persists the entries, votes and purge points (compaction
//! indexes) of any number of Raft groups.
//!
//! The log does not interpret entries, and does not decide what is committed. It never blocks or
//! fsyncs on the caller's thread (except in [`Log::open`], [`Log::entries`] and
//! [`Log::submit_here`]), and never returns bytes with a wrong checksum.
//!
//! # Order of writes
//!
//! Callers [`Log::submit`] batches. Batches queue up while a write is in progress, and the next
//! write stores them all with one vectored write and one fsync. So at any moment **at most one
//! write is not durable**. Each write ends with an end record. Each record contains the position up
//! to which the log was durable when the record was written (the *durable mark*). Each segment is
//! initially filled with zeros. Recovery relies on these four facts: see `torn_write` for how it
//! classifies the end of the log, and `recovery` for the records that it must rewrite before
//! trusting them.
//!
//! A write never spans two segments. A new segment starts with the state of every group, so an old
//! one is needed only for its entries, and is removed as soon as they are purged or replaced.
//!
//! # Full and failing disks
//!
//! The log writes only into preallocated space: the rest of the active segment, then a spare
//! segment. If a new spare can't be allocated, [`Log::has_space`] reports this *before* an entry is
//! proposed, and a reserve remains for votes. The allocation is retried periodically. A submitted
//! batch is never rejected for lack of space; it waits. A failed write or fsync closes the log
//! permanently. Only a restart can establish what is on disk, because recovery rewrites the
//! uncertain end of the log.

mod ballast;
mod batch;
mod config;
mod draft;
mod encoder;
mod error;
mod files;
mod index;
mod latency;
mod manifest;
mod queue;
mod reader;
mod record;
mod recovery;
mod replay;
mod segment;
mod state;
mod tail;
#[cfg(test)]
pub(crate) mod tests;
mod torn_write;
mod walk;
mod writer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_env::Env;

pub use batch::{HardState, LogBatch, LogEntry};
pub use config::{LogConfig, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
pub use error::{LogError, SubmitError, WriteFailure};
pub use reader::PreparedLogRead;
pub use state::PossibleEntryLoss;
pub use torn_write::TruncationReason;

use crate::id::{GroupId, Index, Term};
use index::{GroupEntryIndex, LiveEntryCounter};
use queue::WriteQueue;

/// Identifies a submitted batch. The IDs (also called tickets) increase in the order of submission.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogWriteId(pub u64);

/// Reports whether a submitted batch has become durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteCompletion {
    /// The ID that `Log::submit` returned for the batch.
    pub ticket: LogWriteId,
    /// `Ok` if the batch is durable. After an error the batch may or may not be durable, and the
    /// log is closed.
    pub result: Result<(), WriteFailure>,
    /// How long the fsync took.
    pub fsync: Duration,
}

/// The state of one Raft group, as [`Log::open`] recovered it from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveredGroupState {
    /// The group's current term, vote and commit index.
    pub hard_state: HardState,
    /// The index and term of the last entry that compaction has removed.
    pub purged: (Index, Term),
    /// The index of the first entry, or of the next entry to be appended if there are no entries.
    pub first: Index,
    /// The index of the last entry, or the compaction index if there are no entries.
    pub last: Index,
    /// The highest entry that may have been acknowledged and then truncated, by this or an earlier
    /// recovery.
    pub doubt: Option<PossibleEntryLoss>,
}

/// Describes where and why recovery has truncated the end of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailTruncation {
    /// The path of the truncated segment.
    pub file: PathBuf,
    /// The file offset of the first discarded byte.
    pub offset: u64,
    /// Why recovery has discarded the bytes.
    pub reason: TruncationReason,
}

/// The result of the recovery that [`Log::open`] performs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The state of each group that has ever written to this log.
    pub groups: BTreeMap<GroupId, RecoveredGroupState>,
    /// The truncations that recovery has made. Usually empty.
    pub cuts: Vec<TailTruncation>,
}

/// Statistics about the log's disk usage and fsyncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// The number of segment files, including the preallocated spare segment.
    pub segments: u64,
    /// The total size of the segment files.
    pub bytes: u64,
    /// The number of fsyncs since the log was opened.
    pub fsyncs: u64,
    /// The duration of the latest fsync.
    pub fsync_last: Duration,
    /// The 99th percentile of the durations of the latest 256 fsyncs.
    pub fsync_p99: Duration,
    /// The number of submitted batches that are not durable yet.
    pub in_flight: u64,
    /// True if the disk has no space for another segment, or for a write to a preallocated segment.
    pub disk_full: bool,
}

/// The write-ahead log, which stores a node's Raft entries and votes durably.
#[derive(Debug)]
pub struct Log {
    groups: BTreeMap<GroupId, GroupEntryIndex>,
    queue: WriteQueue,
}

impl Log {
    /// Opens the log in `dir`, or creates it. Blocks.
    ///
    /// # Errors
    /// The log is corrupt, has another format version or is open in another process, the settings
    /// are invalid, or the device has failed.
    pub fn open(
        env: &Env,
        dir: &Path,
        config: LogConfig,
    ) -> Result<(Self, RecoveryReport), LogError> {
        config.checked()?;
        let lock = recovery::lock(env, dir)?;
        let opened = recovery::open(env, dir, &config)?;
        let states = opened.replay.groups.iter().map(|(id, group)| {
            let state = &group.state;
            let found = RecoveredGroupState {
                hard_state: state.hard,
                purged: state.purged,
                first: group.first(),
                last: state.last,
                doubt: state.doubt,
            };
            (*id, found)
        });
        let recovered = RecoveryReport { groups: states.collect(), cuts: opened.cuts };
        let groups = opened.replay.groups;
        let queue = WriteQueue::new(
            env,
            dir,
            config,
            queue::WriteQueueInit {
                segments: opened.replay.segments,
                files: opened.files,
                active: opened.active,
                tail: opened.tail,
                lock,
            },
        );
        Ok((Self { groups, queue }, recovered))
    }

    /// Queues a batch without blocking. Its effect is visible immediately, and is durable once
    /// [`Log::poll_done`] reports its ID. A batch with `sync: false` is normally written together
    /// with the next batch that has `sync: true`.
    ///
    /// Call [`Log::has_space`] before proposing an entry. This function also accepts a batch for
    /// which there is no disk space, and that batch waits until space is available.
    ///
    /// # Errors
    /// The batch was rejected and the log is unchanged; see [`SubmitError`].
    pub fn submit(&mut self, batch: LogBatch) -> Result<LogWriteId, SubmitError> {
        let bytes = batch.bytes();
        self.queue.check(bytes, self.groups.len() + 1)?;
        let known = self.groups.get(&batch.group).map(|group| group.state).unwrap_or_default();
        batch.check(&known)?;
        let ticket = self.queue.next_ticket();
        let group = self.groups.entry(batch.group).or_default();
        let sink = &mut LiveEntryCounter { segments: &mut self.queue.segments, batch: ticket.0 };
        group.submitted(&batch, sink);
        self.queue.push(ticket, batch, bytes);
        while self.queue.step(&mut self.groups) {}
        Ok(ticket)
    }

    /// As [`Log::submit`], but a short write to a fast disk may block the calling thread.
    ///
    /// # Errors
    /// As [`Log::submit`].
    pub fn submit_here(&mut self, batch: LogBatch) -> Result<LogWriteId, SubmitError> {
        self.queue.may_block = true;
        let submitted = self.submit(batch);
        self.queue.may_block = false;
        submitted
    }

    /// Starts writing the queued batches even if none of them has `sync: true`, and returns the ID
    /// of the last submitted batch. Does not block.
    pub fn flush(&mut self) -> LogWriteId {
        let last = self.queue.flush();
        while self.queue.step(&mut self.groups) {}
        last
    }

    /// Returns whether the batch `id` and all earlier batches are durable.
    pub fn is_durable(&self, id: LogWriteId) -> bool {
        id <= self.queue.settled
    }

    /// Returns the result of the next completed batch, in the order of submission. This function
    /// also drives the writer, so call it after every [`Log::submit`] and after every wake-up. It
    /// returns `Pending` even if no batch is outstanding.
    pub fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<WriteCompletion> {
        self.queue.wake_with(cx.waker());
        while self.queue.step(&mut self.groups) {}
        self.queue.take_done().map_or(Poll::Pending, Poll::Ready)
    }

    /// Lets the write in progress complete without waking the task that polls the log, unless
    /// another write is waiting. The caller must arrange another wake-up, and then call
    /// [`Log::poll_done`], which restores the normal behaviour.
    pub fn suppress_wake_up(&mut self) {
        self.queue.suppress_wake_up();
    }

    /// Returns the current write latency: the median of recent writes, or the elapsed time of the
    /// write in progress if that is longer.
    pub fn delay(&self) -> Duration {
        self.queue.delay()
    }

    /// Returns the number of completed writes, and the duration of the latest write.
    pub fn last_write(&self) -> (u64, Duration) {
        self.queue.last_write()
    }

    /// Returns the number of batches that are queued or being written.
    pub fn in_flight(&self) -> usize {
        self.queue.in_flight()
    }

    /// Returns true, and reserves the space, if an entry with `bytes` of data may be proposed.
    ///
    /// The preallocated space must hold that entry, all submitted batches, all reservations since
    /// the last submission or poll, and the space that is kept free for votes. On a full disk this
    /// function returns false, and periodically retries the allocation of a segment.
    pub fn has_space(&mut self, bytes: u64) -> bool {
        while self.queue.step(&mut self.groups) {}
        self.queue.grant(bytes, self.groups.len() + 1)
    }

    /// Sets a soft limit of `bytes` on the log's disk usage. The unwritten space in its segments
    /// counts twice, because the data written there will also be stored outside the log. The log is
    /// always allowed two segments, and shrinks only through compaction: see [`Log::is_limited`]. A
    /// smaller limit results in smaller segments.
    pub fn keep_within(&mut self, bytes: u64) {
        self.queue.keep_within(bytes);
    }

    /// Returns true if the log has reached its size limit and needs compaction before it can grow.
    pub fn is_limited(&self) -> bool {
        self.queue.is_limited(self.groups.len() + 1)
    }

    /// Returns the size of a new segment, unless a batch needs a larger one.
    pub fn usual_bytes(&self) -> u64 {
        self.queue.usual_bytes()
    }

    /// Returns this Raft member's share of the process-wide resource limits.
    pub fn share(&self) -> crate::ResourceShare {
        self.queue.share()
    }

    /// Sets this member's share of the process-wide limits, which scales the size of new segments.
    pub fn keep_to(&mut self, share: crate::ResourceShare) {
        self.queue.keep_to(share);
    }

    /// Returns the size of a new segment under the tightest limit on the log's disk usage.
    pub fn least_bytes(&self) -> u64 {
        self.queue.least_bytes()
    }

    /// Returns true while a write awaits a retry because the disk is full. Later writes wait too.
    pub fn is_stuck(&self) -> bool {
        self.queue.is_stuck()
    }

    /// Returns true if the next segment can't be created because too many files are open.
    pub fn is_short_of_files(&self) -> bool {
        self.queue.is_short_of_files()
    }

    /// Returns [`LogStats::disk_full`] without computing the other statistics.
    pub fn is_disk_full(&self) -> bool {
        self.queue.is_disk_full()
    }

    /// As [`Log::has_space`], but neither reserves space nor requests a larger segment.
    pub fn fits(&self, bytes: u64) -> bool {
        self.queue.fits(bytes, self.groups.len() + 1)
    }

    /// As [`Log::fits`], but counts the space that `has_space` has reserved, and that is not used
    /// yet, as free.
    pub fn has_left(&self, bytes: u64) -> bool {
        self.queue.fits_after(0, bytes, self.groups.len() + 1)
    }

    /// As [`Log::fits`]. If the entry does not fit, this function requests a next segment that is
    /// large enough for the entry plus the space that `has_space` has reserved.
    pub fn make_space(&mut self, bytes: u64) -> bool {
        while self.queue.step(&mut self.groups) {}
        self.queue.make_space(bytes, self.groups.len() + 1)
    }

    /// Returns the maximum size of a batch. Each entry counts with a 64-byte header, and is padded
    /// to a multiple of eight bytes.
    pub fn batch_bytes_max(&self) -> u64 {
        self.queue.batch_bytes_max(self.groups.len() + 1)
    }

    /// Returns the I/O failure that has closed the log, if any.
    pub fn failure(&self) -> Option<&WriteFailure> {
        self.queue.failure.as_ref()
    }

    /// Reads the entries in `low..high`, up to `bytes_max` of data but at least one entry. Stops at
    /// the first entry that is not durable. Blocks; use [`Log::reader`] to read on another thread.
    ///
    /// # Errors
    /// See [`Log::reader`] and [`PreparedLogRead::read`].
    pub fn entries(
        &self,
        group: GroupId,
        low: Index,
        high: Index,
        bytes_max: u64,
    ) -> Result<Vec<LogEntry>, LogError> {
        self.reader(group, low, high, bytes_max)?.read()
    }

    /// Prepares the read that [`Log::entries`] does, so that it can be done on another thread.
    ///
    /// # Errors [`LogError::Purged`], or [`LogError::NotDurable`] if the entry at `low` is not on
    /// the disk yet. The caller must then use its own copy in memory.
    pub fn reader(
        &self,
        group: GroupId,
        low: Index,
        high: Index,
        bytes_max: u64,
    ) -> Result<PreparedLogRead, LogError> {
        let not_durable = || LogError::NotDurable { group, index: low };
        let index = self.groups.get(&group).ok_or_else(not_durable)?;
        if low <= index.state.purged.0 {
            return Err(LogError::Purged { group, index: low });
        }
        let mut wanted = index.wanted(low, high, bytes_max, |id| self.queue.segments.name(id));
        let durable = self.queue.durable();
        wanted.truncate(wanted.partition_point(|wanted| wanted.place.at < durable));
        if wanted.is_empty() && low < high {
            return Err(not_durable());
        }
        let disk = Arc::clone(&self.queue.disk);
        Ok(PreparedLogRead { disk, dir: self.queue.dir.clone(), group, wanted })
    }

    /// Returns the index of the group's first entry, or of its next entry if it has no entries.
    pub fn first_index(&self, group: GroupId) -> Index {
        self.groups.get(&group).map_or(Index(1), GroupEntryIndex::first)
    }

    /// Returns the index of the group's last entry, or its compaction index if it has no entries.
    pub fn last_index(&self, group: GroupId) -> Index {
        self.groups.get(&group).map(|group| group.state.last).unwrap_or_default()
    }

    /// Returns the term at `index`, which must be a stored entry or the compaction index.
    pub fn term(&self, group: GroupId, index: Index) -> Option<Term> {
        match self.groups.get(&group) {
            Some(group) => group.term(index),
            None => (index == Index(0)).then_some(Term(0)),
        }
    }

    /// Returns the purge point: the index and term of the last entry that compaction has removed.
    pub fn purged(&self, group: GroupId) -> (Index, Term) {
        self.groups.get(&group).map(|group| group.state.purged).unwrap_or_default()
    }

    /// Returns the group's last submitted term, vote and commit index, which may not be durable
    /// yet.
    pub fn hard_state(&self, group: GroupId) -> HardState {
        self.groups.get(&group).map(|group| group.state.hard).unwrap_or_default()
    }

    /// Returns the highest entry that recovery may have lost, or `None` once the group's log is
    /// known to be complete.
    pub fn doubt(&self, group: GroupId) -> Option<PossibleEntryLoss> {
        self.groups.get(&group).and_then(|group| group.state.doubt)
    }

    /// Returns the total size of the entries after `index`, including their record headers.
    pub fn bytes_since(&self, group: GroupId, index: Index) -> u64 {
        self.groups.get(&group).map_or(0, |group| group.bytes_since(index))
    }

    /// Returns statistics about the log's disk usage and fsyncs.
    pub fn stats(&self) -> LogStats {
        self.queue.stats()
    }
}
