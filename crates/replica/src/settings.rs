//! What a replica is told at start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Consistency;
use quorate_consensus::Pace;
use quorate_engine::EngineFactory;

/// See the file's head.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where everything lies that it must not forget.
    pub data_dir: PathBuf,
    /// The directory of this replica's engine.
    pub engine_dir: PathBuf,
    /// Where its engine comes from.
    pub factory: Arc<dyn EngineFactory>,
    /// How reads behave that do not say otherwise.
    pub consistency: Consistency,
    /// How the group keeps time.
    pub pace: Pace,
    /// Writes that grow the data are refused when the engine holds more.
    pub max_memory_bytes: u64,
    /// A snapshot is made when the log behind the last one is larger than this, and larger than the
    /// data.
    pub snapshot_log_bytes: u64,
    /// Entries kept in the log behind a snapshot.
    pub entries_kept: u64,
    /// How often all data are read again and compared.
    pub scrub_every: Duration,
    /// How long a command waits for a leader before it is refused.
    pub patience: Duration,
}

impl Settings {
    /// Bytes of entries kept behind a snapshot, at most: a few large values must not fill the disk.
    pub(crate) fn bytes_kept(&self) -> u64 {
        (self.snapshot_log_bytes / 4).max(1024 * 1024)
    }
}
