//! Implements the doctor's general checks. `quorate doctor` applies the checks to the reports of
//! all members, and `/v1/doctor` applies them to one node's view.

use std::time::Duration;

use quorate_api::alarm::{AlarmKind, raising_memory};
use quorate_api::{duration, size};
use quorate_env::Expiry;

use super::finding::{Finding, Severity};
pub use super::placement::placement;
use super::report::{Report, ReportedAlarm};
use super::spread::NAMED_MAX;

/// A member's name, the offset of its wall clock from a reference clock, and the uncertainty of
/// that offset, both in milliseconds.
pub type ClockOffset<'a> = (&'a str, (i64, u64));

/// Returns the cluster-wide findings from the reports of the members that responded.
pub fn of_cluster(from: &Report, answered: &[&Report], known: &[ClockOffset<'_>]) -> Vec<Finding> {
    let mut findings = vec![who_reaches_whom(answered), clocks(known), versions(from, answered)];
    findings.extend(super::presentation::findings(answered));
    findings.extend(super::culprit::findings(answered));
    findings.extend(super::shards::findings(from, answered));
    findings.extend(super::quotas::findings(answered));
    if answered.iter().any(|report| report.holds_expiry) {
        let found = "key expiry is suspended, because an import has not finished";
        let advice = "let `quorate import` finish. If the import was abandoned, or this data was \
                      restored from a backup, send IMPORT END";
        findings.push(Finding::new("import", Severity::Advice, found, advice));
    }
    if answered.iter().any(|report| report.imports_versioned) {
        let found =
            "requests for versioned keys are refused, because an import from etcd has not ended";
        let advice = "wait for `quorate import`; if it was killed, run it again, or send \
                      VKV.IMPORT ABORT";
        findings.push(Finding::new("import from etcd", Severity::Wrong, found, advice));
    }
    let (of_backups, others): (Vec<_>, _) =
        ReportedAlarm::among(answered).into_iter().partition(|alarm| alarm.is_about_backups());
    // Skip the alarms for imports and blocked shards. Separate findings cover both conditions, and
    // also work with older members.
    let reported_elsewhere = [AlarmKind::Importing, AlarmKind::ShardsBlocked];
    for alarm in others.into_iter().filter(|it| !reported_elsewhere.iter().any(|kind| it.is(*kind)))
    {
        let topics =
            [(AlarmKind::NotCatchingUp, "catching up"), (AlarmKind::BuffersFull, "clients")];
        let what = topics.iter().find(|(kind, _)| alarm.is(*kind)).map_or("writes", |it| it.1);
        findings.push(Finding::new(what, Severity::Wrong, &alarm.text, &alarm.advice));
    }
    findings.extend(super::backups::findings(answered, &of_backups));
    if of_backups.is_empty() && answered.iter().all(|report| report.backup.is_none()) {
        // Only advice: a cache needs no backups, and another program may be making them.
        let found = "no scheduled backups are configured";
        let advice = "replication does not protect against deleted keys or the loss of all disks. \
                      Set backup-to on all nodes, unless the data is disposable or you run \
                      `quorate backup create FILE` regularly";
        findings.push(Finding::new("backups", Severity::Advice, found, advice));
    }
    findings
}

/// The findings about one member.
pub fn of_member(report: &Report) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some((found, advice)) = report.timestamps_apart() {
        findings.push(Finding::new("time to live", Severity::Wrong, found, advice));
    }
    if let Some((found, advice)) = report.split() {
        findings.push(Finding::new(
            &format!("{} peers", report.id),
            Severity::Wrong,
            found,
            advice,
        ));
    }
    if !report.rejected_join.is_empty() {
        let advice = "fix the reported cause, or stop the node if it should not join";
        findings.push(Finding::new("joins", Severity::Advice, &report.rejected_join, advice));
    }
    findings.push(disk_of(report));
    findings.extend(limits_of(report));
    findings.extend(super::cpu::bottleneck(report));
    findings.extend(super::eviction::queues_at_risk(report));
    findings.extend(super::splits::failed_requests(report));
    findings.extend(certificates_of(report));
    findings
}

