//! Defines the results that jobs for reads and writes return to a replica.

use std::sync::Arc;

use quorate_consensus::Index;
use quorate_engine::EngineError;
use quorate_keyspace::{AccessTable, FetchedRecords, PlanResult, Victims};

use crate::commands::apply::long_entries::LongEntryResult;
use crate::commands::propose::trial::BuiltEntry;
use crate::commands::read::deferred::ReadJobResult;
use crate::commands::read::overtaking::UnappliedKeys;
use crate::state::error::ApplyError;

/// The reason why a worker thread fetches an entry's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrefetchReason {
    /// The entry will be applied later, and its keys are only prefetched.
    Later,
    /// The entry is next to be applied, so the fetched records must be kept in memory.
    Now,
}

pub(crate) enum CommandJobResult {
    /// The records that the entry at this index will read, fetched from the disk.
    KeysRead(Index, FetchedRecords, PrefetchReason),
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
    /// The keys to evict.
    Victims(Result<Victims, EngineError>),
    /// The enlarged table of key accesses for eviction, and the old table that it was built from.
    UsageGrown(Box<AccessTable>, Arc<AccessTable>),
    /// A worker thread has applied an entry that was too slow for the event loop.
    AppliedOnLane(Box<LongEntryResult>),
    /// The keys that the committed but unapplied entries write.
    WriteSet(Result<Box<UnappliedKeys>, EngineError>),
    /// The fetched source keys of the command with this number. Their size decides whether the
    /// command is split into many short writes.
    SourcesRead(u64, FetchedRecords),
    /// The plan for building the large value with this ID in many short writes.
    Planned(u64, Result<PlanResult, EngineError>),
}
