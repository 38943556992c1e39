//! Lists the settings that a request can change on a running node, one row for each setting.

use std::time::Duration;

use super::{Definition, FieldAccessor, Kind, SettingOwner};
use crate::duration::{MILLISECOND, SECOND};

/// The current values of the settings that a node's Raft groups use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveSettings {
    /// The memory limit for the data, or `u64::MAX` for no limit.
    pub max_memory_bytes: u64,
    /// The limit on the history of versioned keys, or `None` for the default.
    pub history_bytes: Option<u64>,
    /// How long writes wait for a running script before they are rejected. Zero disables the limit.
    pub busy_reply_threshold: Duration,
}

/// All settings that can be changed at runtime.
pub const ALL: &[Definition] = &[
    MAX_MEMORY,
    MAX_MEMORY_POLICY,
    HISTORY_SIZE,
    BUSY_REPLY_THRESHOLD,
    MAX_CONNECTIONS,
    LOG_LEVEL,
    BACKUP_EVERY,
    BACKUP_KEEP,
    BACKUP_KEEP_DAILY,
    BACKUP_KEEP_WEEKLY,
    BACKUP_KEEP_BEFORE_LOSS,
    BACKUP_MAX_AGE,
    ARCHIVE_EVERY,
    ACLLOG_MAX_LEN,
    CLIENT_OUTPUT_BUFFER_LIMIT,
    LATENCY_MONITOR_THRESHOLD,
    LFU_DECAY_TIME,
    LFU_LOG_FACTOR,
    MAXMEMORY_SAMPLES,
    NOTIFY_KEYSPACE_EVENTS,
    SLOWLOG_LOG_SLOWER_THAN,
    SLOWLOG_MAX_LEN,
    TCP_KEEPALIVE,
    TIMEOUT,
    TRACKING_TABLE_MAX_KEYS,
];

/// The memory limit. The flag has a minimum, because even an empty node uses some memory.
pub const MAX_MEMORY: Definition = Definition::flag(
    "max-memory",
    "SIZE",
    "The memory limit for the data. Above the limit, the cluster rejects writes that add data, or \
     evicts keys according to --max-memory-policy. The lowest limit among the members that use the \
     memory engine applies to the whole cluster. With either engine, this setting also sizes the \
     clients' buffer pool, and limits the memory for large replies and for the results of COPY \
     and of STORE commands such as SUNIONSTORE. Minimum: 1mb. Default: three quarters of the \
     host's memory or of the cgroup limit, whichever is lower. A flag, variable or configuration \
     file can also specify a percentage of that memory, such as 50%.",
    SettingOwner::Node(FieldAccessor {
        get: |live| if live.max_memory_bytes == u64::MAX { 0 } else { live.max_memory_bytes },
        set: |live, bytes| live.max_memory_bytes = if bytes == 0 { u64::MAX } else { bytes },
    }),
)
.in_redis("maxmemory")
.kind(Kind::Size { bytes_min: 1 << 20 });

/// The eviction policy.
pub const MAX_MEMORY_POLICY: Definition = Definition::flag(
    "max-memory-policy",
    "POLICY",
    "The eviction policy for data that exceeds --max-memory. noeviction rejects writes instead of \
     evicting keys. The allkeys policies evict the least recently used keys (allkeys-lru), the \
     least frequently used keys (allkeys-lfu), the least recently modified keys (allkeys-lrm) or \
     random keys (allkeys-random). volatile-lru, volatile-lfu, volatile-lrm and volatile-random do \
     the same, but evict only keys that have a TTL. volatile-ttl evicts the keys that expire \
     soonest. Use the same value on all members.",
    SettingOwner::Cluster,
)
.in_redis("maxmemory-policy")
.default("noeviction");

/// The limit on the history of versioned keys.
pub const HISTORY_SIZE: Definition = Definition::flag(
    "history-size",
    "SIZE",
    "The maximum size of the history of versioned (etcd) keys. The oldest revisions are compacted \
     when the history exceeds this size, or when memory or disk space is about to run out. Use the \
     same value on all members. Minimum: 64kb. Default: a quarter of --max-memory, or 1gb if all \
     members use the disk engine.",
    SettingOwner::Node(FieldAccessor {
        get: |live| live.history_bytes.unwrap_or_default(),
        set: |live, bytes| live.history_bytes = (bytes > 0).then_some(bytes),
    }),
)
.kind(Kind::Size { bytes_min: 64 * 1024 });

