//! A backup or an RDB file that a node sends, part by part.

pub mod archive;
mod history;

use std::pin::Pin;

use bytes::Bytes;
use tokio::sync::mpsc;

pub use self::history::{
    Age, BackupStatus, Failure, HISTORY_BYTES_MAX, History, Maker, Restorable, Schedule,
    ShardHistory, Success,
};
use crate::Error;

/// A backup file that is being made: its parts, in order, as fast as the reader takes them.
#[derive(Debug)]
pub struct Backup {
    /// The log index of its state.
    pub index: u64,
    /// The bytes of the file. If it is not complete, the last item is an error, unless the node's
    /// thread has ended.
    pub pieces: mpsc::Receiver<Result<Bytes, Error>>,
}

/// The future of a backup. With [`Consistency::Linearizable`](crate::Consistency::Linearizable) it
/// has everything that was acknowledged before the call. With
/// [`Consistency::Stale`](crate::Consistency::Stale) it has this node's own state, and needs no
/// majority.
pub type Backing = Pin<Box<dyn Future<Output = Result<Backup, Error>>>>;

/// Who is to load an RDB file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// Redis since 7.0, and Valkey, as far as they have a common form for the data.
    #[default]
    Any,
    /// Today's Redis.
    Redis,
    /// Redis 7.0 and 7.2, whose fields have no TTLs.
    Redis7,
    /// Valkey since 9.
    Valkey,
}

impl Target {
    /// All of them.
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

/// Which RDB file is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Export {
    /// Who is to load it.
    pub target: Target,
    /// The file holds only the libraries of functions, and no keys.
    pub is_functions_only: bool,
}

impl Export {
    /// The auxiliary field that says how many versioned keys the file lacks, if any.
    pub const LEFT_OUT: &str = "quorate-versioned-keys-left-out";
}
