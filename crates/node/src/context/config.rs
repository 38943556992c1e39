//! Defines the configuration of a node. Components such as the clock and the disk are passed as
//! arguments instead. The engine factory is part of the configuration, because a data directory
//! never changes its storage engine.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_api::backup::Schedule;
use quorate_api::buffers::Pool;
use quorate_api::load::LoadByUser;
use quorate_api::settings::LiveSettings;
use quorate_api::traffic::TrafficTap;
use quorate_api::versioned::TxnLimits;
use quorate_api::{Consistency, EvictionPolicy};
use quorate_consensus::peers::{Formats, NodeShardingRole, Secret};
use quorate_consensus::{GroupId, Pace, ResourceShare};
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory, EngineKind, MemoryFactory};

use quorate_replica::Settings;
use quorate_replica::format::FORMATS;

use crate::context::identity::SplitOrigin;

/// The group ID used in logs and peer frames. It is the same for every shard, because shards are
/// distinguished by their cluster IDs.
pub const GROUP: GroupId = GroupId(1);

/// The disk engine's directory, below the data directory.
pub const ENGINE_DIR: &str = "engine";

/// How a node with a new data directory joins a cluster. On later starts, the node only uses the
/// addresses, to discover members whose addresses have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JoinMode {
    /// Waits until a member of an existing cluster adds this node.
    #[default]
    Wait,
    /// Bootstraps a single-node cluster.
    Bootstrap,
    /// Sends join requests to these addresses in turn, until a member has added this node.
    Join(Vec<String>),
    /// Bootstraps a cluster of this many nodes, including this node. The node discovers the other
    /// nodes, which must use the same mode, at the seed addresses. If they have already formed a
    /// cluster, the node joins that cluster.
    Expect(usize),
}