/// How long writes wait for a script.
pub const BUSY_REPLY_THRESHOLD: Definition = Definition::flag(
    "busy-reply-threshold",
    "MS",
    "How long a script or function can run on the leader before other writes fail with BUSY. Until \
     then, writes wait for the script. The leader's value applies. A number without a unit is in \
     milliseconds. With 0, writes always wait.",
    SettingOwner::Node(FieldAccessor {
        get: |live| u64::try_from(live.busy_reply_threshold.as_millis()).unwrap_or(u64::MAX),
        set: |live, ms| live.busy_reply_threshold = Duration::from_millis(ms),
    }),
)
.in_redis("busy-reply-threshold")
.alias("lua-time-limit")
.kind(Kind::Milliseconds)
.default("5000");

/// The connection limit. The largest accepted value exceeds the number of ports on any machine.
pub const MAX_CONNECTIONS: Definition = Definition::flag(
    "max-connections",
    "NUMBER",
    "The maximum number of Redis client connections, from 1 to 1000000.",
    SettingOwner::FrontEnd,
)
.in_redis("maxclients")
.kind(Kind::Number { min: 1, max: 1_000_000 })
.default("10000");

/// The log filter.
pub const LOG_LEVEL: Definition = Definition::flag(
    "log-level",
    "LEVEL",
    "The log level: error, warn, info, debug or trace. You can also set a level per crate (a \
     component of Quorate), as in info,quorate_node=debug. If you list only crates, the remaining \
     crates log at info. Logs are written to standard error.",
    SettingOwner::Log,
)
.in_redis("loglevel")
.default("info");

/// The interval between backups.
pub const BACKUP_EVERY: Definition = Definition::flag(
    "backup-every",
    "TIME",
    "The interval between scheduled backups. The schedule is aligned to multiples of the interval \
     in UTC, so 1d creates a backup at midnight UTC.",
    SettingOwner::Backups,
)
.default("1h");

/// The number of recent backups to keep.
pub const BACKUP_KEEP: Definition = Definition::flag(
    "backup-keep",
    "NUMBER",
    "The number of recent scheduled backups to keep for this cluster, from 1 to 100000.",
    SettingOwner::Backups,
)
.default("24");

/// The retention of daily backups.
pub const BACKUP_KEEP_DAILY: Definition = Definition::flag(
    "backup-keep-daily",
    "NUMBER",
    "The number of daily backups to keep in addition. Among the backups that --backup-keep or \
     --backup-max-age would delete, the backup with the most keys is kept for each of this many \
     days (UTC).",
    SettingOwner::Backups,
)
.default("0");

/// The retention of weekly backups.
pub const BACKUP_KEEP_WEEKLY: Definition = Definition::flag(
    "backup-keep-weekly",
    "NUMBER",
    "The number of weekly backups to keep in addition. This works like --backup-keep-daily, and \
     covers the weeks before the daily backups. Weeks start on Monday.",
    SettingOwner::Backups,
)
.default("0");

/// The retention of backups that precede a loss of data.
pub const BACKUP_KEEP_BEFORE_LOSS: Definition = Definition::flag(
    "backup-keep-before-loss",
    "TIME",
    "How long to keep the last backup that precedes a loss of more than half of the keys in any \
     database or namespace. This protection overrides the other retention limits. 0s disables it.",
    SettingOwner::Backups,
)
.default("7d");

/// The maximum age of a backup.
pub const BACKUP_MAX_AGE: Definition = Definition::flag(
    "backup-max-age",
    "TIME",
    "Delete scheduled backups that are older than this. The newest backup and the daily and weekly \
     backups are exempt.",
    SettingOwner::Backups,
);

/// The interval at which the Raft log is archived.
pub const ARCHIVE_EVERY: Definition = Definition::flag(
    "archive-every",
    "TIME",
    "Archive the committed Raft log to the backup location at this interval, such as 10s. The \
     archive enables point-in-time recovery, in which `quorate backup restore` recovers the state \
     before any archived write since the oldest backup. If the backup location is a directory, all \
     members must share it.",
    SettingOwner::Backups,
);

