//! Defines a node's report about itself and its cluster, which is the input to the doctor's checks.
//! The command-line tools and `/v1/doctor` both parse the report from `INFO`.

use std::collections::BTreeMap;

use quorate_api::alarm::AlarmKind;
use quorate_api::backup::BackupStatus;
use quorate_api::scope::CrossSlotReport;
use quorate_api::status::MemberStatus;
use quorate_api::{MemberPolicy, Status};
use quorate_env::CpuLoad;
use serde::Serialize;

use super::load::NodeLoad;
use super::shard::Shard;

/// The largest unreported difference between the clock for key expiry and the wall clock.
const TIMESTAMPS_APART_MS: u64 = 5_000;

/// A member, as the node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Member {
    /// The member's Raft ID.
    pub node: u64,
    /// The member's name.
    pub id: String,
    /// The member's address for clients.
    pub addr: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// The index of the last entry that the member is known to have, or 0 if unknown.
    pub matched: u64,
    /// The number of entries that the member is missing.
    pub lag: u64,
    /// True if the member has been heard from recently.
    pub alive: bool,
    /// How long the member has been unreachable, in milliseconds.
    pub silent_ms: u64,
    /// The member's zone, or an empty string if it has none.
    pub zone: String,
    /// True if the member policy keeps this learner in reserve.
    pub is_spare: bool,
}

/// An alarm that a node has reported. A node of a later version may report unknown kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReportedAlarm {
    /// The name of the alarm, as in the metrics.
    pub kind: String,
    /// A description of the problem.
    pub text: String,
    /// Advice on how to fix the problem.
    pub advice: String,
}

impl ReportedAlarm {
    /// Returns one alarm of each kind in `reports`, and prefers the leader's text. For
    /// `buffers-full`, it prefers the longer text of an affected member, which names the limit.
    pub fn among<'a>(reports: &[&'a Report]) -> Vec<&'a Self> {
        let mut reports = reports.to_vec();
        reports.sort_by_key(|report| !report.is_leaders());
        let mut alarms = Vec::<&Self>::new();
        for alarm in reports.into_iter().flat_map(|report| &report.alarms) {
            let Some(known) = alarms.iter_mut().find(|known| known.kind == alarm.kind) else {
                alarms.push(alarm);
                continue;
            };
            if alarm.is(AlarmKind::BuffersFull) && alarm.text.len() > known.text.len() {
                *known = alarm;
            }
        }
        alarms
    }

    pub(super) fn is(&self, kind: AlarmKind) -> bool {
        self.kind == kind.as_str()
    }

    pub(super) fn is_about_backups(&self) -> bool {
        self.kind.starts_with("backup-") || self.kind.starts_with("archive-")
    }
}

