//! Defines the types with which a node streams a backup or an RDB export in chunks.

pub mod archive;
mod history;

use std::pin::Pin;

use bytes::Bytes;
use tokio::sync::mpsc;

pub use self::history::{
    BackupAge, BackupOwner, BackupStatus, Failure, HISTORY_BYTES_MAX, History, RecoveryStart,
    Schedule, ShardHistory, Success,
};
use crate::Error;

/// A backup file that is being streamed. Chunks are produced in order, as fast as the reader
/// consumes them.
#[derive(Debug)]
pub struct Backup {
    /// The log index of the state that the backup contains.
    pub index: u64,
    /// The chunks of the file. An incomplete file ends with an error item, unless the node's thread
    /// has exited.
    pub pieces: mpsc::Receiver<Result<Bytes, Error>>,
}

/// A future that resolves to a backup stream. With
/// [`Consistency::Linearizable`](crate::Consistency::Linearizable), the backup contains every write
/// acknowledged before the call. With [`Consistency::Stale`](crate::Consistency::Stale), the backup
/// contains this node's local state and requires no majority.
pub type BackupFuture = Pin<Box<dyn Future<Output = Result<Backup, Error>>>>;

/// The server that will load the exported RDB file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// Both Redis (7.0 and later) and Valkey, as far as they have a common encoding for the data.
    #[default]
    Any,
    /// Current versions of Redis.
    Redis,
    /// Redis 7.0 and 7.2, which do not support TTLs on hash fields.
    Redis7,
    /// Valkey 9 and later.
    Valkey,
}

impl Target {
    /// All export targets.
    pub const ALL: [Self; 4] = [Self::Any, Self::Redis, Self::Redis7, Self::Valkey];

    /// The target's name, as users write it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Redis => "redis",
            Self::Redis7 => "redis-7",
            Self::Valkey => "valkey",
        }
    }
}

/// The options of an RDB export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportOptions {
    /// The server that will load the exported RDB file.
    pub target: Target,
    /// Whether to export only function libraries, without keys.
    pub is_functions_only: bool,
}

impl ExportOptions {
    /// The name of the auxiliary RDB field that counts the versioned keys omitted from the export,
    /// if there are any.
    pub const LEFT_OUT: &str = "quorate-versioned-keys-left-out";
}
