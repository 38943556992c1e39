//! Implements `quorate doctor`, which checks a cluster and the local host for problems and suggests
//! fixes.
//!
//! The command reports any check that it cannot perform. It uses the same rules as `/v1/doctor`.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_api::duration;
use quorate_client::Login;
use quorate_client::advice;
use quorate_client::cause::ConnectionFailure;
use quorate_client::report::{self, Report};
use quorate_cluster::doctor::rules::{self, judged_fsync, leader, voters};
use quorate_cluster::doctor::{Finding, Severity};
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::json;

use crate::failure::Failure;
use crate::flags::DOCTOR;
use crate::output::advice::ConnectionFlags;
use crate::output::table;
use crate::output::{self, Output};
use crate::settings::layers::Layer;
use crate::settings::{path, tls, tool};

/// A member that was asked: its report, and how its clock compares with ours.
#[derive(Clone, Debug)]
struct MemberReport {
    /// The member's numeric node ID.
    node: u64,
    id: String,
    addr: String,
    report: Result<Report, String>,
    /// How far the member's wall clock is ahead of ours, and the uncertainty, in milliseconds.
    ahead_ms: Option<(i64, u64)>,
}

/// Runs the command.
///
/// # Errors
/// The flags are invalid, the node can't be queried, or a check found a problem.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let advice = ConnectionFlags::of(DOCTOR, &flags);
    let layers = tool::layers(DOCTOR, flags, Protocol::Resp)?;
    let addrs = tool::addrs(&layers)?;
    let login = tool::login(&layers)?;
    let output = output::chosen(&layers)?;
    let dir = layers.parse("data-dir", path::resolve)?;
    let executor = Executor::new()?;
    let env = tls::env(&layers)?;
    let met = executor.run(meet(&env, &addrs, login.as_ref()));
    let mut findings = match &met {
        Ok((from, met)) => cluster(from, met),
        Err(text) => {
            let remedy = if ConnectionFailure::TooManyClients.is_in(text) {
                "raise the limit with `quorate config set max-connections NUMBER`, and then look \
                 for leaked connections with `quorate clients`"
            } else {
                "start the node, or connect to another node with --addr"
            };
            vec![Finding::new("cluster", Severity::Wrong, advice::on_tls(text.clone()), remedy)]
        }
    };
    findings.push(open_files());
    if let Some(dir) = dir {
        findings.extend(disk(Path::new(&dir)));
    }
    for finding in &mut findings {
        finding.found = advice.completed(&finding.found);
        finding.advice = advice.completed(&finding.advice);
    }
    show(&findings, output, out)?;
    let wrong = findings.iter().filter(|finding| finding.state == Severity::Wrong).count();
    match wrong {
        0 => Ok(()),
        1 => Err(Failure::Other("1 check failed".to_owned())),
        more => Err(Failure::Other(format!("{more} checks failed"))),
    }
}

fn show(findings: &[Finding], output: Output, out: &mut dyn Write) -> Result<(), Failure> {
    match output {
        Output::Table => {
            let row = |it: &Finding| {
                vec![it.what.clone(), it.state.as_str().to_owned(), it.found.clone()]
            };
            let rows: Vec<_> = findings.iter().map(row).collect();
            for line in table::lines(&["WHAT", "STATE", "FOUND"], &rows) {
                writeln!(out, "{line}")?;
            }
            for (whats, advice) in advice_once(findings) {
                writeln!(out, "\n{}: {advice}", whats.join(", "))?;
            }
        }
        Output::Json => writeln!(out, "{:#}", json!({ "findings": findings }))?,
    }
    Ok(())
}

/// Returns each distinct piece of advice with the names of the findings that contain it.
fn advice_once(findings: &[Finding]) -> Vec<(Vec<&str>, &str)> {
    let mut all: Vec<(Vec<&str>, &str)> = Vec::new();
    for it in findings.iter().filter(|it| !it.advice.is_empty()) {
        match all.iter_mut().find(|(_, advice)| *advice == it.advice) {
            Some((whats, _)) if whats.contains(&it.what.as_str()) => {}
            Some((whats, _)) => whats.push(&it.what),
            None => all.push((vec![&it.what], &it.advice)),
        }
    }
    all
}