impl std::fmt::Display for ReportedAlarm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ALARM {}: {}. To clear the alarm, {}", self.kind, self.text, self.advice)
    }
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The node's name.
    pub id: String,
    /// The node's Raft ID, or 0 while it is in no cluster.
    pub node: u64,
    /// The cluster's ID, or an empty string while the node is in no cluster.
    pub cluster: String,
    /// The node's Raft role, such as `leader` or `follower`.
    pub role: String,
    /// Raft's term.
    pub term: u64,
    /// The leader's Raft ID, or 0 if no leader is known.
    pub leader: u64,
    /// The leader's address for clients; empty if none is known.
    pub leader_addr: String,
    /// The alarms, which explain rejected writes or unsafe backups. Older versions report none.
    pub alarms: Vec<ReportedAlarm>,
    /// True if the node has keys that the eviction policy may evict.
    pub can_evict: bool,
    /// The number of clients in blocking commands, or 0 if a list of cache prefixes protects their
    /// queues from eviction.
    pub unprotected_workers: u64,
    /// The effective values of the settings that determine the topology that clients see.
    /// Settings that the node's version does not report are missing.
    pub presentation: BTreeMap<&'static str, String>,
    /// Why the node's disk accepts no writes, or an empty string if it does.
    pub read_only: String,
    /// What the node is waiting for while it is in no cluster.
    pub waits_for: String,
    /// Why the node has stopped, or an empty string if it is running.
    pub stopped: String,
    /// Why the node's disk is too slow for a leader, or an empty string if it is not.
    pub disk_slow: String,
    /// Why the node can't serve clients, or an empty string if it can.
    pub trouble: String,
    /// A description of the node's peers that are in other clusters, or an empty string.
    pub other_clusters: String,
    /// The join request that the node has most recently rejected, or an empty string.
    pub rejected_join: String,
    /// True while key expiry is suspended because an import has not finished.
    pub holds_expiry: bool,
    /// True while requests for versioned keys are rejected because an etcd import has not finished.
    pub imports_versioned: bool,
    /// The status of scheduled backups. The backup history is incomplete, because INFO includes
    /// only its names and the reason for a failure.
    pub backup: Option<BackupStatus>,
    /// On a leader, how far its wall clock is ahead of the clock for key expiry.
    pub clock_ahead_ms: i64,
    /// The index of the last entry that the node knows to be committed.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The index of the last log entry.
    pub log_last: u64,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The size of the newest snapshot.
    pub snapshot_bytes: u64,
    /// The 99th percentile of the node's recent fsync latencies, in microseconds.
    pub fsync_p99_us: u64,
    /// The cluster's format.
    pub format: u64,
    /// The highest cluster format that the node supports.
    pub format_highest: u64,
    /// The node's software version.
    pub version: String,
    /// The node's wall clock time in Unix microseconds.
    pub wall_us: u64,
    /// How many Redis clients are connected, and how many are allowed.
    pub clients: (u64, u64),
    /// The number of writes that the node has applied, and of reads that it has served, since it
    /// started.
    pub commands: (u64, u64),
    /// The memory that the data uses, and the memory limit, in bytes.
    pub memory: (u64, u64),
    /// The path of each certificate file, and its expiry time in Unix seconds.
    pub certificates: Vec<(String, i64)>,
    /// All members.
    pub members: Vec<Member>,
    /// The policy for members.
    pub policy: Option<MemberPolicy>,
    /// The shards, if the cluster has any.
    pub shards: Vec<Shard>,
    /// Descriptions of the splits and moves that are in progress or queued.
    pub changes: Vec<String>,
    /// The reasons why splits or moves are blocked.
    pub obstacles: Vec<String>,
    /// The number of CPU cores available to the node, or 0 if unknown.
    pub cores: u64,
    /// The recent CPU utilization. Lists no threads if the node does not report utilization.
    pub cpu: CpuLoad,
    /// The recent load by user. Nodes before version 0.6.0 report none.
    pub load: Option<NodeLoad>,
    /// The requests that have failed with CROSSSLOT. Nodes before version 0.6.0 report none.
    pub cross_slot_errors: Option<CrossSlotReport>,
}

impl Report {
    /// The command whose reply [`Report::parse`] reads. A node ignores sections that it lacks.
    pub const COMMAND: &[&str] =
        &["INFO", "raft", "server", "clients", "memory", "shards", "load", "sentinel"];

    /// Returns the leader's view of the members, from the `status` that the leader has sent to this
    /// node. That status contains no version and no backup settings. Those are copied from this
    /// report, so that the two nodes do not appear to differ.
    #[must_use]
    pub fn as_seen_by_leader(&self, status: &Status) -> Self {
        Self {
            id: status.id.clone(),
            node: status.node,
            cluster: status.cluster.clone(),
            role: status.role.as_str().to_owned(),
            term: status.term,
            leader: status.leader,
            commit: status.commit,
            applied: status.applied,
            format: status.format,
            members: status.members.iter().map(Member::of).collect(),
            policy: status.policy.clone(),
            version: self.version.clone(),
            format_highest: self.format_highest,
            backup: self.backup.clone(),
            ..Self::default()
        }
    }

