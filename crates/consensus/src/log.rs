//! Implements the write-ahead log, which persists the entries, votes and purge points (compaction
//! indexes) of any number of Raft groups.
//!
//! It does not know what an entry means, and does not decide what is committed. It never blocks or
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
pub use reader::LogReader;
pub use state::Doubt;
pub use torn_write::CutReason;

use crate::id::{GroupId, Index, Term};
use index::{GroupIndex, Sink};
use queue::WriteQueue;

/// The number of a batch; later ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The result of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The batch.
    pub ticket: Ticket,
    /// `Ok`: it is durable. Otherwise it may or may not be durable, and the log is closed.
    pub result: Result<(), WriteFailure>,
    /// How long the fsync took.
    pub fsync: Duration,
}

/// What [`Log::open`] found about one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupState {
    /// Term, vote, commit.
    pub hard_state: HardState,
    /// The purge point.
    pub purged: (Index, Term),
    /// The first entry, or where the next one goes.
    pub first: Index,
    /// The last entry, or the purge point.
    pub last: Index,
    /// The end of the log was cut where entries may have been acknowledged, now or at an earlier
    /// start.
    pub doubt: Option<Doubt>,
}

/// Where the end of the log was cut, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The segment.
    pub file: PathBuf,
    /// The first byte that was left out.
    pub offset: u64,
    /// The reason.
    pub reason: CutReason,
}

/// What [`Log::open`] found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Each group that has ever written to this log.
    pub groups: BTreeMap<GroupId, GroupState>,
    /// Where the log was cut; mostly nowhere.
    pub cuts: Vec<Cut>,
}

/// Figures about the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// How many files there are, including the spare.
    pub segments: u64,
    /// Their size.
    pub bytes: u64,
    /// Fsyncs of the log since it was opened.
    pub fsyncs: u64,
    /// How long the latest one took.
    pub fsync_last: Duration,
    /// 99 of 100 among the latest 256 took at most this long.
    pub fsync_p99: Duration,
    /// Batches that are not durable yet.
    pub in_flight: u64,
    /// The disk has no space for another segment.
    pub disk_full: bool,
}

/// The durable entries and votes of a node.
#[derive(Debug)]
pub struct Log {
    groups: BTreeMap<GroupId, GroupIndex>,
    queue: WriteQueue,
}

impl Log {
    /// Opens the log in `dir`, or creates it. Blocks.
    ///
    /// # Errors
    /// Damage, a log of another version, a log that another process has open, or a failing device.
    pub fn open(env: &Env, dir: &Path, config: LogConfig) -> Result<(Self, Recovered), LogError> {
        config.checked()?;
        let lock = recovery::lock(env, dir)?;
        let opened = recovery::open(env, dir, &config)?;
        let states = opened.replay.groups.iter().map(|(id, group)| {
            let state = &group.state;
            let found = GroupState {
                hard_state: state.hard,
                purged: state.purged,
                first: group.first(),
                last: state.last,
                doubt: state.doubt,
            };
            (*id, found)
        });
        let recovered = Recovered { groups: states.collect(), cuts: opened.cuts };
        let groups = opened.replay.groups;
        let queue = WriteQueue::new(
            env,
            dir,
            config,
            queue::Start {
                segments: opened.replay.segments,
                files: opened.files,
                active: opened.active,
                tail: opened.tail,
                lock,
            },
        );
        Ok((Self { groups, queue }, recovered))
    }

    /// Takes a batch. Its effect is visible at once, and durable when [`Log::poll_done`] says so.
    /// Never blocks. A batch with `sync: false` waits for the next one with `sync: true`.
    ///
    /// Ask [`Log::has_space`] before you propose something: a batch without space is accepted all
    /// the same, and waits until there is some.
    ///
    /// # Errors
    /// Nothing has changed; see [`SubmitError`].
    pub fn submit(&mut self, batch: LogBatch) -> Result<Ticket, SubmitError> {
        let bytes = batch.bytes();
        self.queue.check(bytes, self.groups.len() + 1)?;
        let known = self.groups.get(&batch.group).map(|group| group.state).unwrap_or_default();
        batch.check(&known)?;
        let ticket = self.queue.next_ticket();
        let group = self.groups.entry(batch.group).or_default();
        let sink = &mut Sink { segments: &mut self.queue.segments, batch: ticket.0 };
        group.submitted(&batch, sink);
        self.queue.push(ticket, batch, bytes);
        while self.queue.step(&mut self.groups) {}
        Ok(ticket)
    }

    /// As [`Log::submit`], but a short write to a fast disk may block the calling thread.
    ///
    /// # Errors
    /// As [`Log::submit`].
    pub fn submit_here(&mut self, batch: LogBatch) -> Result<Ticket, SubmitError> {
        self.queue.may_block = true;
        let submitted = self.submit(batch);
        self.queue.may_block = false;
        submitted
    }

    /// Writes the batches that wait for one with `sync: true`, without waiting for it.
    pub fn flush(&mut self) {
        self.queue.flush();
        while self.queue.step(&mut self.groups) {}
    }

    /// The next batch with a known result, in the order of submission. This also drives the writer:
    /// call it after every [`Log::submit`] and whenever woken. `Pending` also when no batch is
    /// left.
    pub fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Done> {
        self.queue.wake_with(cx.waker());
        while self.queue.step(&mut self.groups) {}
        self.queue.take_done().map_or(Poll::Pending, Poll::Ready)
    }

    /// How long a write to the disk takes at the moment. A write that hangs counts from its
    /// beginning.
    pub fn delay(&self) -> Duration {
        self.queue.delay()
    }

