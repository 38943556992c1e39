//! Defines the results that jobs for snapshots, the log and the data check return to a replica.

use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::snapshot::{CompletedTransfer, SnapshotError};
use quorate_consensus::{EntryFetchRequest, Index, NodeId, SnapshotMetadata};
use quorate_engine::EngineError;

use crate::storage::scrub::KeyspaceHashScan;
use crate::storage::snapshots::file::RestoredState;
use crate::storage::snapshots::receiving::landing::ReceiveError;
use crate::storage::snapshots::source::{PieceReadError, SnapshotPiece};

pub(crate) enum StorageJobResult {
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
    /// The daily data check (scrub) has hashed another chunk of the state. The flag is true if more
    /// remains.
    ContentScrubbed(Box<KeyspaceHashScan>, Result<bool, EngineError>),
    /// The daily data check (scrub) has reread these log entries.
    LogScrubbed(Result<Vec<LogEntry>, LogError>),
}