/// The length of the ACL log, which must be short because `ACL LOG` replies without yielding.
pub const ACLLOG_MAX_LEN: Definition = Definition::config(
    "acllog-max-len",
    "The maximum number of denied commands and failed logins in `ACL LOG`.",
    SettingOwner::FrontEnd,
)
.kind(Kind::Number { min: 0, max: 10_000 });

/// The limits on unread output, which [`OutputLimits`](crate::buffers::OutputLimits) parses.
pub const CLIENT_OUTPUT_BUFFER_LIMIT: Definition = Definition::config(
    "client-output-buffer-limit",
    "Raises a node's limit on unread pub/sub messages, as in `pubsub 1gb 0 0`. With a size of 0, \
     that limit equals max-memory. Lower limits, soft limits and other classes have no effect.",
    SettingOwner::FrontEnd,
);

/// The threshold of the latency monitor.
pub const LATENCY_MONITOR_THRESHOLD: Definition = Definition::config(
    "latency-monitor-threshold",
    "The minimum duration of the events that `LATENCY` records. A number without a unit \
     is in milliseconds. 0 disables the latency monitor.",
    SettingOwner::FrontEnd,
)
.unit(MILLISECOND);

/// The decay of the LFU counters.
pub const LFU_DECAY_TIME: Definition = Definition::config(
    "lfu-decay-time",
    "The idle time after which LFU eviction decrements a key's access counter. The value \
     is in minutes. 0 disables the decay.",
    SettingOwner::Cluster,
);

/// The growth of the LFU counters.
pub const LFU_LOG_FACTOR: Definition = Definition::config(
    "lfu-log-factor",
    "How slowly the access counters for LFU eviction grow. A higher factor distinguishes \
     higher access rates.",
    SettingOwner::Cluster,
);

/// The sample size of eviction.
pub const MAXMEMORY_SAMPLES: Definition = Definition::config(
    "maxmemory-samples",
    "The number of keys to sample for each eviction. More samples are more accurate, but \
     use more CPU time.",
    SettingOwner::Cluster,
);

/// The classes of keyspace notifications.
pub const NOTIFY_KEYSPACE_EVENTS: Definition = Definition::config(
    "notify-keyspace-events",
    "The classes of keyspace notifications to publish, such as `Ex` for expired keys. An \
     empty value disables notifications.",
    SettingOwner::Cluster,
);

/// The threshold of the slow log.
pub const SLOWLOG_LOG_SLOWER_THAN: Definition = Definition::config(
    "slowlog-log-slower-than",
    "The minimum duration of the commands that the slow log records. A number without a \
     unit is in microseconds. A negative number disables the slow log.",
    SettingOwner::FrontEnd,
)
.unit(Duration::from_micros(1));

/// The length of the slow log.
pub const SLOWLOG_MAX_LEN: Definition = Definition::config(
    "slowlog-max-len",
    "The maximum number of entries in a node's slow log.",
    SettingOwner::FrontEnd,
);

/// The TCP keepalive time. The maximum is the largest value that Linux accepts.
pub const TCP_KEEPALIVE: Definition = Definition::config(
    "tcp-keepalive",
    "The idle time after which the node sends TCP keepalive probes to a client. A number \
     without a unit is in seconds. 0 disables the probes.",
    SettingOwner::FrontEnd,
)
.unit(SECOND)
.kind(Kind::Number { min: 0, max: 32_767 });

/// The idle timeout of connections. The maximum is the same as in Redis.
pub const TIMEOUT: Definition = Definition::config(
    "timeout",
    "The idle time after which the node closes a Redis connection. A number without a \
     unit is in seconds. 0 disables the timeout.",
    SettingOwner::FrontEnd,
)
.unit(SECOND)
.kind(Kind::Number { min: 0, max: (1 << 31) - 1 });

/// The size of the tracking table.
pub const TRACKING_TABLE_MAX_KEYS: Definition = Definition::config(
    "tracking-table-max-keys",
    "The maximum number of keys that a node tracks for client-side caching.",
    SettingOwner::FrontEnd,
)
.kind(Kind::Number { min: 0, max: i64::MAX.unsigned_abs() });
