//! The rules of the doctor. `quorate doctor` applies them to the reports of all members, and
//! `/v1/doctor` to what one node knows.

use std::time::Duration;

use quorate_api::alarm::{AlarmKind, raising_memory};
use quorate_api::{duration, size};
use quorate_env::Expiry;

use super::finding::{Finding, State};
pub use super::placement::placement;
use super::report::{Report, ReportedAlarm};
use super::spread::NAMED_MAX;

/// A member's name, by how many milliseconds its wall clock is ahead of some other, and how
/// uncertain that is.
pub type Clock<'a> = (&'a str, (i64, u64));

/// The findings about the members that have `answered`, together.
pub fn of_cluster(from: &Report, answered: &[&Report], known: &[Clock<'_>]) -> Vec<Finding> {
    let mut findings = vec![who_reaches_whom(answered), clocks(known), versions(from, answered)];
    findings.extend(super::shards::findings(from, answered));
    if answered.iter().any(|report| report.holds_expiry) {
        let found = "no key expires, because an import has not ended";
        let advice = "finish `quorate import`; or, if it was given up or this data is from a \
                      backup, send IMPORT END";
        findings.push(Finding::new("import", State::Advice, found, advice));
    }
    if answered.iter().any(|report| report.imports_versioned) {
        let found = "versioned keys are refused, because an import from etcd has not ended";
        let advice = "wait for `quorate import`; if it was killed, run it again, or send \
                      VKV.IMPORT ABORT";
        findings.push(Finding::new("import from etcd", State::Wrong, found, advice));
    }
    let (of_backups, others): (Vec<_>, _) =
        ReportedAlarm::among(answered).into_iter().partition(|alarm| alarm.is_about_backups());
    // Imports and blocked shards have their own findings, which older members can cause, too.
    let reported_elsewhere = [AlarmKind::Importing, AlarmKind::ShardsBlocked];
    for alarm in others.into_iter().filter(|it| !reported_elsewhere.iter().any(|kind| it.is(*kind)))
    {
        let what = if alarm.is(AlarmKind::NotCatchingUp) { "catching up" } else { "writes" };
        findings.push(Finding::new(what, State::Wrong, &alarm.text, &alarm.advice));
    }
    findings.extend(super::backups::findings(answered, &of_backups));
    if of_backups.is_empty() && answered.iter().all(|report| report.backup.is_none()) {
        // Only advice: a cache needs no backups, and another program may be making them.
        let found = "no scheduled backups are configured";
        let advice = "replication does not protect against deleted keys or the loss of all disks. \
                      Set backup-to on all nodes, unless the data is disposable or you run \
                      `quorate backup create FILE` regularly";
        findings.push(Finding::new("backups", State::Advice, found, advice));
    }
    findings
}

/// The findings about one member.
pub fn of_member(report: &Report) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some((found, advice)) = report.timestamps_apart() {
        findings.push(Finding::new("time to live", State::Wrong, found, advice));
    }
    if let Some((found, advice)) = report.split() {
        findings.push(Finding::new(&format!("{} peers", report.id), State::Wrong, found, advice));
    }
    findings.push(disk_of(report));
    findings.extend(limits_of(report));
    findings.extend(certificates_of(report));
    findings
}

/// Whether `from` knows a leader.
pub fn leader(from: &Report) -> Finding {
    match from.leading() {
        Some(leader) => {
            Finding::well("leader", format!("{} leads in term {}", leader.id, from.term))
        }
        // A new member learns the names with its first snapshot.
        None if from.leader != 0 => {
            Finding::well("leader", format!("another member leads in term {}", from.term))
        }
        None if from.node == 0 => Finding::new(
            "leader",
            State::Wrong,
            format!("{} is in no cluster, and waits: {}", from.id, from.waits_for),
            "fix what it waits for. A node that neither bootstraps nor joins a cluster is added \
             through a member: `quorate member add HOST:PORT --addr MEMBER`",
        ),
        None => Finding::new("leader", State::Wrong, "nobody leads", BRING_BACK),
    }
}