    /// Parses the reply to [`Report::COMMAND`]. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let mut report = Self { presentation: super::presentation::parse(text), ..Self::default() };
        for line in text.lines() {
            let Some((name, value)) = line.split_once(':') else { continue };
            match name {
                "node_id" => value.clone_into(&mut report.id),
                "node" => report.node = value.parse().ok()?,
                "cluster_id" => value.clone_into(&mut report.cluster),
                "raft_role" => value.clone_into(&mut report.role),
                "term" => report.term = value.parse().ok()?,
                "leader" => report.leader = value.parse().ok()?,
                "leader_addr" => value.clone_into(&mut report.leader_addr),
                "read_only" => value.clone_into(&mut report.read_only),
                "waits_for" => value.clone_into(&mut report.waits_for),
                "stopped" => value.clone_into(&mut report.stopped),
                "disk_slow" => value.clone_into(&mut report.disk_slow),
                "trouble" => value.clone_into(&mut report.trouble),
                "other_clusters" => value.clone_into(&mut report.other_clusters),
                "rejected_join" => value.clone_into(&mut report.rejected_join),
                "can_evict" => report.can_evict = value == "1",
                "expiry_held" => report.holds_expiry = value == "1",
                "versioned_importing" => report.imports_versioned = value == "1",
                "clock_ahead_ms" => report.clock_ahead_ms = value.parse().ok()?,
                "commit_index" => report.commit = value.parse().ok()?,
                "applied_index" => report.applied = value.parse().ok()?,
                "log_last_index" => report.log_last = value.parse().ok()?,
                "log_bytes" => report.log_bytes = value.parse().ok()?,
                "snapshot_bytes" => report.snapshot_bytes = value.parse().ok()?,
                "fsync_p99_us" => report.fsync_p99_us = value.parse().ok()?,
                "cluster_format" => report.format = value.parse().ok()?,
                "cluster_format_highest" => report.format_highest = value.parse().ok()?,
                "quorate_version" => value.clone_into(&mut report.version),
                "server_time_usec" => report.wall_us = value.parse().ok()?,
                "connected_clients" => report.clients.0 = value.parse().ok()?,
                "cores" => report.cores = value.parse().ok()?,
                "maxclients" => report.clients.1 = value.parse().ok()?,
                "writes" => report.commands.0 = value.parse().ok()?,
                "reads" => report.commands.1 = value.parse().ok()?,
                "used_memory" => report.memory.0 = value.parse().ok()?,
                "maxmemory" => report.memory.1 = value.parse().ok()?,
                _ if let Some(kind) = name.strip_prefix("alarm_") => {
                    let (kind, text) = (kind.replace('_', "-"), value.to_owned());
                    report.alarms.push(ReportedAlarm { kind, text, advice: String::new() });
                }
                _ if name.starts_with("layout_change") => report.changes.push(value.into()),
                _ if name.starts_with("layout_obstacle") => report.obstacles.push(value.into()),
                _ if name.starts_with("advice_") => {
                    value.clone_into(&mut report.alarms.last_mut()?.advice);
                }
                // A later version may have settings that this one does not know.
                _ if let Some(name) = name.strip_prefix("policy_") => {
                    drop(report.policy.get_or_insert_default().set(&name.replace('_', "-"), value));
                }
                _ if let Some(name) = name.strip_prefix("backup_") => {
                    super::backups::parse(&mut report.backup, name, value)?;
                }
                _ if name.trim_end_matches(|c: char| c.is_ascii_digit()) == "certificate" => {
                    let (expires, file) = value.strip_prefix("expires=")?.split_once(",file=")?;
                    report.certificates.push((file.to_owned(), expires.parse().ok()?));
                }
                _ if name.strip_prefix("member").is_some_and(|n| n.parse::<u64>().is_ok()) => {
                    report.members.push(Member::parse(value)?);
                }
                _ => {}
            }
        }
        report.unprotected_workers = super::eviction::unprotected_workers(text);
        report.cpu = super::cpu::of_info(text);
        report.load = NodeLoad::parse(text);
        report.cross_slot_errors = super::splits::parse(text);
        report.shards = Shard::parse_all(text, &report.id)?;
        (!report.role.is_empty()).then_some(report)
    }

    /// The leader among the members.
    pub fn leading(&self) -> Option<&Member> {
        self.members.iter().find(|member| self.leader != 0 && member.node == self.leader)
    }

    /// Returns a description and advice if some of the node's peers are in other clusters.
    pub fn split(&self) -> Option<(String, &'static str)> {
        let Self { id, cluster, other_clusters, .. } = self;
        let advice = "Separate clusters share no data and no locks. Choose one cluster to keep. \
                      Stop the nodes of the other clusters, empty their data directories and \
                      restart them, so that they join the remaining cluster. If the peer's \
                      address is a mistake, correct the peers or join setting instead";
        (!other_clusters.is_empty())
            .then(|| (format!("{id} is in cluster {cluster}, but {other_clusters}"), advice))
    }

    /// Returns a description and advice if the leader's wall clock differs from the log's time.
    pub fn timestamps_apart(&self) -> Option<(String, String)> {
        let ahead_ms = self.clock_ahead_ms;
        if !self.is_leaders() || ahead_ms.unsigned_abs() <= TIMESTAMPS_APART_MS {
            return None;
        }
        // Round up to whole minutes, so that an hour is not shown as 59 minutes.
        let minutes = ahead_ms.unsigned_abs().div_ceil(60_000);
        let apart = quorate_api::duration::rounded(std::time::Duration::from_mins(minutes));
        let side = if ahead_ms < 0 { "ahead of" } else { "behind" };
        let found = format!("the log's time is {apart} {side} the wall clock of {}", self.id);
        let advice = "The wall clock was stepped, or the host was suspended. Check that the wall \
                      clock is now correct. TTLs of up to an hour are unchanged, and absolute \
                      times follow the wall clock. The difference disappears automatically; until \
                      then, select a point to restore by its entry rather than by its time";
        Some((found, advice.to_owned()))
    }

    /// Returns true if this is the leader's own report, which alone shows how far other members
    /// lag.
    pub fn is_leaders(&self) -> bool {
        self.role == "leader"
    }
}