/// The configuration of a node. Create it with [`Config::new`], because later versions may add
/// fields.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent switches")]
pub struct Config {
    /// The node's unique name. Another node can only use this name by replacing this node.
    pub id: String,
    /// The directory for all durable data.
    pub data_dir: PathBuf,
    /// Creates the storage engine. A data directory can only be opened with the kind of engine that
    /// created it.
    pub cellar: Arc<dyn EngineFactory>,
    /// The `host:port` at which peers connect to this node.
    pub peer_addr: String,
    /// The `host:port` at which clients connect to this node.
    pub client_addr: String,
    /// How this node joins or bootstraps a cluster.
    pub entrance: JoinMode,
    /// With [`JoinMode::Expect`], whether the node takes part in bootstrapping only once its data
    /// directory contains a file named `bootstrap-permit`. Joining does not require the file.
    pub bootstrap_needs_permit: bool,
    /// Additional addresses at which this node discovers members, or nodes to bootstrap with. A
    /// host name may resolve to several nodes.
    pub seeds: Vec<String>,
    /// Whether this node joins as a permanent learner, which serves reads but never votes.
    pub learner: bool,
    /// This node's failure domain, such as a rack or an availability zone, or empty for none. The
    /// member policy distributes voters across zones.
    pub zone: String,
    /// Whether this node, when it joins with an empty data directory, replaces a member that has
    /// the same name and peer address and is not running.
    pub replace_lost: bool,
    /// Grants all permissions on this node to the user `default` with the server's password,
    /// overriding ACL SETUSER. Intended for administrators who have locked themselves out.
    pub unlock: bool,
    /// The master name that Redis Sentinel clients use to look up the leader. Use the same value on
    /// every member.
    pub master_name: String,
    /// Whether this node presents itself to clients as a Redis Cluster node.
    pub cluster_mode: bool,
    /// Whether Redis Cluster clients see the leaders of the shards as masters.
    pub cluster_direct_routing: bool,
    /// Whether this node reports itself to Redis clients as a primary without replicas, even as a
    /// follower. Use the same value on every member.
    pub always_primary: bool,
    /// Whether the node falls back to the cluster's stored `always_primary` setting if its own
    /// `always_primary` is false.
    pub inherits_always_primary: bool,
    /// The value of `always_primary` to store in a cluster that has none yet.
    pub initial_always_primary: bool,
    /// The cluster format versions that this node supports. Only tests change this.
    pub formats: Formats,
    /// The version shown in INFO, metrics and the audit log. It defaults to this crate's version,
    /// to which the `quorate` binary appends its commit.
    pub version: &'static str,
    /// The shared secret with which members authenticate each other.
    pub secret: Secret,
    /// The default consistency of reads.
    pub consistency: Consistency,
    /// The timing of Raft ticks, heartbeats and elections. Use the same value on every member.
    pub pace: Pace,
    /// The memory limit. While the engine exceeds it, writes that add data are rejected.
    pub max_memory_bytes: u64,
    /// Which keys to evict at the memory limit. Use the same value on every member: the cluster
    /// adopts a new leader's policy if it differs from the previous leader's.
    pub eviction_policy: EvictionPolicy,
    /// The node takes a snapshot when the log written since the last snapshot exceeds both this
    /// size and the size of the data. If the data exceeds this size, the node takes a snapshot
    /// earlier while the write rate is low.
    pub snapshot_log_bytes: u64,
    /// The memory of the host or container, or 0 if it is unknown. A script that moves much data
    /// may briefly use the part of this memory that the data leave free.
    pub host_memory_bytes: u64,
    /// The size above which the effects of a script are staged in several log entries.
    pub staged_above_bytes: usize,
    /// The number of log entries to retain after a snapshot, so that a slightly lagging member
    /// needs no snapshot. The retained entries are limited to a quarter of `snapshot_log_bytes`, or
    /// 1 MiB if that is more.
    pub entries_kept: u64,
    /// A log segment's size.
    pub segment_bytes: u64,
    /// How often all data is reread and verified. Use the same value on every member.
    pub scrub_every: std::time::Duration,
    /// How long a command waits for a leader before it is refused.
    pub patience: std::time::Duration,
    /// Once a script has run for this long, writes that are waiting for the script are rejected.
    /// Zero disables the threshold.
    pub busy_reply_threshold: std::time::Duration,
    /// The retention time for the history of versioned keys. While this node is the leader, it
    /// compacts older revisions.
    pub history_time: std::time::Duration,
    /// The size limit for the history of versioned keys, which this node enforces by compaction
    /// while it is the leader. `None` means a quarter of the cluster's memory limit, or 1 GiB
    /// without a memory limit.
    pub history_bytes: Option<u64>,
    /// How often an idle watcher receives a progress notification, if it has requested them.
    pub watch_progress_interval: std::time::Duration,
    /// The maximum number of conditions, or of operations per branch, in a transaction on versioned
    /// keys that this node accepts. The value is clamped to the range from 128 to 131,072.
    pub txn_ops_max: usize,
    /// The `host:port` on which to serve health checks and `/metrics`, without TLS or
    /// authentication.
    pub metrics_addr: Option<String>,
    /// The path of a Unix socket on which to serve Redis, HTTP and etcd clients, without TLS.
    pub unix_socket: Option<PathBuf>,
    /// The permission bits of the socket file. The default is `0o600`.
    pub unix_socket_mode: u32,
    /// The backup schedule. The node only uses it to report status and to retain unarchived log
    /// entries. `quorate serve` creates the backups and stores the archive files.
    pub backups: Option<Schedule>,
    /// Set by the backup scheduler while backups are stored on the same volume as `data_dir`. The
    /// node does not check this itself, because access to a network file system may hang.
    pub backups_on_data_volume: Arc<AtomicBool>,
    /// The number of threads for the socket I/O and TLS of Redis clients. With 0, the node's own
    /// thread does this work. With shards, see [`Config::front_thread_count`] instead.
    pub io_threads: usize,
    /// The number of threads that serve busy Redis connections in a sharded cluster. With `None`,
    /// [`Config::front_thread_count`] chooses the number.
    pub front_threads: Option<usize>,
    /// Whether this member belongs to the root group or to a shard. Only the `quorate` binary runs
    /// shards.
    #[doc(hidden)]
    pub sharding: NodeShardingRole,
    /// The shard split for which this member starts as a learner. Only used if its data directory
    /// is new.
    #[doc(hidden)]
    pub origin: Option<SplitOrigin>,
    /// This member's share of the resource limits of the process.
    #[doc(hidden)]
    pub share: ResourceShare,
    /// A guard that counts this shard member when the process divides its resource limits, until
    /// the last clone is dropped.
    #[doc(hidden)]
    pub counted: Option<Arc<quorate_replica::ByteContribution>>,
    /// A hook that starts this node's shard members instead of [`Node::start_async`](crate::Node).
    /// The hook's type is defined in this crate's highest layer, but this crate never calls the
    /// hook.
    #[doc(hidden)]
    pub shard_starter: Option<Arc<dyn crate::shards::ShardStarter>>,
    /// The observers of traffic, which all members and front-ends of this node share.
    #[doc(hidden)]
    pub tap: TrafficTap,
    /// The memory for requests and replies, which all members and front-ends of this node share.
    #[doc(hidden)]
    pub buffers: Pool,
    /// The write load by user, to which all members of this node report.
    #[doc(hidden)]
    pub ledger: LoadByUser,
}