fn wall_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

async fn ask(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
) -> (Result<Report, String>, Option<(i64, u64)>) {
    let before = wall_us();
    let report = report::ask(env, addr, login, report::PATIENCE).await;
    let after = wall_us();
    let ahead = report.as_ref().ok().map(|report| {
        let middle = i64::try_from(before / 2 + after / 2).unwrap_or(i64::MAX);
        let theirs = i64::try_from(report.wall_us).unwrap_or(i64::MAX);
        ((theirs - middle) / 1000, after.saturating_sub(before) / 2000)
    });
    (report, ahead)
}

async fn meet(
    env: &Env,
    addrs: &[String],
    login: Option<&Login>,
) -> Result<(Report, Vec<MemberReport>), String> {
    // Query the node again, because its clock offset is measured against a single round trip.
    let (addr, _) = report::of_first(env, addrs, login).await?;
    let (from, ahead_ms) = ask(env, &addr, login).await;
    let from = from?;
    // Query concurrently, or each unreachable member would add its timeout.
    let own = &from;
    let asking = own.members.iter().enumerate().map(|(at, member)| {
        Box::pin(async move {
            let (id, addr) = (member.id.clone(), member.addr.clone());
            let (report, ahead_ms) = if member.node == own.node {
                (Ok(own.clone()), ahead_ms)
            } else {
                ask(env, &member.addr, login).await
            };
            (at, MemberReport { node: member.node, id, addr, report, ahead_ms })
        })
    });
    let (mut asking, mut met) = (Vec::from_iter(asking), BTreeMap::new());
    while !asking.is_empty() {
        met.extend([report::next_of(&mut asking).await]);
    }
    drop(asking);
    Ok((from, met.into_values().collect()))
}

fn cluster(from: &Report, met: &[MemberReport]) -> Vec<Finding> {
    // Outside of a cluster there are no voters, no format and no other members.
    if from.node == 0 {
        return vec![leader(from)];
    }
    let (mut members, mut strangers) = (Vec::new(), Vec::new());
    for one in met {
        match another_node(from, one) {
            // The report comes from another node, so it does not describe this cluster.
            Some(finding) => strangers.push(finding),
            None => members.push(one.clone()),
        }
    }
    let met = members.as_slice();
    let mut findings = vec![leader(from), voters_that_respond(from, met)];
    findings.extend(rules::placement(from));
    findings.extend(met.iter().map(answers).chain(strangers));
    let mut answered = Vec::from_iter(met.iter().filter_map(|met| met.report.as_ref().ok()));
    // A new member does not list itself as a member until it has received a snapshot.
    if answered.iter().all(|report| report.node != from.node) {
        answered.push(from);
    }
    let clocks = met.iter().filter_map(|met| Some((met.id.as_str(), met.ahead_ms?)));
    findings.extend(rules::of_cluster(from, &answered, &Vec::from_iter(clocks)));
    findings.extend(answered.into_iter().flat_map(rules::of_member));
    findings
}

/// Like [`voters`], but advises no replacement if the unreachable voters respond to this command.
fn voters_that_respond(from: &Report, met: &[MemberReport]) -> Finding {
    let mut finding = voters(from);
    let responds = |node| met.iter().any(|it| it.node == node && it.report.is_ok());
    let mut unreachable = from.members.iter().filter(|it| it.voter && !it.alive).peekable();
    if unreachable.peek().is_some() && unreachable.all(|it| responds(it.node)) {
        "all voters are running, so repair the links between them".clone_into(&mut finding.advice);
    }
    finding
}

