//! A member's view of itself and its group: plain figures, which the lower crates pass up.

use crate::CommandId;
use crate::alarm::{Alarm, AlarmScope};

/// The version of Redis that a node says it is.
pub const REDIS_VERSION: &str = "7.4.0";

/// How often scripts have called a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptCalls {
    /// The command.
    pub command: CommandId,
    /// All calls.
    pub calls: u64,
    /// The calls that were answered with an error.
    pub failed: u64,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Not a member of any cluster yet: waits until a member adds it.
    Waiting,
    /// Receives the log, but has no vote.
    Learner,
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
    /// Has stopped for good; the reason is in [`Status::stopped`].
    Stopped,
}

impl Role {
    /// The word for INFO, tables and JSON.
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
    /// Its number within the group; never reused.
    pub node: u64,
    /// Its name, as given with `--id`.
    pub id: String,
    /// `host:port` for clients.
    pub addr: String,
    /// `host:port` for other members.
    pub peer_addr: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// True while it is not known to have applied what was committed a few seconds ago.
    pub is_catching_up: bool,
    /// The last log index that it certainly has on disk (for other members, only the leader knows
    /// this).
    pub matched: u64,
    /// How many entries it lacks, compared with the leader.
    pub lag: u64,
    /// True if it was heard of within an election timeout (for other members, only the leader knows
    /// this).
    pub alive: bool,
    /// For how many milliseconds the reporting node could not reach it; 0 if it can.
    pub silent_ms: u64,
    /// The plan for it, if it is a learner.
    pub wish: Wish,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// True for a learner that the [policy](Status::policy) keeps waiting, although it wants a
    /// vote.
    pub is_spare: bool,
}

/// The plan for a learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wish {
    /// It gets a vote when it has caught up.
    #[default]
    Vote,
    /// It stays a learner until somebody promotes it.
    StaysLearner,
    /// When it has caught up, it replaces the member with this number.
    Replaces(u64),
}