    /// Returns the number of completed writes, and the duration of the latest write.
    pub fn last_write(&self) -> (u64, Duration) {
        self.queue.last_write()
    }

    /// How many batches have no result yet.
    pub fn in_flight(&self) -> usize {
        self.queue.in_flight()
    }

    /// True when an entry with `bytes` of data may be proposed. Then there is allocated space for
    /// it, for everything that is submitted, for everything that this function has granted since
    /// the last submission, and for the reserve. On a full disk it returns false, and asks for
    /// space again from time to time.
    pub fn has_space(&mut self, bytes: u64) -> bool {
        while self.queue.step(&mut self.groups) {}
        self.queue.grant(bytes, self.groups.len() + 1)
    }

    /// Asks the log to take at most `bytes` of the disk. Data that will still be written into its
    /// segments count twice, because they are also stored elsewhere. The log has at least two
    /// segments in any case, and it shrinks only when it is cut: see [`Log::is_limited`]. The
    /// smaller the limit, the smaller the segments.
    pub fn keep_within(&mut self, bytes: u64) {
        self.queue.keep_within(bytes);
    }

    /// True when the log has reached its limit and gets no new segment until it is cut.
    pub fn is_limited(&self) -> bool {
        self.queue.is_limited(self.groups.len() + 1)
    }

    /// The size of a segment, unless a batch needs a larger one.
    pub fn usual_bytes(&self) -> u64 {
        self.queue.usual_bytes()
    }

    /// Its member's part of the limits of the process.
    pub fn share(&self) -> crate::Share {
        self.queue.share()
    }

    /// Changes that part, for the segments to come.
    pub fn keep_to(&mut self, share: crate::Share) {
        self.queue.keep_to(share);
    }

    /// The size of a segment when the log must stay as small as possible.
    pub fn least_bytes(&self) -> u64 {
        self.queue.least_bytes()
    }

    /// True while a write waits because the disk is full. All later ones wait behind it.
    pub fn is_stuck(&self) -> bool {
        self.queue.is_stuck()
    }

    /// True while the next segment can't be made because this process or this machine has too many
    /// files open.
    pub fn is_short_of_files(&self) -> bool {
        self.queue.is_short_of_files()
    }

    /// [`LogStats::disk_full`], for callers that ask often.
    pub fn is_disk_full(&self) -> bool {
        self.queue.is_disk_full()
    }

    /// As [`Log::has_space`], but grants nothing and does not ask for space.
    pub fn fits(&self, bytes: u64) -> bool {
        self.queue.fits(bytes, self.groups.len() + 1)
    }

    /// As [`Log::fits`], but counts space that was granted and not used yet as free.
    pub fn has_left(&self, bytes: u64) -> bool {
        self.queue.fits_after(0, bytes, self.groups.len() + 1)
    }

    /// As [`Log::fits`]. If the entry does not fit, the next segment is made large enough for it,
    /// and for what has just been granted.
    pub fn make_space(&mut self, bytes: u64) -> bool {
        self.queue.make_space(bytes, self.groups.len() + 1)
    }

    /// The largest batch (entries with 64 bytes of header each, padded to eight) that fits.
    pub fn batch_bytes_max(&self) -> u64 {
        self.queue.batch_bytes_max(self.groups.len() + 1)
    }

    /// Why the log is closed, if it is.
    pub fn failure(&self) -> Option<&WriteFailure> {
        self.queue.failure.as_ref()
    }

    /// Durable entries from `low` on and below `high`: at least one, and at most `bytes_max` of
    /// data. Ends early where the durable ones end. Blocks: see [`Log::reader`].
    ///
    /// # Errors
    /// See [`Log::reader`] and [`LogReader::read`].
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
    /// # Errors
    /// [`LogError::Purged`], or [`LogError::NotDurable`] when `low` is not on the disk yet and the
    /// caller must have it in memory.
    pub fn reader(
        &self,
        group: GroupId,
        low: Index,
        high: Index,
        bytes_max: u64,
    ) -> Result<LogReader, LogError> {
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
        Ok(LogReader { disk, dir: self.queue.dir.clone(), group, wanted })
    }

    /// The first entry, or where the next one goes.
    pub fn first_index(&self, group: GroupId) -> Index {
        self.groups.get(&group).map_or(Index(1), GroupIndex::first)
    }

    /// The last entry, or the purge point.
    pub fn last_index(&self, group: GroupId) -> Index {
        self.groups.get(&group).map(|group| group.state.last).unwrap_or_default()
    }

    /// The term at `index`, which is an entry or the purge point.
    pub fn term(&self, group: GroupId, index: Index) -> Option<Term> {
        match self.groups.get(&group) {
            Some(group) => group.term(index),
            None => (index == Index(0)).then_some(Term(0)),
        }
    }

    /// The purge point: the last entry that was removed, with its term.
    pub fn purged(&self, group: GroupId) -> (Index, Term) {
        self.groups.get(&group).map(|group| group.state.purged).unwrap_or_default()
    }

    /// Term, vote and commit as last submitted.
    pub fn hard_state(&self, group: GroupId) -> HardState {
        self.groups.get(&group).map(|group| group.state.hard).unwrap_or_default()
    }

    /// The doubt about the log's end, if there still is one.
    pub fn doubt(&self, group: GroupId) -> Option<Doubt> {
        self.groups.get(&group).and_then(|group| group.state.doubt)
    }

    /// Bytes of the entries behind `index`, headers included.
    pub fn bytes_since(&self, group: GroupId, index: Index) -> u64 {
        self.groups.get(&group).map_or(0, |group| group.bytes_since(index))
    }

    /// Figures about the log.
    pub fn stats(&self) -> LogStats {
        self.queue.stats()
    }
}