/// Returns a finding if a different node responds at the member's address.
fn another_node(from: &Report, met: &MemberReport) -> Option<Finding> {
    let (report, id) = (met.report.as_ref().ok()?, &met.id);
    let (found, advice) = if report.cluster.is_empty() {
        let advice =
            format!("to replace the member {id} with this node, run `quorate member replace {id}`");
        ("is in no cluster".to_owned(), advice)
    } else if report.cluster != from.cluster {
        let advice = if from.leader != 0 && from.trouble.is_empty() {
            format!(
                "if this node should be {id}, stop it, empty its data directory, start it without \
                 --bootstrap, and run `quorate member replace {id}`"
            )
        } else {
            "this node may have been recovered from the cluster that you are checking, and may \
             hold the only copy of later writes. Check the node's status before you empty or \
             recover any data directory"
                .to_owned()
        };
        (format!("is in another cluster, {}", report.cluster), advice)
    } else if report.node != met.node && report.id != *id {
        // With a node on each application host, all members have the same loopback address.
        let is_loopback = met.addr.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
        if is_loopback && from.members.iter().any(|it| it.node == met.node && it.silent_ms == 0) {
            let found = format!("not checked: {id} serves clients only on its own host");
            let advice = "run `quorate doctor` on each host";
            return Some(Finding::new(&format!("{id} answers"), Severity::Advice, found, advice));
        }
        let advice = format!("if {id} is permanently lost, run `quorate member remove {id}`");
        ("is a different member of this cluster".to_owned(), advice)
    } else {
        return None;
    };
    let found = format!("no: the node at {} is called {} and {found}", met.addr, report.id);
    Some(Finding::new(&format!("{id} answers"), Severity::Wrong, found, advice))
}

fn answers(met: &MemberReport) -> Finding {
    match &met.report {
        Ok(report) => rules::answers(&met.id, &met.addr, report),
        Err(text) => Finding::new(
            &format!("{} answers", met.id),
            Severity::Wrong,
            advice::on_tls(text.clone()),
            "check that the node is running, and that its --advertise address is reachable from \
             this host",
        ),
    }
}

fn open_files() -> Finding {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    rules::open_files("open files here", limit)
}

/// How many syncs are measured.
const SYNCS: usize = 64;
const SYNC_BYTES: usize = 4096;

fn disk(dir: &Path) -> Vec<Finding> {
    let what = format!("fsync in {}", dir.display());
    let measured = match measure(dir) {
        Ok(_) if quorate::env::real::env().disk.is_in_memory(dir) => Finding::new(
            &what,
            Severity::Advice,
            "the directory is on an in-memory file system".to_owned(),
            "a power failure would erase this data; use a directory on persistent storage",
        ),
        Ok(mut took) => {
            took.sort_unstable();
            let at = |percent: usize| {
                took.get((took.len() * percent / 100).min(took.len() - 1)).copied()
            };
            let (p50, p99) = (at(50).unwrap_or_default(), at(99).unwrap_or_default());
            let us = u64::try_from(p99.as_micros()).unwrap_or(u64::MAX);
            let [p50, p99] = [p50, p99].map(duration::rounded);
            judged_fsync(&what, us, format!("p50 {p50}, p99 {p99} ({SYNCS} writes of 4 KiB)"))
        }
        Err(error) => {
            Finding::new(&what, Severity::Wrong, error.to_string(), "specify a writable directory")
        }
    };
    let mut findings = vec![measured];
    if let Ok(stat) = rustix::fs::statvfs(dir) {
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        // Keep the name `room in ...`: released versions use it, and programs may match the names
        // of findings.
        findings.push(rules::free_space(&format!("room in {}", dir.display()), free));
    }
    findings
}

