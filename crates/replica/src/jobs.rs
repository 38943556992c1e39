//! What the lanes of a replica have finished, and how it is taken up.

use std::sync::Arc;

use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::snapshot::{Arrival, SnapshotError};
use quorate_consensus::{Fetch, Index, NodeId, SnapshotMark};
use quorate_engine::EngineError;
use quorate_env::Lane;
use quorate_keyspace::{Plan, Thawed};

use crate::apply::long_entries::Returned;
use crate::apply::storage::Answered;
use crate::effects::Effect;
use crate::read::overtaking::WriteSet;
use crate::replica::{Replica, Stop};
use crate::scrub::Walk;
use crate::snapshots::{Measured, NotTaken, ReadPiece, Restored, Unreadable};
use crate::write::trial::{End, Made};

/// What an entry's keys are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum For {
    /// So that they are in memory when its turn comes.
    Later,
    /// It is the entry's turn: nothing may be let go of any more.
    Now,
}

/// What a lane has finished.
pub(crate) enum Job {
    Made(SnapshotMark, Result<u64, SnapshotError>),
    Piece {
        transfer: u64,
        piece: Result<Option<ReadPiece>, Unreadable>,
    },
    /// Our own file of this index was read again.
    Checked(Index, Result<(), SnapshotError>),
    /// A piece is on the disk, or was dropped: its payload had so many bytes.
    PieceTaken(usize),
    Restored(Arrival, Result<Box<Restored>, NotTaken>),
    ReceiveFailed {
        from: NodeId,
        transfer: u64,
        error: NotTaken,
    },
    Fetched(Fetch, Vec<LogEntry>),
    EngineWorked,
    /// What the entry at this index looks at.
    KeysRead(Index, Thawed, For),
    ColdRead {
        number: u64,
        now_ms: u64,
        answered: Result<Box<Answered>, EngineError>,
    },
    HousekeepingDue(Result<bool, EngineError>, Thawed),
    /// The room for log and snapshots.
    Measured(std::io::Result<Measured>),
    /// The log, read again, is not what was written.
    LogDamaged(String),
    /// The segment of the entry at this index is gone.
    SegmentGone(Fetch, Index),
    /// An entry was made of what was tried out on the lane.
    Tried {
        number: u64,
        made: Result<Result<Made, End>, EngineError>,
        thawed: Thawed,
    },
    /// A long entry is applied.
    AppliedAway(Box<Returned>),
    /// The keys of entries that wait to be applied.
    WriteSet(Result<Box<WriteSet>, EngineError>),
    /// The plan for the staged object with this id.
    Planned(u64, Result<Option<Box<Plan>>, EngineError>),
    /// A part of the content was read again; whether more is left.
    ContentScrubbed(Box<Walk>, Result<bool, EngineError>),
    /// A part of the log was read again.
    LogScrubbed(Result<Vec<LogEntry>, LogError>),
}

/// What a lane has finished, on its way through the node: see [`Replica::take_report`].
pub struct Report(Job);

impl std::fmt::Debug for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Report")
    }
}

/// Where lanes tell what they have finished: the node has one place for all of them.
#[derive(Clone)]
pub struct Jobs(Arc<dyn Fn(Report) + Send + Sync>);

impl std::fmt::Debug for Jobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Jobs")
    }
}

impl Jobs {
    /// `tell` is called on a lane's thread.
    pub fn new(tell: Arc<dyn Fn(Report) + Send + Sync>) -> Self {
        Self(tell)
    }

    /// Does `job` on `lane`.
    pub(crate) fn run(&self, lane: &dyn Lane, job: impl FnOnce() -> Job + Send + 'static) {
        let jobs = self.clone();
        lane.submit(Box::new(move || jobs.tell(job())));
    }

    /// Called on a lane: it has finished `job`.
    pub(crate) fn tell(&self, job: Job) {
        (self.0)(Report(job));
    }
}

impl Replica {
    /// Takes up what a lane has finished.
    pub fn take_report(&mut self, Report(job): Report) -> Result<(), Stop> {
        match job {
            Job::Made(mark, result) => self.snapshot_made(&mark, result)?,
            Job::Piece { transfer, piece } => self.piece_read(transfer, piece),
            Job::Restored(arrival, restored) => self.restored(&arrival, restored),
            Job::ReceiveFailed { from, transfer, error } => {
                self.not_taken(from, transfer, &error);
            }
            Job::Checked(index, checked) => self.snapshot_checked(index, checked),
            Job::EngineWorked => self.engine_worked()?,
            Job::KeysRead(index, thawed, purpose) => self.keys_read(index, thawed, purpose),
            Job::ColdRead { number, now_ms, answered } => {
                self.cold_read(number, now_ms, answered)?;
                self.long_read_ended(number);
            }
            Job::Measured(measured) => self.volume_measured(measured),
            Job::HousekeepingDue(due, thawed) => self.told_whether_due(due, thawed)?,
            Job::Tried { number, made, thawed } => self.tried(number, made, thawed)?,
            Job::AppliedAway(returned) => self.applied_away(*returned)?,
            Job::WriteSet(set) => self.write_set_known(set)?,
            Job::Planned(object, plan) => self.planned(object, plan)?,
            Job::ContentScrubbed(walk, more) => self.content_scrubbed(walk, more),
            Job::LogScrubbed(read) => self.log_scrubbed(read),
            Job::PieceTaken(bytes) => self.effects.push(Effect::PieceTaken(bytes)),
            // Order matters: the next start finds the damage, too, and then fetches from the
            // others. To go on leading would keep back for ever who needs these entries.
            Job::LogDamaged(what) => return Err(Stop(what)),
            Job::SegmentGone(fetch, index) => self.segment_gone(fetch, index)?,
            Job::Fetched(fetch, entries) => {
                if let Some(group) = &mut self.group {
                    group.fetched(fetch, &entries);
                }
            }
        }
        Ok(())
    }

    /// A segment was not there when its entries were to be read: it was cut off meanwhile, or it
    /// has vanished, which is damage. To go on leading without it would keep back for ever who
    /// needs these entries.
    fn segment_gone(&mut self, fetch: Fetch, index: Index) -> Result<(), Stop> {
        if self.log.borrow().first_index(self.id) <= index {
            return Err(Stop(format!(
                "the segment of the log that holds entry {index} has vanished; the next start fetches the state from \
                 the other members"
            )));
        }
        if let Some(group) = &mut self.group {
            group.fetched(fetch, &[]);
        }
        Ok(())
    }

    /// Old entries for followers are read on the lane.
    pub fn start_fetches(&mut self) -> bool {
        let Some(group) = &mut self.group else { return false };
        let fetches = group.take_fetches();
        let any = !fetches.is_empty();
        for fetch in fetches {
            let reader = self.log.borrow().reader(self.id, fetch.low, fetch.high, fetch.bytes_max);
            match reader {
                Ok(reader) => {
                    let read = move || match reader.read() {
                        Ok(entries) => Job::Fetched(fetch, entries),
                        Err(LogError::Purged { index, .. }) => Job::SegmentGone(fetch, index),
                        Err(error) if error.is_damage() => Job::LogDamaged(error.to_string()),
                        Err(error) => {
                            tracing::error!(%error, "old entries can't be read");
                            Job::Fetched(fetch, Vec::new())
                        }
                    };
                    self.jobs.run(&*self.snapshots.reading_lane, read);
                }
                Err(error) => tracing::warn!(%error, "old entries can't be read"),
            }
        }
        any
    }
}
