//! Defines a node's report about itself and its cluster, which is the input to the doctor's checks.
//! The command-line tools and `/v1/doctor` both parse the report from `INFO`.

use std::collections::BTreeMap;

use quorate_api::alarm::AlarmKind;
use quorate_api::backup::BackupStatus;
use quorate_api::scope::CrossSlot;
use quorate_api::status::MemberStatus;
use quorate_api::{MemberPolicy, Status};
use quorate_env::CpuLoad;
use serde::Serialize;

use super::load::NodeLoad;
use super::shard::Shard;

/// The time by which keys expire may differ this much from the wall clock before it is reported.
const TIMESTAMPS_APART_MS: u64 = 5_000;

/// A member, as the node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Member {
    /// Its number.
    pub node: u64,
    /// Its name.
    pub id: String,
    /// Its address for clients.
    pub addr: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// The last entry that it certainly has; 0: not known.
    pub matched: u64,
    /// How many entries it lacks.
    pub lag: u64,
    /// It was heard of recently.
    pub alive: bool,
    /// How long it has been unreachable, in milliseconds.
    pub silent_ms: u64,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// It waits for a vote that the policy does not have.
    pub is_spare: bool,
}

/// An alarm. The node may be of a later version, with kinds that this one does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReportedAlarm {
    /// The name of the alarm, as in the metrics.
    pub kind: String,
    /// What is wrong.
    pub text: String,
    /// The way out.
    pub advice: String,
}

