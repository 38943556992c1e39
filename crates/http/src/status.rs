//! Serializes node and cluster status as JSON.

use std::time::Duration;

use quorate_api::Status;
use quorate_api::alarm::Alarm;
use quorate_api::backup::BackupStatus;
use quorate_api::backup::archive::{ArchiveStatus, RecoveryPoint};
use quorate_cluster::documents::members::{Leader, Member};
use quorate_cluster::documents::node::{Database, Snapshot};
use quorate_cluster::documents::policy::PolicyView;
use quorate_cluster::documents::shards::{Layout, Shard};
use serde::Serialize;

/// A status, divided into sections.
#[derive(Debug, Serialize)]
pub(crate) struct StatusView<'a> {
    id: &'a str,
    node: u64,
    addr: &'a str,
    cluster: &'a str,
    group: u64,
    role: &'static str,
    term: u64,
    leader: Option<Leader>,
    format: u64,
    format_highest: Option<u64>,
    waits_for: Option<&'a str>,
    stopped: Option<&'a str>,
    alarms: Vec<AlarmView<'a>>,
    read_only: Option<&'a str>,
    disk_slow: Option<&'a str>,
    trouble: Option<&'a str>,
    other_clusters: Option<&'a str>,
    clock_ahead_ms: i64,
    commit: u64,
    applied: u64,
    /// The state digest, in hexadecimal because many JSON parsers can't represent numbers above
    /// 2^53. Like `format_highest` and `uptime_ms`, it is null if the status comes from another
    /// node.
    digest: Option<String>,
    stamp_ms: u64,
    uptime_ms: Option<u64>,
    members: Vec<Member>,
    policy: Option<PolicyView>,
    log: LogView,
    snapshot: Snapshot,
    engine: EngineView,
    databases: Vec<Database>,
    counters: Counters,
    backup: Option<BackupView<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shards: Vec<Shard>,
    #[serde(skip_serializing_if = "Option::is_none")]
    layout: Option<Layout>,
}

#[derive(Debug, Serialize)]
struct AlarmView<'a> {
    kind: &'static str,
    affects: &'static str,
    scope: &'static str,
    members: &'a [String],
    text: &'a str,
    advice: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shards: Vec<u16>,
}

impl<'a> From<&'a Alarm> for AlarmView<'a> {
    fn from(Alarm { kind, scope, members, text, advice, shards }: &'a Alarm) -> Self {
        let shards = shards.iter().map(|shard| shard.0).collect();
        let (affects, scope) = (kind.affects(), scope.as_str());
        Self { kind: kind.as_str(), affects, scope, members, text, advice, shards }
    }
}

/// The scheduled backups.
#[derive(Debug, Serialize)]
struct BackupView<'a> {
    destination: &'a str,
    every_ms: u64,
    last: Option<LastBackup<'a>>,
    failure: Option<BackupFailure<'a>>,
    overdue: bool,
    archive: Option<ArchiveView<'a>>,
}

#[derive(Debug, Serialize)]
struct ArchiveView<'a> {
    every_ms: u128,
    index: Option<u64>,
    by: Option<&'a str>,
    lag_ms: u64,
    overdue: bool,
    failure: Option<&'a str>,
    gap: Option<ArchiveGap>,
    restorable: Option<RestorableSpan>,
}

#[derive(Debug, Serialize)]
struct ArchiveGap {
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<u16>,
    first: u64,
    last: u64,
}

#[derive(Debug, Serialize)]
struct RestorableSpan {
    from_index: u64,
    from_ms: u64,
    to_index: u64,
    to_ms: u64,
}

impl<'a> From<(Duration, &'a ArchiveStatus)> for ArchiveView<'a> {
    fn from((every, it): (Duration, &'a ArchiveStatus)) -> Self {
        let span = |(from, to): (RecoveryPoint, RecoveryPoint)| RestorableSpan {
            from_index: from.index,
            from_ms: from.at_ms,
            to_index: to.index,
            to_ms: to.at_ms,
        };
        let (gap, shard) = (it.gap.filter(|gap| gap.first > 0), it.shard_of_gap.map(|it| it.0));
        Self {
            every_ms: every.as_millis(),
            index: it.end.map(|end| end.index),
            by: Some(it.by.as_str()).filter(|by| !by.is_empty()),
            lag_ms: it.lag_ms,
            overdue: it.is_overdue,
            failure: it.failure.as_deref(),
            gap: gap.map(|gap| ArchiveGap { shard, first: gap.first, last: gap.last }),
            restorable: it.restorable.map(span),
        }
    }
}

#[derive(Debug, Serialize)]
struct LastBackup<'a> {
    at_ms: u64,
    index: u64,
    bytes: u64,
    name: &'a str,
    by: &'a str,
    place: &'a str,
}

#[derive(Debug, Serialize)]
struct BackupFailure<'a> {
    at_ms: u64,
    by: &'a str,
    reason: &'a str,
}

impl<'a> From<&'a BackupStatus> for BackupView<'a> {
    fn from(BackupStatus { schedule, history, is_overdue, archive, .. }: &'a BackupStatus) -> Self {
        Self {
            destination: &schedule.destination,
            every_ms: schedule.every_ms(),
            last: history.last.as_ref().map(|last| LastBackup {
                at_ms: last.at_ms,
                index: last.index,
                bytes: last.bytes,
                name: &last.name,
                by: &last.by,
                place: &last.place,
            }),
            failure: history.failure.as_ref().map(|failure| BackupFailure {
                at_ms: failure.at_ms,
                by: &failure.by,
                reason: &failure.reason,
            }),
            overdue: *is_overdue,
            archive: schedule.archive_every.zip(archive.as_ref()).map(ArchiveView::from),
        }
    }
}

