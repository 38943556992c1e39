//! Defines the results that jobs on worker threads return to a replica.

use std::sync::Arc;

use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::snapshot::{CompletedTransfer, SnapshotError};
use quorate_consensus::{EntryFetchRequest, Index, NodeId, SnapshotMetadata};
use quorate_engine::EngineError;
use quorate_env::Lane;
use quorate_keyspace::{FetchedRecords, Planned, Usage, Victims};

use crate::apply::error::ApplyError;
use crate::apply::long_entries::LongEntryResult;
use crate::propose::trial::BuiltEntry;
use crate::read::deferred::ReadJobResult;
use crate::read::overtaking::UnappliedWriteKeys;
use crate::scrub::KeyspaceHashScan;
use crate::snapshots::file::RestoredState;
use crate::snapshots::receiving::landing::ReceiveError;
use crate::snapshots::source::{PieceReadError, SnapshotPiece};

/// The reason why a worker thread fetches an entry's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyPrefetchReason {
    /// The entry will be applied later, and its keys are only prefetched.
    Later,
    /// The entry is next to be applied, so the fetched records must be kept in memory.
    Now,
}

/// The result of a background job, which a worker thread sends to the replica.
pub(crate) enum BackgroundJobResult {
    Made(SnapshotMetadata, Result<u64, SnapshotError>),
    Piece {
        transfer: u64,
        piece: Result<Option<SnapshotPiece>, PieceReadError>,
    },
    /// This node's snapshot file at this log index was read again, to check it for damage.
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
        restored: Result<(CompletedTransfer, Box<RestoredState>), ReceiveError>,
    },
    /// Old log entries that were read for a lagging follower.
    Fetched(EntryFetchRequest, Result<Vec<LogEntry>, LogError>),
    EngineWorked,
    /// The records that the entry at this index will read, fetched from the disk.
    KeysRead(Index, FetchedRecords, KeyPrefetchReason),
    /// The replies of the read job with this number, which ran on a worker thread.
    Read(u64, Result<ReadJobResult, EngineError>),
    HousekeepingDue(Result<bool, EngineError>, FetchedRecords),
    /// The records that a script or similar request needs before the leader can execute it.
    FetchedForTrial {
        number: u64,
        fetched: FetchedRecords,
    },
    /// The leader's speculative execution of an entry's requests has finished on a worker thread.
    Tried {
        number: u64,
        made: Box<Result<BuiltEntry, ApplyError>>,
        fetched: FetchedRecords,
    },
    /// A sampled estimate of the evictable bytes, grouped by how rarely or long ago they were used.
    ColdnessSampled(Result<crate::memory_share::EvictableBytesHistogram, EngineError>),
    /// The keys to evict.
    Victims(Result<Victims, EngineError>),
    /// The enlarged table of key accesses for eviction, and the old table that it was built from.
    UsageGrown(Box<Usage>, Arc<Usage>),
    /// A worker thread has applied an entry that was too slow for the event loop.
    AppliedOnLane(Box<LongEntryResult>),
    /// The keys that the committed but unapplied entries write.
    WriteSet(Result<Box<UnappliedWriteKeys>, EngineError>),
    /// The fetched source keys of the command with this number. Their size decides whether the
    /// command is split into many short writes.
    SourcesRead(u64, FetchedRecords),
    /// The plan for building the large value with this ID in many short writes.
    Planned(u64, Result<Planned, EngineError>),
    /// The daily data check (scrub) has hashed another chunk of the state. The flag is true if more
    /// remains.
    ContentScrubbed(Box<KeyspaceHashScan>, Result<bool, EngineError>),
    /// The daily data check (scrub) has reread these log entries.
    LogScrubbed(Result<Vec<LogEntry>, LogError>),
}

/// The result of a job, which the node passes to [`crate::Replica::take_report`].
pub struct OpaqueJobResult(pub(crate) BackgroundJobResult);

impl std::fmt::Debug for OpaqueJobResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Report")
    }
}

/// Runs jobs, and sends their results to the node's mailbox.
#[derive(Clone)]
pub struct JobRunner(Arc<dyn Fn(OpaqueJobResult) + Send + Sync>);

impl std::fmt::Debug for JobRunner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Jobs")
    }
}

impl JobRunner {
    /// Creates a job runner. Worker threads call `tell` with each result.
    pub fn new(tell: Arc<dyn Fn(OpaqueJobResult) + Send + Sync>) -> Self {
        Self(tell)
    }

    /// Runs `job` on the worker thread `lane`, and sends its result to the node.
    pub(crate) fn run(
        &self,
        lane: &dyn Lane,
        job: impl FnOnce() -> BackgroundJobResult + Send + 'static,
    ) {
        let jobs = self.clone();
        lane.submit(Box::new(move || jobs.tell(job())));
    }

    /// Sends the result of a job to the node. Called on a worker thread.
    pub(crate) fn tell(&self, job: BackgroundJobResult) {
        (self.0)(OpaqueJobResult(job));
    }
}
