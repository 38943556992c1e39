//! The settings of a node. Components (clock, disk) are arguments instead. The engine factory is a
//! setting, because a data directory never changes its kind of engine.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_api::backup::Schedule;
use quorate_api::{Consistency, EvictionPolicy};
use quorate_consensus::peers::{Formats, Secret, Sharding};
use quorate_consensus::{GroupId, Pace, Share};
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory, EngineKind, MemoryFactory};

use quorate_replica::Settings;
use quorate_replica::format::FORMATS;

use crate::identity::SplitOrigin;
use crate::shards::ShardStarter;

/// The only group so far. A replica is given its group, and does not know this constant.
pub const GROUP: GroupId = GroupId(1);

/// The disk engine's directory, below the data directory.
pub const ENGINE_DIR: &str = "engine";

/// How a node with a new data directory joins a cluster. On later starts only the addresses matter:
/// the node looks there for members that have moved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JoinMode {
    /// Waits until a member adds it.
    #[default]
    Wait,
    /// Bootstraps a cluster of one.
    Bootstrap,
    /// Asks these addresses, in turn, until one has added it.
    Join(Vec<String>),
    /// Bootstraps a cluster of this many nodes, itself included, with others that are started the
    /// same way. It looks for them at the seeds. If they have a cluster already, it asks to be
    /// added.
    Expect(usize),
}

/// The name of [`JoinMode`] in earlier releases.
pub use JoinMode as Entrance;

/// A node's settings. Later versions have more of them: begin with [`Config::new`].
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent switches")]
pub struct Config {
    /// Its name. Another node of the cluster gets it only by replacing this one.
    pub id: String,
    /// The directory for all durable data.
    pub data_dir: PathBuf,
    /// The factory of its engine. A data directory keeps the kind that it was made with.
    pub cellar: Arc<dyn EngineFactory>,
    /// `host:port` at which peers reach it.
    pub peer_addr: String,
    /// `host:port` at which clients reach it.
    pub client_addr: String,
    /// How it joins a cluster.
    pub entrance: JoinMode,
    /// More addresses at which it looks for members and initial members. A name may resolve to
    /// several nodes.
    pub seeds: Vec<String>,
    /// When it is added, it stays a learner: it serves reads and never votes.
    pub learner: bool,
    /// The part of the world that may fail together with it, such as a rack or an availability
    /// zone. The policy for members spreads the voters over zones. Empty: none.
    pub zone: String,
    /// If its data directory is empty, and the cluster has a member with its name and peer address
    /// that does not run, it takes that member's place when it joins.
    pub replace_lost: bool,
    /// With the server's password, the user `default` has all rights on this node, whatever ACL
    /// SETUSER has changed. For administrators who have locked themselves out.
    pub unlock: bool,
    /// The name under which clients of Redis Sentinel ask for the leader; the same on every member.
    pub master_name: String,
    /// It answers clients of Redis Cluster, and says that it is a node of such a cluster.
    pub cluster_mode: bool,
    /// The cluster formats that it supports. Only tests change this.
    pub formats: Formats,
    /// What the node calls its version, in INFO, metrics and the audit log. The binary adds its
    /// commit to that of this crate.
    pub version: &'static str,
    /// The secret that the members share.
    pub secret: Secret,
    /// The default consistency of reads.
    pub consistency: Consistency,
    /// How the group keeps time; the same on every member.
    pub pace: Pace,
    /// Writes that grow the data are refused when the engine holds more.
    pub max_memory_bytes: u64,
    /// What is evicted beyond the limit; the same on every member. The cluster adopts a leader's
    /// setting if it differs from the previous leader's.
    pub eviction_policy: EvictionPolicy,
    /// A snapshot is made when the log since the last one is larger than this, and larger than the
    /// data. If the data is larger than this, a snapshot is made sooner while writes are few.
    pub snapshot_log_bytes: u64,
    /// Entries that stay in the log after a snapshot, so that a member which lags a little needs no
    /// snapshot. They take at most a quarter of `snapshot_log_bytes`, or 1 MiB if that is more.
    pub entries_kept: u64,
    /// A log segment's size.
    pub segment_bytes: u64,
    /// How often all data is read again and compared; the same on every member.
    pub scrub_every: std::time::Duration,
    /// How long a command waits for a leader before it is refused.
    pub patience: std::time::Duration,
    /// When a script has run for so long, the writes that wait for it are refused. Zero: never.
    pub busy_reply_threshold: std::time::Duration,
    /// While this node leads, it compacts the history of versioned keys that is older than this.
    pub history_time: std::time::Duration,
    /// While this node leads, it compacts the history when it is larger than this. `None`: a
    /// quarter of the cluster's memory limit, or 1 GiB if there is none.
    pub history_bytes: Option<u64>,
    /// How often a quiet watcher hears of progress, if it has asked for that.
    pub watch_progress_interval: std::time::Duration,
    /// `host:port` at which a server answers health checks and `/metrics`, without TLS or a login.
    pub metrics_addr: Option<String>,
    /// The backup schedule, which the node uses for its status, and to keep its log for the
    /// archive. `quorate serve` makes the backups, and stores the archive.
    pub backups: Option<Schedule>,
    /// Set by whoever makes the scheduled backups, while they go to the volume of `data_dir`. The
    /// node does not check this itself, because a directory on another machine may hang.
    pub backups_on_data_volume: Arc<AtomicBool>,
    /// Threads for the sockets and the TLS of Redis clients. With 0, the node's thread does that.
    pub io_threads: usize,
    /// Its part in a cluster with shards. Only the binary runs shards.
    #[doc(hidden)]
    pub sharding: Sharding,
    /// The split whose learner it is, if its directory is new.
    #[doc(hidden)]
    pub origin: Option<SplitOrigin>,
    /// Its part of the limits of the process.
    #[doc(hidden)]
    pub share: Share,
    /// Counts the member of a shard among those of its process, until the last clone is dropped.
    #[doc(hidden)]
    pub counted: Option<Arc<quorate_replica::SharedLoad>>,
    /// Starts the members of its shards, in place of [`Node::start_async`](crate::Node).
    #[doc(hidden)]
    pub shard_starter: Option<Arc<dyn ShardStarter>>,
}