impl Wish {
    /// The word for JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::StaysLearner => "learner",
            Self::Replaces(_) => "replace",
        }
    }

    /// The member that it will replace.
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
    /// This node's number; 0 while it is in no cluster.
    pub node: u64,
    /// `host:port` for others.
    pub addr: String,
    /// The cluster's id in hexadecimal; empty while in no cluster.
    pub cluster: String,
    /// The format that the cluster writes; 0 while in no cluster.
    pub format: u64,
    /// The highest format that this node supports.
    pub format_highest: u64,
    /// The group.
    pub group: u64,
    /// Its role.
    pub role: Role,
    /// True while it loads its data after a start, and can't serve anyone yet.
    pub loading: bool,
    /// Why it stopped.
    pub stopped: Option<String>,
    /// What it waits for while it is in no cluster.
    pub waits_for: Option<String>,
    /// True when a member has refused to add it. The reason is in [`Status::waits_for`], and
    /// somebody must correct it.
    pub is_refused: bool,
    /// The lasting troubles of this node, and of the members that it hears.
    pub alarms: Vec<Alarm>,
    /// The members for which an operator has raised etcd's alarm NOSPACE; 0 stands for all.
    pub raised_alarms: Vec<u64>,
    /// Why this node's own disk takes no writes: it is full, or too slow.
    pub read_only: Option<String>,
    /// The problem that keeps a member from serving, and what to do. For example, the others refuse
    /// it, or its state differs from theirs.
    pub trouble: Option<String>,
    /// The seed nodes that belong to other clusters, with their addresses and clusters.
    pub other_clusters: Option<String>,
    /// The members that can't catch up, why not, and what to do. The leader tells this to all.
    pub not_catching_up: Option<String>,
    /// On the leader: by how many milliseconds its wall clock is ahead of the time by which keys
    /// expire; negative if it is behind.
    pub clock_ahead_ms: i64,
    /// The current term.
    pub term: u64,
    /// The leader's number; 0 when none is known.
    pub leader: u64,
    /// The number of the last leader that this node could reach; 0 if there was none yet.
    pub last_leader: u64,
    /// True when this node has not reached a leader for longer than a change of leaders takes.
    /// Clients should go to other nodes.
    pub is_cut_off: bool,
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
    /// Segments of the log.
    pub log_segments: u64,
    /// Syncs of the log since start.
    pub fsyncs: u64,
    /// Their 99th percentile, microseconds.
    pub fsync_p99_us: u64,
    /// Why the log's disk makes this node a bad leader.
    pub disk_slow: Option<String>,
    /// The last snapshot's index.
    pub snapshot_index: u64,
    /// The last snapshot's size.
    pub snapshot_bytes: u64,
    /// Snapshots made since start.
    pub snapshots_made: u64,
    /// Snapshots that it has begun to send since start.
    pub snapshots_sent: u64,
    /// Snapshots received since start.
    pub snapshots_installed: u64,
    /// Times that all data was read again since start.
    pub scrubs: u64,
    /// The index at which the data was last compared with those of the other members.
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
    /// The shards, if the cluster has any. Keys are then those of the whole cluster, other amounts
    /// and alarms those of the machine; role, members and indexes are the root's.
    pub shards: Vec<crate::shards::ShardStatus>,
    /// With shards: where they should be, and how full the machines are.
    pub layout: Option<crate::placement::LayoutStatus>,
    /// Engine kind, "memory" or "disk".
    pub engine: &'static str,
    /// Records in the engine.
    pub engine_records: u64,
    /// Payload bytes in the engine.
    pub engine_payload_bytes: u64,
    /// Estimated resident bytes of the engine.
    pub engine_memory_bytes: u64,
    /// The engine's memory that only waits to be freed. It does not count towards the limit.
    pub engine_waiting_bytes: u64,
    /// The engine's memory that is kept only for a snapshot, a backup or a long read.
    pub engine_held_bytes: u64,
    /// How many parts of memory and keys of flushed databases wait to be freed.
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
    /// Reads of the disk for which the node's main thread had to wait.
    pub engine_waited_reads: u64,
    /// Reads that had to wait for the disk since the start.
    pub cold_reads: u64,
    /// Entries and reads whose scripts were restarted on another thread.
    pub script_reruns: u64,
    /// The present limit for writes that add data: the smallest limit of all members.
    pub max_memory_bytes: u64,
    /// What is evicted beyond that limit.
    pub eviction: crate::EvictionSettings,
    /// No key expires, because an import has not ended.
    pub holds_expiry: bool,
    /// Versioned keys are refused, because an import from etcd has not ended.
    pub imports_versioned: bool,
    /// For each logical database with keys: its number, the number of keys, and the number of keys
    /// with an expiry.
    pub databases: Vec<(u8, u64, u64)>,
    /// Keys of flushed databases, or elements of deleted collections, are still stored.
    pub has_garbage: bool,
    /// Write commands applied since start.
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
    /// Scripts that EVALSHA finds.
    pub scripts: u64,
    /// What the scripts that ran on this node have called.
    pub script_calls: Vec<ScriptCalls>,
    /// Without shards: the requests that they would refuse. The count is this node's, the names are
    /// those of all members.
    pub cross_slot: crate::scope::CrossSlot,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// Elections this node has won since start.
    pub elections_won: u64,
    /// Leaders that this node has followed or been since start.
    pub leader_changes: u64,
    /// The scheduled backups; `None` if this node has no schedule.
    pub backup: Option<crate::backup::BackupStatus>,
}

impl Status {
    /// Whether writes that add data are answered with `-OOM`, by the node's own rule.
    pub fn is_over_memory(&self) -> bool {
        let max = self.max_memory_bytes;
        let used = self.engine_memory_bytes.saturating_sub(self.engine_waiting_bytes);
        self.engine == "memory" && max > 0 && used > max && !self.can_evict()
    }

    /// True when there are keys that the policy allows to evict.
    pub fn can_evict(&self) -> bool {
        let policy = self.eviction.policy;
        let has_victims = |(_, keys, expiring): &(u8, u64, u64)| {
            *(if policy.is_volatile() { expiring } else { keys }) > 0
        };
        policy.evicts() && self.databases.iter().any(has_victims)
    }

    /// This machine's members of the shards.
    pub fn shard_members(&self) -> impl Iterator<Item = &Self> {
        self.shards.iter().filter_map(|shard| shard.member.as_deref())
    }

    /// The keys of all databases.
    pub fn keys(&self) -> u64 {
        self.databases.iter().map(|(_, keys, _)| keys).sum()
    }

    /// The size of the data: in memory, or with the disk engine in its files.
    pub fn data_bytes(&self) -> u64 {
        if self.engine == "memory" { self.engine_memory_bytes } else { self.engine_disk_bytes }
    }

    /// What the log, the snapshot and the engine take on the disk.
    pub fn disk_bytes(&self) -> u64 {
        self.log_bytes + self.snapshot_bytes + self.engine_disk_bytes
    }

    /// The first alarm because of which writes through this node are refused.
    pub fn refusal(&self) -> Option<&Alarm> {
        self.alarms.iter().find(|it| it.kind.refuses_writes() && it.scope != AlarmScope::OtherNodes)
    }
}
