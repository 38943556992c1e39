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
use crate::scrub::HashPass;
use crate::snapshots::file::Restored;
use crate::snapshots::receiving::landing::NotTaken;
use crate::snapshots::source::{ReadPiece, Unreadable};

/// The reason why a worker thread fetches an entry's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum For {
    /// To prefetch the keys for an entry that will be applied later.
    Later,
    /// The entry is next to be applied, so the fetched records must be kept in memory.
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
    /// A received snapshot chunk with this many payload bytes was written or dropped.
    PieceTaken(usize),
    /// The number of snapshot bytes received so far, to be reported to the sender `to`.
    TransferAt {
        to: NodeId,
        transfer: u64,
        offset: u64,
    },
    /// An incoming snapshot transfer has ended.
    Received {
        from: NodeId,
        transfer: u64,
        restored: Result<(Arrival, Box<Restored>), NotTaken>,
    },
    /// Old log entries that were read for a lagging follower.
    Fetched(Fetch, Result<Vec<LogEntry>, LogError>),
    EngineWorked,
    /// The fetched records that the entry at this index reads.
    KeysRead(Index, FetchedRecords, For),
    /// The replies of the batch of deferred reads with this number.
    Read(u64, Result<Answered, EngineError>),
    HousekeepingDue(Result<bool, EngineError>, FetchedRecords),
    /// The fetched records for a trial execution that has not run yet.
    FetchedForTrial {
        number: u64,
        fetched: FetchedRecords,
    },
    /// A trial execution has finished on a worker thread.
    Tried {
        number: u64,
        made: Box<Result<Made, ApplyError>>,
        fetched: FetchedRecords,
    },
    /// A sample of how cold the evictable keys are.
    ColdnessSampled(Result<crate::memory_share::Profile, EngineError>),
    /// The keys to evict.
    Victims(Result<Victims, EngineError>),
    /// The enlarged key usage table, and the old table that it was built from.
    UsageGrown(Box<Usage>, Arc<Usage>),
    /// A worker thread has applied a long entry.
    AppliedOnLane(Box<Returned>),
    /// The keys that the committed but unapplied entries write.
    WriteSet(Result<Box<WriteSet>, EngineError>),
    /// The fetched source keys of a command that may have to be staged as many short writes.
    SourcesRead(u64, FetchedRecords),
    /// The plan for the staged object with this id.
    Planned(u64, Result<Planned, EngineError>),
    /// The scrub has hashed another chunk of the state. The flag is true if more remains.
    ContentScrubbed(Box<HashPass>, Result<bool, EngineError>),
    /// The scrub has reread these log entries.
    LogScrubbed(Result<Vec<LogEntry>, LogError>),
}

/// The result of a job, which the node passes to [`crate::Replica::take_report`].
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
    /// Creates a job runner. Worker threads call `tell` with each result.
    pub fn new(tell: Arc<dyn Fn(Report) + Send + Sync>) -> Self {
        Self(tell)
    }

    /// Runs `job` on the worker thread `lane`, and sends its result to the node.
    pub(crate) fn run(&self, lane: &dyn Lane, job: impl FnOnce() -> Job + Send + 'static) {
        let jobs = self.clone();
        lane.submit(Box::new(move || jobs.tell(job())));
    }

    /// Sends the result of a job to the node. Called on a worker thread.
    pub(crate) fn tell(&self, job: Job) {
        (self.0)(Report(job));
    }
}