impl Member {
    fn of(status: &MemberStatus) -> Self {
        let MemberStatus { node, id, addr, voter, leader, matched, lag, alive, silent_ms, .. } =
            status.clone();
        let (zone, is_spare) = (status.zone.clone(), status.is_spare);
        Self { node, id, addr, voter, leader, matched, lag, alive, silent_ms, zone, is_spare }
    }

    /// Reads `node=1,id=n1,addr=...`.
    fn parse(text: &str) -> Option<Self> {
        let mut member = Self::default();
        for field in text.split(',') {
            let (name, value) = field.split_once('=')?;
            match name {
                "node" => member.node = value.parse().ok()?,
                "id" => value.clone_into(&mut member.id),
                "addr" => value.clone_into(&mut member.addr),
                "voter" => member.voter = value == "1",
                "leader" => member.leader = value == "1",
                "matched" => member.matched = value.parse().ok()?,
                "lag" => member.lag = value.parse().ok()?,
                "alive" => member.alive = value == "1",
                "silent_ms" => member.silent_ms = value.parse().ok()?,
                "zone" => value.clone_into(&mut member.zone),
                "spare" => member.is_spare = value == "1",
                _ => {}
            }
        }
        Some(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_buffers_full_alarms_the_one_that_names_the_consumer_is_reported() {
        let report = |text: &str| {
            let alarm = |kind: &str| ReportedAlarm {
                kind: kind.to_owned(),
                text: text.to_owned(),
                advice: String::new(),
            };
            Report { alarms: vec![alarm("buffers-full"), alarm("disk-full")], ..Report::default() }
        };
        let reports = ["full", "full: watchers", "full"].map(report);
        let alarms = ReportedAlarm::among(&reports.each_ref());
        assert_eq!(Vec::from_iter(alarms.iter().map(|it| &it.text)), ["full: watchers", "full"]);
    }
}
