//! Defines the status that a member reports about itself and its Raft group. The status is plain
//! data that the lower-level crates fill in.

use crate::CommandId;
use crate::alarm::{Alarm, AlarmScope};

/// The Redis version that a node reports to clients.
pub const REDIS_VERSION: &str = "7.4.0";

/// How often scripts have called a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptCalls {
    /// The command.
    pub command: CommandId,
    /// The total number of calls.
    pub calls: u64,
    /// The number of calls that returned an error.
    pub failed: u64,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The node is not in a cluster yet, and is waiting for a member to add it.
    Waiting,
    /// Receives the log, but has no vote.
    Learner,
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// The member is campaigning in an election.
    Candidate,
    /// The member is the leader of its Raft group.
    Leader,
    /// The node has stopped permanently. [`Status::stopped`] contains the reason.
    Stopped,
}

impl Role {
    /// Returns the role's name as shown in INFO, tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Stopped => "stopped",
        }
    }
}

/// One member, as the reporting node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct MemberStatus {
    /// The member's numeric Raft ID, which is never reused within the group.
    pub node: u64,
    /// The member's name, as configured with `--id`.
    pub id: String,
    /// The `host:port` at which clients reach the member.
    pub addr: String,
    /// The `host:port` at which other members reach the member.
    pub peer_addr: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// True unless the member is known to have applied the entries that were committed a few
    /// seconds ago.
    pub is_catching_up: bool,
    /// The highest log index known to be on the member's disk. Only the leader knows this for other
    /// members.
    pub matched: u64,
    /// The number of log entries by which the member lags behind the leader.
    pub lag: u64,
    /// True if the member has been in contact within an election timeout. Only the leader knows
    /// this for other members.
    pub alive: bool,
    /// How many milliseconds the member has been unreachable from the reporting node, or 0 if it is
    /// reachable.
    pub silent_ms: u64,
    /// Whether the member will be promoted, if it is a learner.
    pub wish: Wish,
    /// The member's failure zone, or empty if none is configured.
    pub zone: String,
    /// True if the member is a spare: a learner that has requested promotion, but that the
    /// [policy](Status::policy) keeps in reserve.
    pub is_spare: bool,
}

/// Specifies whether a learner is promoted automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wish {
    /// The learner becomes a voter when it has caught up.
    #[default]
    Vote,
    /// The member stays a learner until an operator promotes it.
    StaysLearner,
    /// When the learner has caught up, it replaces the member with this Raft ID. The new voter
    /// keeps this value until the cluster no longer depends on the old voter.
    Replaces(u64),
}

impl Wish {
    /// Returns the name of this variant in JSON output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::StaysLearner => "learner",
            Self::Replaces(_) => "replace",
        }
    }

    /// Returns the Raft ID of the member that the learner will replace, if any.
    pub fn replaces(self) -> Option<u64> {
        match self {
            Self::Replaces(node) => Some(node),
            Self::Vote | Self::StaysLearner => None,
        }
    }
}