/// Returns the live settings in `config`. This is not a method, because the library exports
/// [`Config`] but not [`LiveSettings`].
pub fn live_settings(config: &Config) -> LiveSettings {
    let Config { max_memory_bytes, history_bytes, busy_reply_threshold, .. } = *config;
    LiveSettings { max_memory_bytes, history_bytes, busy_reply_threshold }
}

/// Stores `live` in `config`.
pub fn set_live_settings(config: &mut Config, live: LiveSettings) {
    LiveSettings {
        max_memory_bytes: config.max_memory_bytes,
        history_bytes: config.history_bytes,
        busy_reply_threshold: config.busy_reply_threshold,
    } = live;
}

/// The cache size of a disk engine opened by an offline tool.
const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// The engine factory for offline tools.
pub fn factory_of(kind: EngineKind) -> Arc<dyn EngineFactory> {
    match kind {
        EngineKind::Memory => Arc::new(MemoryFactory),
        EngineKind::Disk => {
            let options = DiskOptions { cache_bytes: CACHE_BYTES, ..DiskOptions::default() };
            Arc::new(DiskFactory::new(options))
        }
    }
}

/// With fewer cores than this, no threads for busy Redis connections (front threads) are started by
/// default, because they would only take CPU time away from the shards.
const AUTO_FRONT_CORES_MIN: usize = 4;
/// The default number of front threads is at most this. Each front thread sends its own batches to
/// the shards, so more threads mean smaller batches.
const AUTO_FRONT_THREADS_MAX: usize = 8;

impl Config {
    /// Returns the number of front threads for a sharded node that may use `cores` CPU cores.
    ///
    /// `front_threads` takes precedence, followed by a nonzero `io_threads`. Otherwise, the result
    /// is half the cores and at most 8, or 0 if `cores` is unknown or less than 4.
    pub fn front_thread_count(&self, cores: Option<usize>) -> usize {
        if let Some(count) = self.front_threads {
            return count;
        }
        if self.io_threads != 0 {
            return self.io_threads;
        }
        match cores {
            Some(cores) if cores >= AUTO_FRONT_CORES_MIN => (cores / 2).min(AUTO_FRONT_THREADS_MAX),
            _ => 0,
        }
    }

    /// The settings that the replica needs.
    pub(crate) fn replica_settings(&self) -> Settings {
        Settings {
            engine_dir: self.data_dir.join(ENGINE_DIR),
            factory: Arc::clone(&self.cellar),
            consistency: self.consistency,
            pace: self.pace,
            live: live_settings(self),
            host_memory_bytes: self.host_memory_bytes,
            staged_above_bytes: self.staged_above_bytes,
            share: self.share,
            eviction_policy: self.eviction_policy,
            snapshot_log_bytes: self.own_snapshot_log_bytes(),
            entries_kept: self.entries_kept,
            scrub_every: self.scrub_every,
            patience: self.patience,
            txn_limits: TxnLimits::new(self.txn_ops_max),
            buffers: self.buffers.clone(),
            ledger: self.ledger.clone(),
        }
    }

