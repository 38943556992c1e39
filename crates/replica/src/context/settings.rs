//! Defines the settings of a replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::buffers::Pool;
use quorate_api::load::LoadByUser;
use quorate_api::settings::LiveSettings;
use quorate_api::versioned::TxnLimits;
use quorate_api::{Consistency, EvictionPolicy};
use quorate_consensus::{Pace, ResourceShare};
use quorate_engine::EngineFactory;

/// The settings that a node passes to its replica at startup.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The directory of this replica's engine.
    pub engine_dir: PathBuf,
    /// Creates the replica's engine.
    pub factory: Arc<dyn EngineFactory>,
    /// The default consistency of reads.
    pub consistency: Consistency,
    /// The timing parameters of the Raft group.
    pub pace: Pace,
    /// The settings that can change while the node runs. With shards, the memory limit applies to
    /// the whole process.
    pub live: LiveSettings,
    /// The memory of the host or container, or 0 if it is unknown.
    pub host_memory_bytes: u64,
    /// If the writes of a script or transaction exceed this size, they are split into several log
    /// entries.
    pub staged_above_bytes: usize,
    /// This replica's share of the other process-wide limits.
    pub share: ResourceShare,
    /// The eviction policy for data beyond the memory limit. It takes effect when this replica is
    /// the leader.
    pub eviction_policy: EvictionPolicy,
    /// A snapshot is made when the log since the last one is larger than both this size and the
    /// data. If the data exceed this size, a snapshot is made sooner while there are few writes.
    pub snapshot_log_bytes: u64,
    /// The number of entries retained after a snapshot.
    pub entries_kept: u64,
    /// The interval between scrubs, which verify all data.
    pub scrub_every: Duration,
    /// How long a command waits for a leader before it is refused.
    pub patience: Duration,
    /// The longest transaction on versioned keys that this node accepts from its clients.
    pub txn_limits: TxnLimits,
    /// The node's memory for requests and replies.
    pub buffers: Pool,
    /// The node's write load by user.
    pub ledger: LoadByUser,
}