/// Everything that INFO, `quorate status`, `/status` and `/metrics` report about a node.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are facts that have nothing to do with each other"
)]
pub struct Status {
    /// This node's name.
    pub id: String,
    /// This node's numeric Raft ID, or 0 if the node has not joined a cluster.
    pub node: u64,
    /// This node's advertised `host:port`.
    pub addr: String,
    /// The cluster's id in hexadecimal; empty while in no cluster.
    pub cluster: String,
    /// The cluster's active format version, or 0 if the node has not joined a cluster.
    pub format: u64,
    /// The highest format that this node supports.
    pub format_highest: u64,
    /// The ID of the Raft group.
    pub group: u64,
    /// This node's role in the Raft group.
    pub role: Role,
    /// True while the node is loading its data at startup and cannot serve requests.
    pub loading: bool,
    /// Why the node has stopped, or `None` while it is running.
    pub stopped: Option<String>,
    /// What the node is waiting for, if it has not joined a cluster yet.
    pub waits_for: Option<String>,
    /// True if a member has refused to add this node. An operator must fix the cause, which
    /// [`Status::waits_for`] describes.
    pub is_refused: bool,
    /// The active alarms of this node and of the members that it is in contact with.
    pub alarms: Vec<Alarm>,
    /// The members for which an operator has raised etcd's alarm NOSPACE; 0 stands for all.
    pub raised_alarms: Vec<u64>,
    /// Why this node's disk cannot accept writes (it is full or too slow), if that is the case.
    pub read_only: Option<String>,
    /// A problem that prevents this member from serving, with a remedy. For example, the other
    /// members reject this member, or its state has diverged from theirs.
    pub trouble: Option<String>,
    /// The seed nodes that belong to other clusters, with their addresses and clusters.
    pub other_clusters: Option<String>,
    /// On the leader: the last node whose join request was recently rejected, and the reason.
    pub rejected_join: Option<String>,
    /// The effective value of `always-primary`: this node's setting, or else the cluster's.
    pub is_always_primary: bool,
    /// The effective value of `cluster-direct-routing`: this node's setting, or else the cluster's.
    pub has_direct_routing: bool,
    /// Describes the members that cannot catch up, the cause and a remedy. The leader sends this
    /// text to all members.
    pub not_catching_up: Option<String>,
    /// How many milliseconds the leader's wall clock is ahead of the clock used for key expiry, or
    /// negative if it is behind. Only set on the leader.
    pub clock_ahead_ms: i64,
    /// The current term.
    pub term: u64,
    /// The leader's Raft ID, or 0 if no leader is known.
    pub leader: u64,
    /// The Raft ID of the last leader that this node could reach, or 0 if there was none.
    pub last_leader: u64,
    /// True if this node has been unable to reach a leader for longer than a normal failover.
    /// Clients should use other nodes.
    pub is_cut_off: bool,
    /// True if this node is cut off, and cannot rely on other members to relay pub/sub messages.
    pub is_isolated: bool,
    /// Set while this node's wall clock is far from the majority's: the Unix milliseconds that the
    /// majority's clocks showed when this node's boot time clock was zero.
    pub majority_epoch_ms: Option<i64>,
    /// Highest committed index.
    pub commit: u64,
    /// Highest applied index.
    pub applied: u64,
    /// First index in the log.
    pub log_first: u64,
    /// Last index in the log.
    pub log_last: u64,
    /// Bytes of the log on disk.
    pub log_bytes: u64,
    /// The number of log segment files.
    pub log_segments: u64,
    /// The number of log fsyncs since startup.
    pub fsyncs: u64,
    /// The 99th percentile of the log's fsync latency, in microseconds.
    pub fsync_p99_us: u64,
    /// Set if the log's disk is too slow for this node to be a good leader. Contains the
    /// explanation.
    pub disk_slow: Option<String>,
    /// The last snapshot's index.
    pub snapshot_index: u64,
    /// The last snapshot's size.
    pub snapshot_bytes: u64,
    /// Snapshots made since start.
    pub snapshots_made: u64,
    /// The number of outgoing snapshot transfers that the node has begun since startup.
    pub snapshots_sent: u64,
    /// Snapshots received since start.
    pub snapshots_installed: u64,
    /// The number of scrubs since startup. A scrub rereads and verifies all data.
    pub scrubs: u64,
    /// The log index at which this node's data was last compared with the other members' data.
    pub scrub_index: u64,
    /// For a snapshot that is being received: the bytes so far, and the total if known.
    pub snapshot_arriving: Option<(u64, Option<u64>)>,
    /// The digest of all changes up to `applied`.
    pub digest: u64,
    /// The last timestamp applied, Unix milliseconds.
    pub stamp_ms: u64,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// The policy for members, if there is one.
    pub policy: Option<crate::MemberPolicy>,
    /// The status of each shard, or empty if the cluster is unsharded. In a sharded cluster, the
    /// key counts of this `Status` cover the whole cluster, and other totals and alarms cover this
    /// node. The role, members and log indexes refer to the root group.
    pub shards: Vec<crate::shards::ShardStatus>,
    /// The target placement of the shards and each node's resource usage, if the cluster is
    /// sharded.
    pub layout: Option<crate::placement::LayoutStatus>,
    /// Engine kind, "memory" or "disk".
    pub engine: &'static str,
    /// Records in the engine.
    pub engine_records: u64,
    /// Payload bytes in the engine.
    pub engine_payload_bytes: u64,
    /// Estimated resident bytes of the engine.
    pub engine_memory_bytes: u64,
    /// Engine memory that is waiting to be freed. It does not count towards the memory limit.
    pub engine_waiting_bytes: u64,
    /// The engine's memory that is kept only for a snapshot, a backup or a long read.
    pub engine_held_bytes: u64,
    /// The number of allocations and of keys in flushed databases that are waiting to be freed.
    pub engine_waiting: u64,
    /// Bytes of the engine's files; 0 for an engine in memory.
    pub engine_disk_bytes: u64,
    /// The last entry up to which the engine's state is durable without the log; 0 for an engine in
    /// memory.
    pub engine_durable: u64,
    /// Flushes to the disk since the start.
    pub engine_flushes: u64,
    /// How many sorted runs on the disk a cold read may have to search.
    pub engine_runs: u64,
    /// The number of disk reads that blocked the event loop.
    pub engine_waited_reads: u64,
    /// Reads that had to wait for the disk since the start.
    pub cold_reads: u64,
    /// The number of log entries and reads whose scripts were restarted on a worker thread.
    pub script_reruns: u64,
    /// The effective memory limit for writes that add data, which is the smallest limit of all
    /// members.
    pub max_memory_bytes: u64,
    /// True if versioned keys can still grow while Redis keys are at the memory limit.
    pub has_versioned_reserve: bool,
    /// The eviction settings that apply when the memory limit is reached.
    pub eviction: crate::EvictionSettings,
    /// Whether this Raft group has a key that may be evicted: the key must match one of the
    /// configured cache prefixes, and the eviction policy must allow evicting it. `None` if no
    /// cache prefixes are configured.
    pub can_evict_caches: Option<bool>,
    /// True while key expiry is suspended because an import is in progress.
    pub holds_expiry: bool,
    /// True while requests on versioned keys are refused because an import from etcd is in
    /// progress.
    pub imports_versioned: bool,
    /// For each logical database with keys: its number, the number of keys, and the number of keys
    /// with an expiry.
    pub databases: Vec<(u8, u64, u64)>,
    /// True if keys of flushed databases, or elements of deleted collections, have not been freed
    /// yet.
    pub has_garbage: bool,
    /// Write commands applied since start, except for those that were replayed from the log.
    pub writes: u64,
    /// Read commands served since start.
    pub reads: u64,
    /// Commands forwarded to the leader since start.
    pub forwarded: u64,
    /// Entries applied since start.
    pub entries: u64,
    /// ReadIndex rounds started since start.
    pub read_rounds: u64,
    /// Keys that were removed because they had expired.
    pub expired_keys: u64,
    /// Keys that were evicted.
    pub evicted_keys: u64,
    /// Reads that found their key.
    pub keyspace_hits: u64,
    /// Reads that did not find their key.
    pub keyspace_misses: u64,
    /// Keys of flushed databases, and deleted large collections, that were freed in the background.
    pub lazily_freed: u64,
    /// The number of scripts in the EVALSHA script cache.
    pub scripts: u64,
    /// The memory of the Lua interpreters, excluding those on worker threads.
    pub lua_memory_bytes: u64,
    /// Per-command counts of the calls made by scripts that ran on this node.
    pub script_calls: Vec<ScriptCalls>,
    /// In an unsharded cluster, the cross-slot requests that would fail after sharding. The count
    /// covers this node, and the names cover all members.
    pub cross_slot: crate::scope::CrossSlotReport,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// Elections this node has won since start.
    pub elections_won: u64,
    /// The number of leader changes that this node has seen since startup, including elections that
    /// it won.
    pub leader_changes: u64,
    /// The status of scheduled backups, or `None` if this node has no backup schedule.
    pub backup: Option<crate::backup::BackupStatus>,
}