/// Returns the finding on whether the node that sent `from` knows a leader.
pub fn leader(from: &Report) -> Finding {
    match from.leading() {
        Some(leader) => {
            Finding::well("leader", format!("{} leads in term {}", leader.id, from.term))
        }
        // A new member learns the other members' names only from its first snapshot.
        None if from.leader != 0 => {
            Finding::well("leader", format!("another member leads in term {}", from.term))
        }
        None if from.node == 0 => Finding::new(
            "leader",
            Severity::Wrong,
            format!("{} is in no cluster yet, and is waiting: {}", from.id, from.waits_for),
            "fix the reported cause. If no cluster exists yet, restart its nodes with \
             `quorate serve --bootstrap-expect NUMBER`. If the node is not configured to join an \
             existing cluster, add it through a member: `quorate member add HOST:PORT --addr \
             MEMBER`",
        ),
        None => {
            let voters = || from.members.iter().filter(|member| member.voter);
            let has_majority = voters().filter(|it| it.alive).count() > voters().count() / 2;
            let advice = if has_majority { CHECK_VOTERS } else { BRING_BACK };
            Finding::new("leader", Severity::Wrong, "no leader is known", advice)
        }
    }
}

const CHECK_VOTERS: &str = "a majority is reachable, so check the links, clocks and disks of the \
                            voters; another member may have a leader";
pub(super) const BRING_BACK: &str = "restart or reconnect voters until a majority is reachable; \
                                     if they are permanently lost, run \
                                     `quorate recover --data-dir DIR --dry-run`";

/// Returns the finding on whether the node that sent `from` can reach enough voters.
pub fn voters(from: &Report) -> Finding {
    let voters: Vec<_> = from.members.iter().filter(|member| member.voter).collect();
    let alive = voters.iter().filter(|member| member.alive).count();
    let (all, needed) = (voters.len(), voters.len() / 2 + 1);
    let found = format!("{alive} of {all} voters are reachable, the quorum is {needed}");
    let spare = alive.saturating_sub(needed);
    let silent = Vec::from_iter(voters.iter().filter(|it| !it.alive).map(|it| it.id.as_str()));
    match (silent.first(), all) {
        // Without a majority, no member can be replaced.
        (Some(_), _) if alive < needed => {
            Finding::new("voters", Severity::Wrong, found, BRING_BACK)
        }
        (Some(first), _) => Finding::new(
            "voters",
            if spare == 0 { Severity::Wrong } else { Severity::Advice },
            found,
            format!(
                "restart or reconnect {}, or replace each permanently lost voter: `quorate member \
                 replace {first} HOST:PORT`",
                silent.join(", ")
            ),
        ),
        (None, 0) => Finding::new(
            "voters",
            Severity::Advice,
            format!("{} has not received the cluster's state and member list yet", from.id),
            "run this check against another member as well",
        ),
        (None, 1) => Finding::new(
            "voters",
            Severity::Advice,
            found,
            "a cluster with one voter tolerates no failures: add two more",
        ),
        (None, all) if all % 2 == 0 => Finding::new(
            "voters",
            Severity::Advice,
            found,
            format!(
                "{all} voters tolerate no more failures than {}: add a voter, or demote one to a \
                 learner",
                all - 1
            ),
        ),
        (None, _) => Finding::well("voters", found),
    }
}

/// Whether the member `id`, which has answered at `addr`, serves its clients.
pub fn answers(id: &str, addr: &str, report: &Report) -> Finding {
    let what = format!("{id} answers");
    match report {
        _ if !report.stopped.is_empty() => Finding::new(
            &what,
            Severity::Wrong,
            format!("the member has stopped: {}", report.stopped),
            "fix the reported error, then restart the node",
        ),
        _ if !report.trouble.is_empty() => Finding::new(
            &what,
            Severity::Wrong,
            format!("the member does not serve clients: {}", report.trouble),
            "fix the reported cause",
        ),
        _ if !report.read_only.is_empty() => Finding::new(
            &what,
            Severity::Wrong,
            format!("the member refuses writes: {}", report.read_only),
            "free some disk space, or check the device for faults and competing load; the node \
             then resumes automatically",
        ),
        _ => Finding::well(&what, format!("at {addr}")),
    }
}

