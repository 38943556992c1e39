//! The receiver's answer to the sender of a snapshot.

use std::io;

use quorate_consensus::snapshot::SnapshotError;
use quorate_consensus::{Index, NodeId};
use quorate_engine::EngineError;

/// The last answer to a sender.
pub(crate) struct Answer {
    pub(super) to: NodeId,
    pub(super) transfer: u64,
    pub(super) arrived: bool,
    /// It was not sent, or the link went down after it.
    pub(super) is_lost: bool,
    /// The end of our log at the time of the answer.
    pub(super) end: Index,
}

/// Why a snapshot that a leader sends was not taken.
#[derive(Debug)]
pub(crate) struct NotTaken {
    pub(super) why: String,
    /// The disk or the user's quota is full.
    pub(super) no_space: bool,
}

impl NotTaken {
    pub(super) fn of(why: String, error: Option<&io::Error>) -> Self {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        Self { why, no_space: error.is_some_and(|error| full.contains(&error.kind())) }
    }
}

impl From<SnapshotError> for NotTaken {
    fn from(error: SnapshotError) -> Self {
        let of_device = match &error {
            SnapshotError::Io { source, .. } => Some(source),
            SnapshotError::Version { .. } | SnapshotError::Damage { .. } => None,
        };
        Self::of(error.to_string(), of_device)
    }
}

impl From<EngineError> for NotTaken {
    fn from(error: EngineError) -> Self {
        let of_device = match &error {
            EngineError::Io(source) => Some(source),
            EngineError::Damage(_) | EngineError::Cold => None,
        };
        Self::of(error.to_string(), of_device)
    }
}
