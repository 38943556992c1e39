//! Converts a node's status into metrics.

use std::time::Duration;

use super::{Figures, Kind, seconds};
use crate::alarm::AlarmKind;
use crate::counters::Category;
use crate::status::{Role, Status};

impl Figures {
    /// Creates the metrics for a node with the given `status` and software `version`.
    pub fn of(status: &Status, version: &str) -> Self {
        let mut figures = Self::default();
        identity(&mut figures, status, version);
        for describe in [alarms, consensus, policy, members, log, data, traffic, backups, archive] {
            describe(&mut figures, status);
        }
        super::of_shards::describe(&mut figures, status);
        figures
    }
}

const ROLES: [Role; 6] =
    [Role::Waiting, Role::Learner, Role::Follower, Role::Candidate, Role::Leader, Role::Stopped];

fn counters(figures: &mut Figures, status: &Status, category: Category) {
    for counter in category.counters() {
        if let Some((name, help)) = counter.metric {
            figures.counter(name, help, counter.value(status));
        }
    }
}

fn identity(figures: &mut Figures, status: &Status, version: &str) {
    figures.begin("info", Kind::Gauge, "Always 1. The labels identify this node.");
    figures.labelled(
        &[
            ("version", version),
            ("id", &status.id),
            ("cluster", &status.cluster),
            ("engine", status.engine),
        ],
        1,
    );
    figures.begin("role", Kind::Gauge, "1 for this node's current Raft role, 0 for other roles.");
    for role in ROLES {
        figures.labelled(&[("role", role.as_str())], u8::from(role == status.role));
    }
    figures.gauge("uptime_seconds", "Time since the node started.", thousandths(status.uptime_ms));
    let read_only = u8::from(status.read_only.is_some() || status.refusal().is_some());
    figures.gauge(
        "read_only",
        "1 while writes through this node are refused. quorate_alarm shows the cause.",
        read_only,
    );
    figures.gauge(
        "expiry_held",
        "1 while key expiration is suspended by an unfinished import.",
        u64::from(status.holds_expiry),
    );
}

fn alarms(figures: &mut Figures, status: &Status) {
    let help = "1 while an alarm of this kind is active. The members label locates its cause.";
    figures.begin("alarm", Kind::Gauge, help);
    for kind in AlarmKind::ALL {
        let alarm = status.alarms.iter().find(|alarm| alarm.kind == kind);
        let members = alarm.map(|alarm| alarm.members.join(" ")).unwrap_or_default();
        let labels = [("kind", kind.as_str()), ("affects", kind.affects()), ("members", &members)];
        figures.labelled(&labels, u8::from(alarm.is_some()));
    }
}

fn consensus(figures: &mut Figures, status: &Status) {
    let has_leader = u8::from(status.leader != 0);
    figures.gauge("has_leader", "1 when this node knows a leader.", has_leader);
    figures.gauge("term", "The current Raft term.", status.term);
    figures.gauge("commit_index", "Highest committed log index.", status.commit);
    figures.gauge("applied_index", "Highest applied log index.", status.applied);
    counters(figures, status, Category::Engine);
    counters(figures, status, Category::Elections);
    counters(figures, status, Category::Consensus);
    figures.gauge("members", "Number of members in the Raft group.", status.members.len());
    let voters = status.members.iter().filter(|member| member.voter).count();
    figures.gauge("voters", "Number of voting members.", voters);
    figures.begin(
        "member_is_leader",
        Kind::Gauge,
        "1 for the member that this node considers the leader.",
    );
    for member in &status.members {
        figures.labelled(&[("member", &member.id)], u8::from(member.leader));
    }
}