/// Checks connectivity as the members see it, because a firewall may admit this command but block
/// other members.
fn who_reaches_whom(answered: &[&Report]) -> Finding {
    let mut missed = Vec::new();
    for report in answered {
        let silent = report.members.iter().filter(|it| !it.alive && it.node != report.node);
        missed.extend(silent.map(|other| (&report.id, &other.id)));
    }
    let mut gaps = Vec::new();
    for (id, other) in &missed {
        let gap = match missed.iter().filter(|it| it.1 == *other).count() {
            many if many > NAMED_MAX => format!("{many} members cannot reach {other}"),
            _ => format!("{id} cannot reach {other}"),
        };
        if !gaps.contains(&gap) {
            gaps.push(gap);
        }
    }
    if gaps.is_empty() {
        return Finding::well("links", "every member that responded can reach all other members");
    }
    let advice = "check the firewalls between these nodes and their advertised peer addresses; if \
                  no member can reach a node, that node may be down";
    Finding::new("links", Severity::Wrong, gaps.join(", "), advice)
}

/// The clock difference that is reported. A member does not lead if its wall clock is more than 5 s
/// from the others, but a much smaller difference already shows poor synchronization.
const CLOCKS_APART_MS: u64 = 500;
const CLOCKS_FAR_MS: u64 = 5_000;