/// The cache of an engine that an offline tool opens.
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

impl Config {
    /// The settings that the replica needs.
    pub(crate) fn of_replica(&self) -> Settings {
        Settings {
            engine_dir: self.data_dir.join(ENGINE_DIR),
            factory: Arc::clone(&self.cellar),
            consistency: self.consistency,
            pace: self.pace,
            max_memory_bytes: self.max_memory_bytes,
            share: self.share,
            eviction_policy: self.eviction_policy,
            snapshot_log_bytes: self.own_snapshot_log_bytes(),
            entries_kept: self.entries_kept,
            scrub_every: self.scrub_every,
            patience: self.patience,
            busy_reply_threshold: self.busy_reply_threshold,
        }
    }

    /// A shard has only its part of [`Config::snapshot_log_bytes`].
    pub(crate) fn own_snapshot_log_bytes(&self) -> u64 {
        let share = if self.sharding.shard() == 0 { Share::WHOLE } else { self.share };
        share.of_u64(self.snapshot_log_bytes)
    }

    /// Leaves this node its part of the limits of the process, beside `shards` others.
    pub(crate) fn divide(&mut self, shards: u16) {
        self.share = Share::with_shards(shards);
        if let Some(part) = self.cellar.part(self.share.members()) {
            self.cellar = part;
        }
    }

    /// True if the node keeps its data on the disk. Then it has no limit of memory of its own.
    pub fn keeps_on_disk(&self) -> bool {
        self.cellar.kind() == EngineKind::Disk
    }

    /// All addresses at which members may be found.
    pub fn all_seeds(&self) -> Vec<String> {
        let mut all = self.seeds.clone();
        if let JoinMode::Join(addrs) = &self.entrance {
            all.extend(addrs.iter().filter(|addr| !self.seeds.contains(addr)).cloned());
        }
        all
    }

    /// Keeps data on the disk, with a cache of `cache_bytes`.
    pub fn keep_on_disk(&mut self, cache_bytes: u64) {
        let options = DiskOptions::with_cache(cache_bytes);
        self.cellar = Arc::new(DiskFactory::new(options));
    }

    /// A node of this name with default settings.
    pub fn new(id: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            id: id.into(),
            data_dir: data_dir.into(),
            cellar: Arc::new(MemoryFactory),
            peer_addr: String::new(),
            client_addr: String::new(),
            entrance: JoinMode::Wait,
            seeds: Vec::new(),
            learner: false,
            zone: String::new(),
            replace_lost: false,
            unlock: false,
            master_name: quorate_api::topology::MASTER_NAME.to_owned(),
            cluster_mode: false,
            formats: FORMATS,
            version: env!("CARGO_PKG_VERSION"),
            secret: Secret::default(),
            consistency: Consistency::Linearizable,
            pace: Pace::default(),
            max_memory_bytes: u64::MAX,
            eviction_policy: EvictionPolicy::NoEviction,
            snapshot_log_bytes: 256 * 1024 * 1024,
            entries_kept: 1024,
            segment_bytes: 64 * 1024 * 1024,
            scrub_every: std::time::Duration::from_secs(24 * 60 * 60),
            patience: std::time::Duration::from_secs(3),
            busy_reply_threshold: std::time::Duration::from_secs(5),
            history_time: std::time::Duration::from_secs(60 * 60),
            history_bytes: None,
            // With the ten minutes of etcd, a watcher might resume at a compacted revision.
            watch_progress_interval: std::time::Duration::from_secs(5),
            metrics_addr: None,
            backups: None,
            backups_on_data_volume: Arc::default(),
            io_threads: 0,
            sharding: Sharding::Unsupported,
            origin: None,
            share: Share::WHOLE,
            counted: None,
            shard_starter: None,
        }
    }
}
