//! Defines the log's errors. Where applicable, a message states the file, the byte offset and the
//! remedy.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::id::{GroupId, Index};

/// The advice to the operator that all corruption errors share.
const REFETCH: &str = "Acknowledged entries may be missing, so the node does not use this log. \
    In a cluster, move the directory aside and let this node fetch its state from its peers; the \
    node does not vote until it has done so. For a single node, restore a backup";

/// Why the log can't be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The device failed.
    #[error("{}: {action}: {source}. Check the device and the permissions", .file.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The file on which the action failed.
        file: PathBuf,
        /// The device's error.
        source: io::Error,
    },
    /// Data that was durable is now corrupt.
    #[error("{} is damaged at byte {offset}: {what}. {REFETCH}", .file.display())]
    Damage {
        /// The damaged file.
        file: PathBuf,
        /// The file offset at which the corruption was detected.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// A file that the manifest names does not exist.
    #[error("{} is listed in the log's manifest but does not exist. {REFETCH}", .file.display())]
    Vanished {
        /// The missing file.
        file: PathBuf,
    },
    /// Another version of Quorate has written the file.
    #[error(
        "{} has format {found}, but this binary supports format {known}. Use the Quorate version \
         that wrote the file",
        .file.display()
    )]
    Version {
        /// The file with the unsupported format.
        file: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The format version that this binary supports.
        known: u32,
    },
    /// Another process has the log open.
    #[error("{} is locked by another process. Stop that process first", .file.display())]
    Locked {
        /// The lock file.
        file: PathBuf,
    },
    /// A log setting is out of range, or contradicts another setting.
    #[error("log settings: {0}")]
    Config(String),
    /// Compaction has removed the requested entry, so the caller must send a snapshot instead.
    #[error("group {group}: entry {index} was purged")]
    Purged {
        /// The Raft group to which the entry belongs.
        group: GroupId,
        /// The index of the requested entry.
        index: Index,
    },
    /// An entry that is not durable yet (the caller has it in memory), or was never in the log.
    #[error("group {group}: entry {index} is not in the durable log")]
    NotDurable {
        /// The Raft group to which the entry belongs.
        group: GroupId,
        /// The index of the requested entry.
        index: Index,
    },
}

impl LogError {
    pub(super) fn damage(file: &Path, offset: impl Into<u64>, what: impl Into<String>) -> Self {
        Self::Damage { file: file.to_owned(), offset: offset.into(), what: what.into() }
    }

    /// Returns true if durable data is corrupt or missing. The node may then fetch its state from
    /// the other members.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damage { .. } | Self::Vanished { .. })
    }

    /// Returns true if the error was caused by a full disk.
    pub(super) fn is_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source))
    }
}

/// Adds the file and the action to an [`io::Error`].
pub(super) trait IoErrorContext<T> {
    /// Converts an I/O error into a log error that names `action` and `file`.
    fn at(self, action: &'static str, file: &Path) -> Result<T, LogError>;
}

impl<T> IoErrorContext<T> for io::Result<T> {
    fn at(self, action: &'static str, file: &Path) -> Result<T, LogError> {
        self.map_err(|source| LogError::Io { action, file: file.to_owned(), source })
    }
}

/// Why the log has rejected a batch. The log is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The batch is larger than [`super::Log::batch_bytes_max`], so it will never fit.
    #[error("the batch of {bytes} bytes exceeds the limit of {max} bytes")]
    TooLarge {
        /// The encoded size of the batch.
        bytes: u64,
        /// The maximum size of a batch.
        max: u64,
    },
    /// The batch's indexes are out of sequence with the log, which is a bug in the caller.
    #[error("group {group}: entry {index} is out of sequence with the log")]
    Order {
        /// The Raft group to which the entry belongs.
        group: GroupId,
        /// The first index in the batch that is out of sequence.
        index: Index,
    },
    /// A write or an fsync has failed, so the node must stop and restart.
    #[error("the log is closed until a restart: {0}")]
    Poisoned(WriteFailure),
}

/// A failed write or fsync, which closes the log. Only a restart can determine what is on disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {action}: {message}", .file.display())]
pub struct WriteFailure {
    /// The failed action.
    pub action: &'static str,
    /// The file on which the action failed.
    pub file: Arc<Path>,
    /// The device's error.
    pub message: Arc<str>,
}

impl WriteFailure {
    pub(super) fn new(action: &'static str, file: &Path, message: &str) -> Self {
        Self { action, file: file.into(), message: message.into() }
    }
}

impl From<LogError> for WriteFailure {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Io { action, file, source } => Self::new(action, &file, &source.to_string()),
            other => Self::new("write", Path::new(""), &other.to_string()),
        }
    }
}

/// Returns true for a full disk or quota, which the log treats as temporary, not as a failure.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