fn policy(figures: &mut Figures, status: &Status) {
    let wanted = status.policy.as_ref().map(|policy| policy.voters as u64);
    figures.gauge_if_known(
        "policy_voters",
        "Number of voters that the member policy requires.",
        wanted,
    );
    let spares = status.members.iter().filter(|it| it.is_spare && it.alive).count();
    figures.gauge("spares", "Reachable spares: learners that can replace a voter.", spares);
    figures.begin("member_zone", Kind::Gauge, "The zone of each member that has one; always 1.");
    for member in status.members.iter().filter(|member| !member.zone.is_empty()) {
        figures.labelled(&[("member", &member.id), ("zone", &member.zone)], 1);
    }
}

/// Only the leader knows the replication progress of the other members.
fn members(figures: &mut Figures, status: &Status) {
    let leads = status.role == Role::Leader;
    // The leaders of shards add their samples later.
    if !leads && status.shards.is_empty() {
        return;
    }
    let known = if leads { status.members.as_slice() } else { &[] };
    figures.begin(
        "member_matched_index",
        Kind::Gauge,
        "Highest log index that the member has stored on disk.",
    );
    for member in known {
        figures.labelled(&[("member", &member.id)], member.matched);
    }
    figures.begin(
        "member_lag_entries",
        Kind::Gauge,
        "Entries by which the member is behind the leader.",
    );
    // The lag of a member is unknown until it has responded to this leader.
    for member in known.iter().filter(|member| member.matched > 0) {
        figures.labelled(&[("member", &member.id)], member.lag);
    }
    figures.begin(
        "member_alive",
        Kind::Gauge,
        "1 if the leader has heard from the member within an election timeout.",
    );
    for member in known {
        figures.labelled(&[("member", &member.id)], u8::from(member.alive));
    }
}

fn log(figures: &mut Figures, status: &Status) {
    figures.gauge("log_first_index", "First index in the log.", status.log_first);
    figures.gauge("log_last_index", "Last index in the log.", status.log_last);
    figures.gauge("log_bytes", "Bytes of the log on disk.", status.log_bytes);
    figures.gauge("log_segments", "Number of log segment files.", status.log_segments);
    counters(figures, status, Category::Log);
    let p99 = seconds(Duration::from_micros(status.fsync_p99_us));
    figures.gauge(
        "log_fsync_p99_seconds",
        "99th percentile latency of the last 256 log fsyncs, regardless of their age.",
        p99,
    );
    figures.gauge("snapshot_index", "Log index of the last snapshot.", status.snapshot_index);
    figures.gauge("snapshot_bytes", "Size of the last snapshot.", status.snapshot_bytes);
    counters(figures, status, Category::Snapshots);
    figures.gauge(
        "scrub_index",
        "Log index at which the members last compared all data.",
        status.scrub_index,
    );
}

fn data(figures: &mut Figures, status: &Status) {
    figures.gauge(
        "engine_records",
        "Records in the storage engine. The disk engine's estimate includes overwritten records.",
        status.engine_records,
    );
    figures.gauge(
        "engine_payload_bytes",
        "Bytes of stored data. The disk engine's estimate includes overwritten records.",
        status.engine_payload_bytes,
    );
    figures.gauge(
        "engine_memory_bytes",
        "Estimated memory usage of the storage engine.",
        status.engine_memory_bytes,
    );
    figures.gauge("engine_disk_bytes", "Bytes of the engine's files.", status.engine_disk_bytes);
    figures.gauge(
        "engine_durable_index",
        "Last log index whose data is in the files of the disk engine.",
        status.engine_durable,
    );
    figures.gauge(
        "engine_runs",
        "Sorted runs of the disk engine. An uncached read may have to search each run.",
        status.engine_runs,
    );
    figures.gauge(
        "memory_limit_bytes",
        "Effective memory limit for writes that add data: the lowest limit of any member.",
        status.max_memory_bytes,
    );
    figures.begin("keys", Kind::Gauge, "Keys per database.");
    for (db, keys, _) in &status.databases {
        figures.labelled(&[("db", &db.to_string())], keys);
    }
    figures.begin("keys_with_expiry", Kind::Gauge, "Keys with an expiry per database.");
    for (db, _, expires) in &status.databases {
        figures.labelled(&[("db", &db.to_string())], expires);
    }
}