impl ReportedAlarm {
    /// One of each kind that is in any of the `reports`, in the leader's words if possible.
    pub fn among<'a>(reports: &[&'a Report]) -> Vec<&'a Self> {
        let mut reports = reports.to_vec();
        reports.sort_by_key(|report| !report.is_leaders());
        let mut alarms = Vec::<&Self>::new();
        for alarm in reports.into_iter().flat_map(|report| &report.alarms) {
            if alarms.iter().all(|known| known.kind != alarm.kind) {
                alarms.push(alarm);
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
    /// Its number; 0 while it is in no cluster.
    pub node: u64,
    /// The cluster; empty while it is in none.
    pub cluster: String,
    /// `leader`, `follower`, ...
    pub role: String,
    /// Raft's term.
    pub term: u64,
    /// The leader's number; 0 if none is known.
    pub leader: u64,
    /// The leader's address for clients; empty if none is known.
    pub leader_addr: String,
    /// Why writes are refused or backups are not safe. Older versions report none.
    pub alarms: Vec<ReportedAlarm>,
    /// It has keys that the policy allows to evict.
    pub can_evict: bool,
    /// The number of clients in blocking commands, if no cache list protects their queues from
    /// eviction.
    pub unprotected_workers: u64,
    /// The effective values of the settings that determine the topology that clients see.
    /// Settings that the node's version does not report are missing.
    pub presentation: BTreeMap<&'static str, String>,
    /// Why its disk takes no writes; empty if it does.
    pub read_only: String,
    /// What it waits for while it is in no cluster.
    pub waits_for: String,
    /// Why it has stopped; empty if it has not.
    pub stopped: String,
    /// Why its disk makes it a bad leader; empty if it does not.
    pub disk_slow: String,
    /// Why it can't serve clients; empty if it can.
    pub trouble: String,
    /// Its peers that are in other clusters; empty if there are none.
    pub other_clusters: String,
    /// The last join request that it has recently rejected; empty if there is none.
    pub rejected_join: String,
    /// No key expires, because an import has not ended.
    pub holds_expiry: bool,
    /// Versioned keys are refused, because an import from etcd has not ended.
    pub imports_versioned: bool,
    /// Its scheduled backups. Of their history, INFO has only names and the reason of a failure.
    pub backup: Option<BackupStatus>,
    /// On a leader: how much its wall clock is ahead of the time by which keys expire.
    pub clock_ahead_ms: i64,
    /// The last entry that it knows to be committed.
    pub commit: u64,
    /// The last entry that it has applied.
    pub applied: u64,
    /// The last entry of its log.
    pub log_last: u64,
    /// Bytes of its log on the disk.
    pub log_bytes: u64,
    /// Bytes of its newest snapshot.
    pub snapshot_bytes: u64,
    /// 99 of 100 of its latest fsyncs took at most this many microseconds.
    pub fsync_p99_us: u64,
    /// The cluster's format.
    pub format: u64,
    /// The highest format that it knows.
    pub format_highest: u64,
    /// Its version.
    pub version: String,
    /// Its wall clock, Unix microseconds.
    pub wall_us: u64,
    /// How many Redis clients are connected, and how many are allowed.
    pub clients: (u64, u64),
    /// Write commands that it has applied and reads that it has served, since its start.
    pub commands: (u64, u64),
    /// Bytes of memory that its data takes, and how many are allowed.
    pub memory: (u64, u64),
    /// The files of its certificates, and when each expires: Unix seconds.
    pub certificates: Vec<(String, i64)>,
    /// All members.
    pub members: Vec<Member>,
    /// The policy for members.
    pub policy: Option<MemberPolicy>,
    /// The shards, if the cluster has any.
    pub shards: Vec<Shard>,
    /// The splits and moves that are under way or wait, in words.
    pub changes: Vec<String>,
    /// What keeps them from going on.
    pub obstacles: Vec<String>,
    /// The cores that it may use; 0 if that is not known.
    pub cores: u64,
    /// The recent CPU utilization. Lists no threads if the node does not report utilization.
    pub cpu: CpuLoad,
    /// The recent load by user. Nodes before version 0.6.0 report none.
    pub load: Option<NodeLoad>,
    /// The requests that have failed with CROSSSLOT. Nodes before version 0.6.0 report none.
    pub cross_slot_errors: Option<CrossSlot>,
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

    /// The peers that are in other clusters, if there are any; and what to do.
    pub fn split(&self) -> Option<(String, &'static str)> {
        let Self { id, cluster, other_clusters, .. } = self;
        let advice = "Separate clusters share no data and no locks. Choose one cluster to keep. \
                      Stop the nodes of the other clusters, empty their data directories and \
                      restart them, so that they join the remaining cluster. If the peer's \
                      address is a mistake, correct the peers or join setting instead";
        (!other_clusters.is_empty())
            .then(|| (format!("{id} is in cluster {cluster}, but {other_clusters}"), advice))
    }

    /// The leader's wall clock and the time by which keys expire, if they differ; and what to do.
    pub fn timestamps_apart(&self) -> Option<(String, String)> {
        let ahead_ms = self.clock_ahead_ms;
        if !self.is_leaders() || ahead_ms.unsigned_abs() <= TIMESTAMPS_APART_MS {
            return None;
        }
        // Up to whole minutes: an hour must not be shown as 59 minutes.
        let minutes = ahead_ms.unsigned_abs().div_ceil(60_000);
        let apart = quorate_api::duration::rounded(std::time::Duration::from_mins(minutes));
        let id = &self.id;
        if ahead_ms < 0 {
            let found = format!("the key expiry clock is {apart} ahead of the wall clock of {id}");
            let advice = "A node's clock was ahead in the past. The difference shrinks \
                          automatically by 6 minutes per hour; until then, keys with an absolute \
                          expiry time (EXAT) expire early by that difference";
            return Some((found, advice.to_owned()));
        }
        let voters = self.members.iter().filter(|member| member.voter).count();
        let at_once = if voters > 1 {
            "`quorate member transfer`".to_owned()
        } else {
            format!("restart {id}")
        };
        let found = format!("the key expiry clock is {apart} behind the wall clock of {id}");
        let advice = format!(
            "The wall clock was set forward, or the host was suspended. The expiry clock catches \
             up automatically, but slowly at first, in case the wall clock is wrong. If the wall \
             clock is correct, you can make the expiry clock catch up now: {at_once}"
        );
        Some((found, advice))
    }

    /// True when this is the leader's own report: only the leader knows how far the others are.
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