/// Measures some syncs of a file that grows within allocated space, as the log does.
fn measure(dir: &Path) -> std::io::Result<Vec<Duration>> {
    use std::os::unix::fs::FileExt as _;
    let path = dir.join(format!("doctor-{}.tmp", std::process::id()));
    let file = std::fs::File::create_new(&path)?;
    let measured = (|| {
        let block = [7; SYNC_BYTES];
        file.set_len((SYNCS * SYNC_BYTES) as u64)?;
        file.write_all_at(&vec![0; SYNCS * SYNC_BYTES], 0)?;
        file.sync_all()?;
        let mut took = Vec::with_capacity(SYNCS);
        for at in 0..SYNCS {
            let began = std::time::Instant::now();
            file.write_all_at(&block, (at * SYNC_BYTES) as u64)?;
            file.sync_data()?;
            took.push(began.elapsed());
        }
        Ok(took)
    })();
    std::fs::remove_file(&path)?;
    measured
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::status::reports::TEXT;

    fn report() -> Report {
        let text = TEXT.replace("voter=0", "voter=1").replace("alive=0", "alive=1");
        let text = format!("{text}\nbackup_destination:/backups");
        Report {
            version: "0.1.0".to_owned(),
            format: 3,
            format_highest: 3,
            ..Report::parse(&text).unwrap()
        }
    }

    fn met(report: &Report, ahead_ms: i64) -> MemberReport {
        let (id, addr) = (report.id.clone(), "h:1".to_owned());
        MemberReport {
            node: report.node,
            id,
            addr,
            report: Ok(report.clone()),
            ahead_ms: Some((ahead_ms, 1)),
        }
    }

    fn states(findings: &[Finding]) -> Vec<(&str, Severity)> {
        findings
            .iter()
            .filter(|it| it.state != Severity::Well)
            .map(|it| (it.what.as_str(), it.state))
            .collect()
    }

    #[test]
    fn replacing_a_voter_is_not_advised_without_a_majority() {
        let text = TEXT.replace("lag=2,alive=1", "lag=2,alive=0").replace("voter=0", "voter=1");
        let finding = voters(&Report::parse(&text).unwrap());
        assert_eq!(finding.state, Severity::Wrong);
        assert!(finding.advice.contains("quorate recover"), "{finding:?}");
        assert!(!finding.advice.contains("replace"), "{finding:?}");
    }

    #[test]
    fn a_broken_link_to_the_leader_is_no_reason_to_recover_or_replace() {
        let mut from = Report { leader: 0, ..report() };
        for (member, is_alive) in from.members.iter_mut().zip([true, true, false]) {
            (member.voter, member.leader, member.alive) = (true, false, is_alive);
        }
        let all = from.members.iter().map(|it| met(&Report { node: it.node, ..report() }, 0));
        for finding in [leader(&from), voters_that_respond(&from, &Vec::from_iter(all))] {
            assert_eq!(finding.state, Severity::Wrong);
            assert!(finding.advice.contains("links"), "{finding:?}");
        }
        assert!(voters_that_respond(&from, &[]).advice.contains("replace"));
    }

    #[test]
    fn doctor_advises_wiping_a_node_of_another_cluster_only_if_this_cluster_is_healthy() {
        let recovered = met(&Report { cluster: "new".to_owned(), ..report() }, 0);
        let empties = |from: Report| {
            another_node(&from, &recovered).unwrap().advice.contains("empty its data directory")
        };
        assert!(empties(report()));
        assert!(!empties(Report { leader: 0, ..report() }));
        assert!(!empties(Report { trouble: "it was taken over".to_owned(), ..report() }));
    }

    #[test]
    fn doctor_reports_only_the_reason_for_waiting_if_a_node_has_no_cluster_yet() {
        let waits_for = "2 of 3 nodes found: n1, n4".to_owned();
        let report = Report { id: "n4".to_owned(), waits_for, ..Report::default() };
        let findings = cluster(&report, &[]);
        let [only] = findings.as_slice() else { panic!("{findings:?}") };
        assert_eq!(only.state, Severity::Wrong);
        assert_eq!(
            only.found,
            "n4 is in no cluster yet, and is waiting: 2 of 3 nodes found: n1, n4"
        );
    }

    #[test]
    fn doctor_still_gives_advice_for_a_node_with_an_empty_member_list() {
        let report = Report { members: Vec::new(), holds_expiry: true, ..report() };
        let findings = cluster(&report, &[]);
        assert_eq!(
            states(&findings),
            ["voters", "clocks", "import"].map(|it| (it, Severity::Advice))
        );
    }

    #[test]
    fn a_healthy_cluster_has_no_problems() {
        let report = report();
        assert_eq!(states(&cluster(&report, &[met(&report, 0), met(&report, 20)])), []);
    }

    #[test]
    fn a_cluster_without_backups_gets_advice_which_does_not_change_the_exit_code() {
        let report = Report { backup: None, ..report() };
        let findings = cluster(&report, &[met(&report, 0), met(&report, 20)]);
        assert_eq!(states(&findings), [("backups", Severity::Advice)]);
    }

    #[test]
    fn problems_are_reported_with_advice() {
        let mut report = report();
        report.members[2].alive = false;
        report.fsync_p99_us = 60_000;
        report.memory = (95, 100);
        let newer = Report {
            id: "n2".to_owned(),
            version: "0.2.0".to_owned(),
            format_highest: 4,
            ..report.clone()
        };
        let lost =
            MemberReport { report: Err("refused".to_owned()), ahead_ms: None, ..met(&newer, 0) };
        let findings = cluster(&report, &[met(&report, 0), met(&newer, 7_000), lost]);
        for expected in [
            ("voters", Severity::Wrong),
            ("n2 answers", Severity::Wrong),
            ("links", Severity::Wrong),
            ("clocks", Severity::Wrong),
            ("versions", Severity::Advice),
            ("n1 disk", Severity::Advice),
            ("n1 memory", Severity::Advice),
        ] {
            assert!(states(&findings).contains(&expected), "{expected:?} of {findings:#?}");
        }
        let voters = findings.iter().find(|it| it.what == "voters").unwrap();
        assert!(voters.advice.contains("quorate member replace n3"), "{voters:?}");
    }

    #[test]
    fn another_node_answering_at_a_live_members_loopback_address_is_only_advice() {
        for (addr, silent_ms, expected) in [
            ("127.0.0.1:6379", 0, Severity::Advice),
            ("127.0.0.1:6379", 5_000, Severity::Wrong),
            ("10.0.0.1:6379", 0, Severity::Wrong),
        ] {
            let mut report = report();
            let other = report.members.iter_mut().find(|it| it.id == "n2").unwrap();
            other.silent_ms = silent_ms;
            let (node, id, addr) = (other.node, other.id.clone(), addr.to_owned());
            let other = MemberReport { node, id, addr, ..met(&report, 0) };
            assert_eq!(another_node(&report, &other).unwrap().state, expected, "{other:?}");
        }
    }

    #[test]
    fn sizes_have_units_and_the_same_advice_is_given_once() {
        let first = Report { memory: (67_000_123, 64 << 20), ..report() };
        let second = Report { id: "n2".to_owned(), ..first.clone() };
        let mut out = Vec::new();
        show(&cluster(&first, &[met(&first, 0), met(&second, 0)]), Output::Table, &mut out)
            .unwrap();
        let out = String::from_utf8(out).unwrap();
        assert_eq!(out.matches("63.8 MiB of 64 MiB used").count(), 2, "{out}");
        assert_eq!(out.matches("`quorate config set max-memory 80mb`").count(), 1, "{out}");
        assert!(out.contains("n1 memory, n2 memory: at the limit"), "{out}");
    }

    #[test]
    fn an_alarm_from_a_later_version_is_reported_once_as_a_problem() {
        let alarms = Report::parse(&format!("{TEXT}\nalarm_new_kind:it is so\nadvice_new_kind:do"));
        let report = Report { alarms: alarms.unwrap().alarms, ..report() };
        let findings = cluster(&report, &[met(&report, 0), met(&report, 0)]);
        assert_eq!(states(&findings), [("writes", Severity::Wrong)]);
        assert!(findings.contains(&Finding::new("writes", Severity::Wrong, "it is so", "do")));
    }

    #[test]
    fn measuring_a_disk_leaves_no_file_behind() {
        let dir = tempfile::tempdir().unwrap();
        let findings = disk(dir.path());
        assert!(findings[0].found.contains("p99"), "{findings:?}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let findings = disk(&dir.path().join("nowhere"));
        assert_eq!(findings[0].state, Severity::Wrong);
    }
}