pub(super) const BRING_BACK: &str = "bring voters back until a majority is reachable; if they are \
    lost for good: `quorate recover --data-dir DIR --dry-run`";

/// Whether `from` reaches enough voters.
pub fn voters(from: &Report) -> Finding {
    let voters: Vec<_> = from.members.iter().filter(|member| member.voter).collect();
    let alive = voters.iter().filter(|member| member.alive).count();
    let (all, needed) = (voters.len(), voters.len() / 2 + 1);
    let found = format!("{alive} of {all} voters are there, {needed} are needed");
    let spare = alive.saturating_sub(needed);
    let silent = Vec::from_iter(voters.iter().filter(|it| !it.alive).map(|it| it.id.as_str()));
    match (silent.first(), all) {
        // Without a majority, no member can be replaced.
        (Some(_), _) if alive < needed => Finding::new("voters", State::Wrong, found, BRING_BACK),
        (Some(first), _) => Finding::new(
            "voters",
            if spare == 0 { State::Wrong } else { State::Advice },
            found,
            format!(
                "bring {} back, or replace what is gone for good: \
                 `quorate member replace {first} HOST:PORT`",
                silent.join(", ")
            ),
        ),
        (None, 0) => Finding::new(
            "voters",
            State::Advice,
            format!("{} does not have the cluster's state yet, and knows no members", from.id),
            "ask another member, too",
        ),
        (None, 1) => Finding::new(
            "voters",
            State::Advice,
            found,
            "one node survives no failure: add two more",
        ),
        (None, all) if all % 2 == 0 => Finding::new(
            "voters",
            State::Advice,
            found,
            format!(
                "{all} voters survive no more failures than {}: add one, or make one a learner",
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
            State::Wrong,
            format!("it has stopped: {}", report.stopped),
            "fix what it says, then restart it",
        ),
        _ if !report.trouble.is_empty() => Finding::new(
            &what,
            State::Wrong,
            format!("it does not serve: {}", report.trouble),
            "do what it says",
        ),
        _ if !report.read_only.is_empty() => Finding::new(
            &what,
            State::Wrong,
            format!("it takes no writes: {}", report.read_only),
            "free space on its disk, or see what keeps it from writing (the device, who else uses \
             it); it goes on by itself",
        ),
        _ => Finding::well(&what, format!("at {addr}")),
    }
}

/// Connections as the members see them: a firewall may let us through, but not them.
fn who_reaches_whom(answered: &[&Report]) -> Finding {
    let mut missed = Vec::new();
    for report in answered {
        let silent = report.members.iter().filter(|it| !it.alive && it.node != report.node);
        missed.extend(silent.map(|other| (&report.id, &other.id)));
    }
    let mut gaps = Vec::new();
    for (id, other) in &missed {
        let gap = match missed.iter().filter(|it| it.1 == *other).count() {
            many if many > NAMED_MAX => format!("{many} members do not reach {other}"),
            _ => format!("{id} does not reach {other}"),
        };
        if !gaps.contains(&gap) {
            gaps.push(gap);
        }
    }
    if gaps.is_empty() {
        return Finding::well("links", "all who answer reach all members");
    }
    let advice = "look at firewalls between them, and at the addresses that they advertise to \
        members; a member that is down is missed by all";
    Finding::new("links", State::Wrong, gaps.join(", "), advice)
}

/// A member does not lead when its wall clock is more than 5 s away from the others. A much smaller
/// difference already shows that the clocks are not synchronized well.
const CLOCKS_APART_MS: u64 = 500;
const CLOCKS_FAR_MS: u64 = 5_000;

fn clocks(known: &[Clock<'_>]) -> Finding {
    let ahead = |(_, (ahead, _)): &Clock<'_>| *ahead;
    let (Some(first), Some(last)) =
        (known.iter().min_by_key(|it| ahead(it)), known.iter().max_by_key(|it| ahead(it)))
    else {
        return Finding::new("clocks", State::Advice, "no clock could be read", "");
    };
    let apart = ahead(last).abs_diff(ahead(first));
    let unsure = first.1.1 + last.1.1;
    let shown = |ms| duration::rounded(Duration::from_millis(ms));
    let found =
        format!("{} apart, {} ahead of {} (+-{})", shown(apart), last.0, first.0, shown(unsure));
    let advice = "synchronize the machines' clocks (chrony, NTP): TTLs are judged by the leader's, \
        and a node far off the majority's does not lead";
    if apart > CLOCKS_FAR_MS + unsure {
        Finding::new("clocks", State::Wrong, found, advice)
    } else if apart > CLOCKS_APART_MS + unsure {
        Finding::new("clocks", State::Advice, found, advice)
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
        let advice = "finish the upgrade: the cluster writes the old format until all members know \
            the new one";
        return Finding::new("versions", State::Advice, found, advice);
    }
    Finding::well("versions", found)
}

/// A leader transfers leadership when its writes take half a second. Clients notice much shorter
/// delays.
const FSYNC_SLOW_US: u64 = 50_000;
const FSYNC_BAD_US: u64 = 500_000;

/// Whether a disk whose fsyncs take `p99_us` is fast enough.
pub fn judged_fsync(what: &str, p99_us: u64, found: String) -> Finding {
    let advice = "each write waits for an fsync on a majority: use a disk of its own, an SSD with \
        power-loss protection, or less other load on it";
    match p99_us {
        0..FSYNC_SLOW_US => Finding::well(what, found),
        FSYNC_SLOW_US..FSYNC_BAD_US => Finding::new(what, State::Advice, found, advice),
        FSYNC_BAD_US.. => Finding::new(what, State::Wrong, found, advice),
    }
}

fn disk_of(report: &Report) -> Finding {
    let what = format!("{} disk", report.id);
    if !report.disk_slow.is_empty() {
        let advice = "it hands leadership over if another voter has a better disk; look at the \
            device, at its size and at who else uses it";
        return Finding::new(&what, State::Wrong, &report.disk_slow, advice);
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
        let state = if expiry.is_over() { State::Wrong } else { State::Advice };
        Finding::new(&what, state, found, "replace its files; the node need not restart")
    };
    report.certificates.iter().map(judge).collect()
}

/// The most that the setting takes.
const CONNECTIONS_MAX: u64 = 1_000_000;

fn limits_of(report: &Report) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (used, most) = report.memory;
    // A cache is meant to be at its limit, and an alarm says more than this finding.
    let is_told = report.alarms.iter().any(|alarm| alarm.is(AlarmKind::MemoryFull));
    if most > 0 && used > most / 10 * 9 && !report.can_evict && !is_told {
        findings.push(Finding::new(
            &format!("{} memory", report.id),
            State::Advice,
            format!("{} of {} used", size::rounded(used), size::rounded(most)),
            format!(
                "at the limit writes that grow the data are refused: delete keys, or run {} if \
                 the machines have that much memory",
                raising_memory(used, most)
            ),
        ));
    }
    let (open, most) = report.clients;
    if most > 0 && open > most / 10 * 9 {
        findings.push(Finding::new(
            &format!("{} connections", report.id),
            State::Advice,
            format!("{open} of {most} used"),
            format!(
                "close those that are not needed, or run `quorate config set max-connections {}`; \
                 the limit of open files must allow them",
                most.saturating_mul(2).min(CONNECTIONS_MAX)
            ),
        ));
    }
    findings
}

/// For connections, log segments and some other files.
const OPEN_FILES_MIN: u64 = 1024;

/// Whether a node may open enough files.
pub fn open_files(what: &str, limit: Option<u64>) -> Finding {
    let found = limit.map_or_else(|| "no limit".to_owned(), |limit| format!("{limit} may be open"));
    if limit.is_some_and(|limit| limit < OPEN_FILES_MIN) {
        let advice = "a node with this limit can't take many connections: raise it (ulimit -Hn, \
            LimitNOFILE)";
        return Finding::new(what, State::Advice, found, advice);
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
        return Finding::new(what, State::Advice, found, advice);
    }
    Finding::well(what, found)
}
