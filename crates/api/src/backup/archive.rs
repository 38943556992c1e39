//! What a node and the thread that stores its archive say to each other, and the archive's status
//! (`docs/decisions/0065`).

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::Error;
use crate::shards::ShardId;

/// The state after an entry. The order is that of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// The entry's index.
    pub index: u64,
    /// Its timestamp, in Unix milliseconds.
    pub at_ms: u64,
}

/// The consecutive entries in one file of the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The id of their cluster.
    pub cluster: String,
    /// The index of the first one.
    pub first: u64,
    /// The last one.
    pub end: Point,
}

/// Consecutive entries that the archive lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// The first one; 0 if they are from before the archive began.
    pub first: u64,
    /// The last one.
    pub last: u64,
}

/// How far the archive is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Its last entry, which has the index 0 if there is none.
    pub end: Point,
    /// The newest entries that it is known to lack. Only a later backup can be brought to its end.
    pub missing: Gap,
}

/// A step that touches the destination, and may therefore hang. An error is a text for people.
#[derive(Debug)]
pub enum Errand {
    /// Finds the end of the archive, and any gap after the entry `since`.
    Find {
        /// The id of the cluster.
        cluster: String,
        /// An index near the end, so that the earlier files need not be listed.
        since: u64,
        /// Takes the answer.
        done: oneshot::Sender<Result<Reach, String>>,
    },
    /// Stores a file, which gets its name only after it was read back and checked.
    Store {
        /// Its entries.
        run: Run,
        /// A random number for its temporary name: two members may store the same entries.
        token: u64,
        /// Its bytes. They may end early.
        pieces: mpsc::Receiver<Result<Bytes, Error>>,
        /// Takes the answer.
        done: oneshot::Sender<Result<(), String>>,
    },
    /// With shards: replaces the file that says how far the archive of each group is whole.
    StoreEnds {
        /// The id of the root's cluster.
        cluster: String,
        /// The name of this machine, for the file's temporary name.
        by: String,
        /// For the root and each shard: an entry of its archive, and a time up to which no client's
        /// write has followed that entry.
        ends: Vec<Point>,
        /// Takes the answer.
        done: oneshot::Sender<Result<(), String>>,
    },
}

/// The archive, as a member sees it. A machine with shards has the worst of all groups, with the
/// indexes of the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// Its last entry; `None` until a member has looked at the destination.
    pub end: Option<Point>,
    /// No client's write up to this entry waits for it.
    pub settled: u64,
    /// The member that has stored the last file; empty if that is not known.
    pub by: String,
    /// The first and the last state of the newest span that can be restored.
    pub restorable: Option<(Point, Point)>,
    /// For how long the oldest entry has waited that should be in it.
    pub lag_ms: u64,
    /// True if that is much longer than the interval.
    pub is_overdue: bool,
    /// Entries that it lacks and that the last backup lacks, too. Another backup is due then.
    pub gap: Option<Gap>,
    /// The shard whose entries those are, unless they are of this member's own log.
    pub shard_of_gap: Option<ShardId>,
    /// Why a member could not add to it, since it has last grown.
    pub failure: Option<String>,
    /// What has happened since this member started.
    pub counts: ArchiveCounts,
}

/// What has happened to the archive since a member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveCounts {
    /// The files that this member has stored.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// Its attempts that have failed.
    pub failures: u64,
    /// The gaps of which it has learned.
    pub gaps: u64,
}