fn traffic(figures: &mut Figures, status: &Status) {
    counters(figures, status, Category::Commands);
    counters(figures, status, Category::Keys);
    figures.counter(
        "cross_slot_requests_total",
        "Estimated requests to an unsharded cluster that a sharded cluster would reject.",
        status.cross_slot.count,
    );
}

/// Without a schedule, the backup metrics have no samples, so that no alert fires.
fn backups(figures: &mut Figures, status: &Status) {
    let backup = status.backup.as_ref();
    let last = backup.and_then(|backup| backup.history.last.as_ref());
    let gauges = [
        (
            "backup_interval_seconds",
            "Interval of the scheduled backups.",
            backup.map(|backup| backup.schedule.every.as_secs()),
        ),
        (
            "backup_last_success_timestamp_seconds",
            "Start time of the cluster's last successful scheduled backup, as Unix time.",
            last.map(|last| last.at_ms / 1000),
        ),
        (
            "backup_last_success_bytes",
            "Size of the last successful scheduled backup.",
            last.map(|last| last.bytes),
        ),
        (
            "backup_last_success_index",
            "Log index of the last successful scheduled backup.",
            last.map(|last| last.index),
        ),
        (
            "backup_failing",
            "1 if a scheduled backup has failed since the last successful one.",
            backup.map(|backup| backup.history.failure.is_some().into()),
        ),
        (
            "backup_overdue",
            "1 if no scheduled backup has succeeded for two backup intervals.",
            backup.map(|backup| backup.is_overdue.into()),
        ),
    ];
    for (name, help, number) in gauges {
        figures.gauge_if_known(name, help, number);
    }
    figures.begin(
        "backup_failures_total",
        Kind::Counter,
        "Failed attempts at scheduled backups, on all members.",
    );
    backup.into_iter().for_each(|backup| figures.labelled(&[], backup.history.failures));
}

/// Without an archive, the archive metrics have no samples.
fn archive(figures: &mut Figures, status: &Status) {
    let archive = status.backup.as_ref().and_then(|backup| backup.archive.as_ref());
    let span = archive.and_then(|archive| archive.restorable);
    let gauges = [
        (
            "archive_index",
            "Last log index in the archive.",
            archive.and_then(|archive| Some(archive.end?.index)),
        ),
        (
            "archive_lag_seconds",
            "Age of the oldest log entry that is waiting to be archived; 0 in an idle cluster.",
            archive.map(|archive| archive.lag_ms / 1000),
        ),
        (
            "archive_restorable_from_timestamp_seconds",
            "Start of the latest point-in-time recovery window, as Unix time.",
            span.map(|(from, _)| from.at_ms / 1000),
        ),
        (
            "archive_restorable_to_timestamp_seconds",
            "End of the latest point-in-time recovery window, as Unix time.",
            span.map(|(_, to)| to.at_ms / 1000),
        ),
    ];
    for (name, help, number) in gauges {
        figures.gauge_if_known(name, help, number);
    }
    let counts = archive.map(|archive| archive.counts).unwrap_or_default();
    for (name, help, number) in [
        ("archive_files_total", "Files that this node has added to the archive.", counts.files),
        ("archive_bytes_total", "Bytes that this node has added to the archive.", counts.bytes),
        ("archive_failures_total", "Failed archiving attempts on this node.", counts.failures),
        ("archive_gaps_total", "Gaps in the archive that this node has observed.", counts.gaps),
    ] {
        figures.begin(name, Kind::Counter, help);
        archive.into_iter().for_each(|_| figures.labelled(&[], number));
    }
}

fn thousandths(count: u64) -> String {
    format!("{}.{:03}", count / 1000, count % 1000)
}