    /// Returns the log size that triggers a snapshot. A shard member uses only its share of
    /// [`Config::snapshot_log_bytes`].
    pub(crate) fn own_snapshot_log_bytes(&self) -> u64 {
        let share = if self.sharding.shard() == 0 { ResourceShare::WHOLE } else { self.share };
        share.of_u64(self.snapshot_log_bytes)
    }

    /// Reduces this member's resource limits to its share of a process that runs the root group and
    /// `shards` shard members.
    pub(crate) fn divide_limits(&mut self, shards: u16) {
        self.share = ResourceShare::with_shards(shards);
        if let Some(part) = self.cellar.part(self.share.members()) {
            self.cellar = part;
        }
    }

    /// Returns true if the node uses the disk engine, in which case it has no memory limit of its
    /// own.
    pub fn keeps_on_disk(&self) -> bool {
        self.cellar.kind() == EngineKind::Disk
    }

    /// Returns all addresses for discovering members: the seeds, followed by the join addresses.
    pub fn all_seeds(&self) -> Vec<String> {
        let mut all = self.seeds.clone();
        if let JoinMode::Join(addrs) = &self.entrance {
            all.extend(addrs.iter().filter(|addr| !self.seeds.contains(addr)).cloned());
        }
        all
    }

    /// Selects the disk engine, with a cache of `cache_bytes`.
    pub fn keep_on_disk(&mut self, cache_bytes: u64) {
        let options = DiskOptions::with_cache(cache_bytes);
        self.cellar = Arc::new(DiskFactory::new(options));
    }

    /// Creates the default configuration for a node named `id`.
    pub fn new(id: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            id: id.into(),
            data_dir: data_dir.into(),
            cellar: Arc::new(MemoryFactory),
            peer_addr: String::new(),
            client_addr: String::new(),
            entrance: JoinMode::Wait,
            bootstrap_needs_permit: false,
            seeds: Vec::new(),
            learner: false,
            zone: String::new(),
            replace_lost: false,
            unlock: false,
            master_name: quorate_api::topology::MASTER_NAME.to_owned(),
            cluster_mode: false,
            cluster_direct_routing: false,
            always_primary: false,
            inherits_always_primary: true,
            initial_always_primary: false,
            formats: FORMATS,
            version: env!("CARGO_PKG_VERSION"),
            secret: Secret::default(),
            consistency: Consistency::Linearizable,
            pace: Pace::default(),
            max_memory_bytes: u64::MAX,
            eviction_policy: EvictionPolicy::NoEviction,
            snapshot_log_bytes: 256 * 1024 * 1024,
            host_memory_bytes: 0,
            staged_above_bytes: quorate_api::limits::ENTRY_BYTES_MAX,
            entries_kept: 1024,
            segment_bytes: 64 * 1024 * 1024,
            scrub_every: std::time::Duration::from_secs(24 * 60 * 60),
            patience: std::time::Duration::from_secs(3),
            busy_reply_threshold: std::time::Duration::from_secs(5),
            history_time: std::time::Duration::from_secs(60 * 60),
            history_bytes: None,
            // With etcd's default of ten minutes, a watcher might resume at a compacted revision.
            watch_progress_interval: std::time::Duration::from_secs(5),
            txn_ops_max: TxnLimits::DEFAULT.per_branch(),
            metrics_addr: None,
            unix_socket: None,
            unix_socket_mode: 0o600,
            backups: None,
            backups_on_data_volume: Arc::default(),
            io_threads: 0,
            front_threads: None,
            sharding: NodeShardingRole::Unsupported,
            origin: None,
            share: ResourceShare::WHOLE,
            counted: None,
            shard_starter: None,
            tap: TrafficTap::default(),
            buffers: Pool::default(),
            ledger: LoadByUser::default(),
        }
    }
}