/// The leader's view of the cluster. It contains only the fields that the leader sends to every
/// member, so that all nodes return the same response.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterView<'a> {
    id: &'a str,
    node: u64,
    addr: &'a str,
    cluster: &'a str,
    group: u64,
    role: &'static str,
    term: u64,
    leader: Option<Leader>,
    format: u64,
    commit: u64,
    applied: u64,
    stamp_ms: u64,
    members: Vec<Member>,
    policy: Option<PolicyView>,
    log: LogRange,
    /// The shards as the responding node sees them, because each shard has its own leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) shards: Vec<Shard>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) layout: Option<Layout>,
}

/// The first and the last entry of a log.
#[derive(Debug, Serialize)]
struct LogRange {
    first: u64,
    last: u64,
}

impl<'a> From<&'a Status> for ClusterView<'a> {
    fn from(status: &'a Status) -> Self {
        Self {
            id: &status.id,
            node: status.node,
            addr: &status.addr,
            cluster: &status.cluster,
            group: status.group,
            role: status.role.as_str(),
            term: status.term,
            leader: Leader::of(status),
            format: status.format,
            commit: status.commit,
            applied: status.applied,
            stamp_ms: status.stamp_ms,
            members: status.members.iter().map(Member::from).collect(),
            policy: status.policy.as_ref().map(PolicyView::from),
            log: LogRange { first: status.log_first, last: status.log_last },
            shards: Vec::new(),
            layout: None,
        }
    }
}

#[derive(Debug, Serialize)]
struct LogView {
    first: u64,
    last: u64,
    bytes: u64,
    segments: u64,
    fsyncs: u64,
    fsync_p99_us: u64,
}

#[derive(Debug, Serialize)]
struct EngineView {
    kind: &'static str,
    records: u64,
    payload_bytes: u64,
    memory_bytes: u64,
    max_memory_bytes: u64,
}

#[derive(Debug, Serialize)]
struct Counters {
    writes: u64,
    reads: u64,
    forwarded: u64,
    entries: u64,
    read_rounds: u64,
    expired_keys: u64,
    keyspace_hits: u64,
    keyspace_misses: u64,
    elections_won: u64,
}

impl<'a> From<&'a Status> for StatusView<'a> {
    fn from(status: &'a Status) -> Self {
        // Every node knows its own highest format, so 0 means that another node sent this status.
        let told = status.format_highest > 0;
        Self {
            id: &status.id,
            node: status.node,
            addr: &status.addr,
            cluster: &status.cluster,
            group: status.group,
            role: status.role.as_str(),
            term: status.term,
            leader: Leader::of(status),
            format: status.format,
            format_highest: Some(status.format_highest).filter(|format| *format > 0),
            waits_for: status.waits_for.as_deref(),
            stopped: status.stopped.as_deref(),
            alarms: status.alarms.iter().map(AlarmView::from).collect(),
            read_only: status.read_only.as_deref(),
            disk_slow: status.disk_slow.as_deref(),
            trouble: status.trouble.as_deref(),
            other_clusters: status.other_clusters.as_deref(),
            clock_ahead_ms: status.clock_ahead_ms,
            commit: status.commit,
            applied: status.applied,
            digest: told.then(|| format!("{:016x}", status.digest)),
            stamp_ms: status.stamp_ms,
            uptime_ms: told.then_some(status.uptime_ms),
            members: status.members.iter().map(Member::from).collect(),
            policy: status.policy.as_ref().map(PolicyView::from),
            log: LogView::from(status),
            snapshot: Snapshot::from(status),
            engine: EngineView::from(status),
            databases: databases(status),
            backup: status.backup.as_ref().map(BackupView::from),
            counters: Counters::from(status),
            shards: Shard::all_of(status),
            layout: Layout::of(status),
        }
    }
}

fn databases(status: &Status) -> Vec<Database> {
    let databases = status.databases.iter();
    databases.map(|&(db, keys, expires)| Database { db, keys, expires }).collect()
}

impl From<&Status> for LogView {
    fn from(status: &Status) -> Self {
        Self {
            first: status.log_first,
            last: status.log_last,
            bytes: status.log_bytes,
            segments: status.log_segments,
            fsyncs: status.fsyncs,
            fsync_p99_us: status.fsync_p99_us,
        }
    }
}

impl From<&Status> for EngineView {
    fn from(status: &Status) -> Self {
        Self {
            kind: status.engine,
            records: status.engine_records,
            payload_bytes: status.engine_payload_bytes,
            memory_bytes: status.engine_memory_bytes,
            max_memory_bytes: status.max_memory_bytes,
        }
    }
}

impl From<&Status> for Counters {
    fn from(status: &Status) -> Self {
        Self {
            writes: status.writes,
            reads: status.reads,
            forwarded: status.forwarded,
            entries: status.entries,
            read_rounds: status.read_rounds,
            expired_keys: status.expired_keys,
            keyspace_hits: status.keyspace_hits,
            keyspace_misses: status.keyspace_misses,
            elections_won: status.elections_won,
        }
    }
}