impl Status {
    /// Returns true if the node's memory usage causes writes that add data to fail with `-OOM`.
    pub fn is_over_memory(&self) -> bool {
        let max = self.max_memory_bytes;
        let used = self.engine_memory_bytes.saturating_sub(self.engine_waiting_bytes);
        self.engine == "memory" && max > 0 && used > max && !self.can_evict()
    }

    /// Returns true if any key is eligible for eviction under the eviction policy.
    pub fn can_evict(&self) -> bool {
        if let Some(has_victims) = self.can_evict_caches {
            return has_victims || self.shard_members().any(Self::can_evict);
        }
        let policy = self.eviction.policy;
        let has_victims = |(_, keys, expiring): &(u8, u64, u64)| {
            *(if policy.is_volatile() { expiring } else { keys }) > 0
        };
        policy.evicts() && self.databases.iter().any(has_victims)
    }

    /// Returns the status of each shard replica on this node.
    pub fn shard_members(&self) -> impl Iterator<Item = &Self> {
        self.shards.iter().filter_map(|shard| shard.member.as_deref())
    }

    /// Returns the total number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.databases.iter().map(|(_, keys, _)| keys).sum()
    }

    /// Returns the size of the data in memory or, with the disk engine, in the engine's files.
    pub fn data_bytes(&self) -> u64 {
        if self.engine == "memory" { self.engine_memory_bytes } else { self.engine_disk_bytes }
    }

    /// Returns the disk space used by the log, the snapshot and the engine.
    pub fn disk_bytes(&self) -> u64 {
        self.log_bytes + self.snapshot_bytes + self.engine_disk_bytes
    }

    /// Returns the first alarm that causes this node to refuse writes.
    pub fn refusal(&self) -> Option<&Alarm> {
        self.alarms.iter().find(|it| it.kind.refuses_writes() && it.scope != AlarmScope::OtherNodes)
    }
}
