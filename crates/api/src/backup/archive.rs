//! Defines the status of the log archive, which enables point-in-time recovery, and the messages
//! between a node and the thread that stores archive files (`docs/design/backups.md`).

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::Error;
use crate::shards::ShardId;

/// A recovery point: the state after applying a log entry. Points sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryPoint {
    /// The entry's index.
    pub index: u64,
    /// The entry's timestamp, in Unix milliseconds.
    pub at_ms: u64,
}

/// The consecutive entries in one file of the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryRange {
    /// The ID of the cluster that wrote the entries.
    pub cluster: String,
    /// The index of the first entry in the file.
    pub first: u64,
    /// The index and timestamp of the last entry in the file.
    pub end: RecoveryPoint,
}

/// A range of log entries that is missing from the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// The index of the first missing entry, or 0 if the gap precedes the start of the archive.
    pub first: u64,
    /// The index of the last missing entry.
    pub last: u64,
}

/// The end of the log archive and its most recent gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveExtent {
    /// The last archived entry. Its index is 0 if the archive is empty.
    pub end: RecoveryPoint,
    /// The most recent known gap. Only a backup taken after this gap can be rolled forward to the
    /// end of the archive.
    pub missing: Gap,
}

/// A request to the archive thread. Each request accesses the backup location and may therefore
/// hang. Errors are human-readable messages.
#[derive(Debug)]
pub enum UploadRequest {
    /// Finds the end of the archive, and any gap after the entry `since`.
    Find {
        /// The id of the cluster.
        cluster: String,
        /// A log index near the end of the archive, so that earlier files need not be listed.
        since: u64,
        /// The channel on which the archive thread sends the result.
        done: oneshot::Sender<Result<ArchiveExtent, String>>,
    },
    /// Stores an archive file. The file gets its final name only after it has been read back and
    /// verified.
    Store {
        /// The range of log entries in the file.
        run: EntryRange,
        /// A random number that makes the temporary file name unique, because two members may store
        /// the same entries.
        token: u64,
        /// The file's content in chunks. The stream may end before the file is complete.
        pieces: mpsc::Receiver<Result<Bytes, Error>>,
        /// The channel on which the archive thread sends the result.
        done: oneshot::Sender<Result<(), String>>,
    },
    /// Replaces the file that records the point up to which each Raft group's archive is complete.
    StoreEnds {
        /// The cluster ID of the root group.
        cluster: String,
        /// The name of this node, used in the temporary file name.
        by: String,
        /// For the root group and each shard: the index of a log entry that the archive must
        /// contain, and a time up to which the group has had no client write after that entry.
        ends: Vec<RecoveryPoint>,
        /// The channel on which the archive thread sends the result.
        done: oneshot::Sender<Result<(), String>>,
    },
}

/// The state of the log archive as seen by a member. In a sharded cluster, a node reports the worst
/// state of any Raft group, with the log indexes of the root group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The last archived entry, or `None` until a member has inspected the backup location.
    pub end: Option<RecoveryPoint>,
    /// The log index up to which no client write is waiting to be archived.
    pub settled: u64,
    /// The member that stored the latest archive file, or empty if unknown.
    pub by: String,
    /// The start and end of the latest point-in-time recovery window.
    pub restorable: Option<(RecoveryPoint, RecoveryPoint)>,
    /// How long the oldest pending entry has been waiting to be archived, in milliseconds.
    pub lag_ms: u64,
    /// True if `lag_ms` is much longer than the archive interval.
    pub is_overdue: bool,
    /// Entries that are in neither the archive nor the last backup. Such a gap makes a new backup
    /// due.
    pub gap: Option<Gap>,
    /// The shard whose archive has the gap, or `None` if the gap is in this member's own log.
    pub shard_of_gap: Option<ShardId>,
    /// The error of a failed archiving attempt, if one has failed since the archive last grew.
    pub failure: Option<String>,
    /// Archiving counters since this member started.
    pub counts: ArchiveCounts,
}

/// Archiving counters since this member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveCounts {
    /// The number of archive files that this member has stored.
    pub files: u64,
    /// The total size of the archive files that this member has stored.
    pub bytes: u64,
    /// The number of failed archiving attempts on this member.
    pub failures: u64,
    /// The number of archive gaps that this member has observed.
    pub gaps: u64,
}