fn clocks(known: &[ClockOffset<'_>]) -> Finding {
    let ahead = |(_, (ahead, _)): &ClockOffset<'_>| *ahead;
    let (Some(first), Some(last)) =
        (known.iter().min_by_key(|it| ahead(it)), known.iter().max_by_key(|it| ahead(it)))
    else {
        return Finding::new("clocks", Severity::Advice, "no clock could be read", "");
    };
    let apart = ahead(last).abs_diff(ahead(first));
    let unsure = first.1.1 + last.1.1;
    let shown = |ms| duration::rounded(Duration::from_millis(ms));
    let found =
        format!("{} apart, {} ahead of {} (+-{})", shown(apart), last.0, first.0, shown(unsure));
    let advice = "synchronize the hosts' clocks (chrony, NTP): keys expire according to the \
                  leader's clock, and a node whose clock is far from the majority's can't be the \
                  leader";
    if apart > CLOCKS_FAR_MS + unsure {
        Finding::new("clocks", Severity::Wrong, found, advice)
    } else if apart > CLOCKS_APART_MS + unsure {
        Finding::new("clocks", Severity::Advice, found, advice)
    } else {
        Finding::well("clocks", format!("within {}", shown(apart.max(1))))
    }
}

fn versions(from: &Report, answered: &[&Report]) -> Finding {
    let mut versions: Vec<_> =
        answered.iter().map(|report| (report.version.clone(), report.format_highest)).collect();
    versions.sort();
    versions.dedup();
    let names: Vec<_> = versions.iter().map(|(version, _)| version.as_str()).collect();
    let found = format!("{}, cluster format {}", names.join(" and "), from.format);
    if versions.len() > 1 || from.format < from.format_highest {
        let advice = "finish the upgrade: the cluster writes the old data format until all \
                      members support the new format";
        return Finding::new("versions", Severity::Advice, found, advice);
    }
    Finding::well("versions", found)
}

/// The fsync latency that is reported as slow. A leader transfers leadership when its writes take
/// half a second, but clients notice much shorter delays.
const FSYNC_SLOW_US: u64 = 50_000;
const FSYNC_BAD_US: u64 = 500_000;

/// Whether a disk whose fsyncs take `p99_us` is fast enough.
pub fn judged_fsync(what: &str, p99_us: u64, found: String) -> Finding {
    let advice = "each write waits for an fsync on a majority of voters: use a dedicated disk or \
                  an SSD with power-loss protection, or reduce other load on the disk";
    match p99_us {
        0..FSYNC_SLOW_US => Finding::well(what, found),
        FSYNC_SLOW_US..FSYNC_BAD_US => Finding::new(what, Severity::Advice, found, advice),
        FSYNC_BAD_US.. => Finding::new(what, Severity::Wrong, found, advice),
    }
}

fn disk_of(report: &Report) -> Finding {
    let what = format!("{} disk", report.id);
    if !report.disk_slow.is_empty() {
        let advice = "check the disk's health, capacity and competing load. A leader with a slow \
                      disk transfers leadership if another voter has a faster disk";
        return Finding::new(&what, Severity::Wrong, &report.disk_slow, advice);
    }
    let p99 = duration::rounded(Duration::from_micros(report.fsync_p99_us));
    judged_fsync(&what, report.fsync_p99_us, format!("fsync p99 {p99}"))
}

fn certificates_of(report: &Report) -> Vec<Finding> {
    let what = format!("{} certificate", report.id);
    let judge = |(file, expires_s): &(String, i64)| {
        let expiry = Expiry::at(*expires_s, report.wall_us / 1000);
        let found = format!("{file} {expiry}");
        if !expiry.is_due() {
            return Finding::well(&what, found);
        }
        let state = if expiry.is_over() { Severity::Wrong } else { Severity::Advice };
        Finding::new(
            &what,
            state,
            found,
            "replace the certificate files; the node reloads them without a restart",
        )
    };
    report.certificates.iter().map(judge).collect()
}

/// The maximum value of the connection limit setting.
const CONNECTIONS_MAX: u64 = 1_000_000;

fn limits_of(report: &Report) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (used, most) = report.memory;
    // Skip this finding if the node can evict keys, because a cache is meant to be at its limit, or
    // if the more specific memory alarm is raised.
    let is_told = report.alarms.iter().any(|alarm| alarm.is(AlarmKind::MemoryFull));
    if most > 0 && used > most / 10 * 9 && !report.can_evict && !is_told {
        findings.push(Finding::new(
            &format!("{} memory", report.id),
            Severity::Advice,
            format!("{} of {} used", size::rounded(used), size::rounded(most)),
            format!(
                "at the limit, writes that add data are refused: delete keys, or run {} if the \
                 hosts have that much memory",
                raising_memory(used, most)
            ),
        ));
    }
    let (open, most) = report.clients;
    if most > 0 && open > most / 10 * 9 {
        findings.push(Finding::new(
            &format!("{} connections", report.id),
            Severity::Advice,
            format!("{open} of {most} used"),
            format!(
                "close unused connections, or run `quorate config set max-connections {}`; the \
                 open file limit must allow that many connections",
                most.saturating_mul(2).min(CONNECTIONS_MAX)
            ),
        ));
    }
    findings
}

/// The minimum open file limit, which must cover connections, log segments and other files.
const OPEN_FILES_MIN: u64 = 1024;

/// Whether a node may open enough files.
pub fn open_files(what: &str, limit: Option<u64>) -> Finding {
    let found = limit
        .map_or_else(|| "no limit".to_owned(), |limit| format!("the limit is {limit} open files"));
    if limit.is_some_and(|limit| limit < OPEN_FILES_MIN) {
        let advice = "this limit restricts the number of client connections: raise it (ulimit \
                      -Hn, LimitNOFILE)";
        return Finding::new(what, Severity::Advice, found, advice);
    }
    Finding::well(what, found)
}

/// With less free space, a node will soon refuse writes.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Whether a node's volume has enough free space.
pub fn free_space(what: &str, free_bytes: u64) -> Finding {
    let found = format!("{} free", size::rounded(free_bytes));
    if free_bytes < FREE_BYTES_MIN {
        let advice = "a node refuses writes when its log can't grow: free some disk space";
        return Finding::new(what, Severity::Advice, found, advice);
    }
    Finding::well(what, found)
}
