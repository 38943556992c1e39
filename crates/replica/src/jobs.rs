//! Defines the results that jobs on worker threads return to a replica.

use std::sync::Arc;

use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::snapshot::{Arrival, SnapshotError};
use quorate_consensus::{Fetch, Index, NodeId, SnapshotMark};
use quorate_engine::EngineError;
use quorate_env::Lane;
use quorate_keyspace::{FetchedRecords, Planned, Usage, Victims};

use crate::apply::error::ApplyError;
use crate::apply::long_entries::Returned;
use crate::propose::trial::Made;
use crate::read::deferred::Answered;
use crate::read::overtaking::WriteSet;
use crate::scrub::Walk;
use crate::snapshots::file::Restored;
use crate::snapshots::receiving::landing::NotTaken;
use crate::snapshots::source::{ReadPiece, Unreadable};

/// Why an entry's keys are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum For {
    /// So that they are in memory when its turn comes.
    Later,
    /// It is the entry's turn, so the records must be held.
    Now,
}

/// The result of a job.
pub(crate) enum Job {
    Made(SnapshotMark, Result<u64, SnapshotError>),
    Piece {
        transfer: u64,
        piece: Result<Option<ReadPiece>, Unreadable>,
    },
    /// This node's own snapshot file of this index was read again, to check it for damage.
    Checked(Index, Result<(), SnapshotError>),
    /// A piece is on the disk, or was dropped: its payload had this many bytes.
    PieceTaken(usize),
    /// How many bytes of a snapshot have arrived, for its sender.
    TransferAt {
        to: NodeId,
        transfer: u64,
        offset: u64,
    },
    /// The transfer of a snapshot has ended.
    Received {
        from: NodeId,
        transfer: u64,
        restored: Result<(Arrival, Box<Restored>), NotTaken>,
    },
    /// Old entries for a follower.
    Fetched(Fetch, Result<Vec<LogEntry>, LogError>),
    EngineWorked,
    /// The read set of the entry at this index.
    KeysRead(Index, FetchedRecords, For),
    /// The deferred reads with this number.
    Read(u64, Result<Answered, EngineError>),
    HousekeepingDue(Result<bool, EngineError>, FetchedRecords),
    /// The keys of a trial that has yet to run.
    FetchedForTrial {
        number: u64,
        fetched: FetchedRecords,
    },
    /// A trial on the lane has ended.
    Tried {
        number: u64,
        made: Box<Result<Made, ApplyError>>,
        fetched: FetchedRecords,
    },
    /// How cold the evictable keys are.
    ColdnessSampled(Result<crate::memory_share::Profile, EngineError>),
    /// The keys to evict.
    Victims(Result<Victims, EngineError>),
    /// The grown usage table, and the old one that it was built from.
    UsageGrown(Box<Usage>, Arc<Usage>),
    /// A long entry is applied.
    AppliedOnLane(Box<Returned>),
    /// The keys of entries that wait to be applied.
    WriteSet(Result<Box<WriteSet>, EngineError>),
    /// The records of the sources of a command that may have to be staged.
    SourcesRead(u64, FetchedRecords),
    /// The plan for the staged object with this id.
    Planned(u64, Result<Planned, EngineError>),
    /// A part of the content was read again; whether more is left.
    ContentScrubbed(Box<Walk>, Result<bool, EngineError>),
    /// A part of the log was read again.
    LogScrubbed(Result<Vec<LogEntry>, LogError>),
}

/// The result of a job, on its way through the node to [`crate::Replica::take_report`].
pub struct Report(pub(crate) Job);

impl std::fmt::Debug for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Report")
    }
}

/// Runs jobs, and sends their results to the node's mailbox.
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
