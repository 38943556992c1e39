//! Tests how a node handles failing and slow fsync calls on the thread that writes the Raft log.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::client::{NodeClient, Outcome, command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, check_time, measured};
use crate::seed::Random;
use crate::strace::{LOG_WRITER, Strace, is_permitted};
use crate::writer::WriteLoad;
use crate::{http, tool};

const CLIENTS: usize = 4;
const WARM: usize = 60;
/// The message that the node logs when it stops after a failed sync.
const WHY: &str = "sync: Input/output error";
const SLOW: Duration = Duration::from_millis(600);
/// The latency limit for requests that do not wait for a sync, with a margin for a busy machine.
const PROMPT: Duration = Duration::from_millis(300);

#[track_caller]
fn slow_down(cluster: &mut Cluster, node: usize) -> Strace {
    let process = cluster.process(node).id();
    Strace::slow_syncs(process, LOG_WRITER, SLOW).expect("the log has a writer")
}

/// Makes all syncs from the `nth` one on fail, and asserts that the node exits and logs the reason.
#[track_caller]
fn fail_syncs(cluster: &mut Cluster, node: usize, nth: usize) {
    let said = cluster.log_text(node).matches(WHY).count();
    let process = cluster.process(node).id();
    let strace = Strace::fail_syncs(process, LOG_WRITER, nth).expect("the log has a writer");
    let status = cluster.wait_for_end(node, LONG);
    drop(strace);
    assert_eq!(status.code(), Some(1), "{status}");
    let text = cluster.log_text(node);
    assert!(text.matches(WHY).count() > said, "it did not say why: {text}");
    assert!(!text.contains("panicked"), "{text}");
}

#[test]
fn a_lone_node_whose_fsync_fails_stops_and_has_every_acknowledged_write_when_it_is_back() {
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::of(1);
    let mut random = Random::new(cluster.seed());
    let load = WriteLoad::judged(&cluster, CLIENTS);
    for _ in 0..4 {
        load.go_on(WARM);
        fail_syncs(&mut cluster, 0, 1 + random.below(30));
        cluster.restart(0);
        cluster.wait_until_ready();
    }
    load.go_on(WARM);
    load.prove(&cluster);
}

#[test]
fn the_other_members_keep_serving_when_a_members_fsync_fails() {
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::of(3);
    let mut random = Random::new(cluster.seed());
    let load = WriteLoad::judged(&cluster, CLIENTS);
    for victim in [cluster.leader(), cluster.followers()[0]] {
        load.go_on(WARM);
        fail_syncs(&mut cluster, victim, 1 + random.below(30));
        let failed = Instant::now();
        measured("after a failed fsync writes went on in", &load.resumed_after(failed));
        load.go_on(WARM);
        cluster.restart(victim);
        cluster.wait_until_ready();
    }
    load.prove(&cluster);
}

/// Runs `look` while writing continuously, so that a sync is always in progress. Returns the
/// durations of the writes.
fn while_syncs_are_under_way(addr: &str, look: impl FnOnce()) -> Vec<Duration> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut link = NodeClient::new(addr);
            let mut took = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let asked = Instant::now();
                let outcome = link.call::<String>(&["SET", "slow", "v"]);
                assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
                took.push(asked.elapsed());
            }
            took
        });
        look();
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    })
}

/// Sends a command 100 times at intervals of 20 ms, and returns the highest latency.
fn slowest(addr: &str, words: &[&str], stale: bool) -> Duration {
    let mut connection = connect(addr).unwrap();
    if stale {
        command(&["READONLY"]).query::<()>(&mut connection).unwrap();
    }
    let mut slowest = Duration::ZERO;
    for _ in 0..100 {
        let asked = Instant::now();
        command(words).query::<redis::Value>(&mut connection).unwrap();
        slowest = slowest.max(asked.elapsed());
        std::thread::sleep(Duration::from_millis(20));
    }
    slowest
}

#[test]
fn reads_of_a_lone_node_do_not_wait_for_a_slow_fsync() {
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::of(1);
    cluster.tell(0, &["SET", "k", "v"]);
    let _slow = slow_down(&mut cluster, 0);
    let addr = cluster.addr(0).to_owned();
    let writes = while_syncs_are_under_way(&addr, || {
        let slowest = slowest(&addr, &["GET", "k"], false);
        measured("slowest of 100 linearizable reads beside a slow fsync", &slowest);
        check_time("a read", slowest, PROMPT);
    });
    // As a control, check that writes do wait for the sync.
    assert!(!writes.is_empty() && writes.iter().all(|took| *took >= SLOW), "{writes:?}");
}

#[test]
fn etcd_clients_keep_their_leases_while_the_disk_of_a_follower_stalls() {
    if !is_permitted() || !tool::is_there(&["etcdctl", "version"]) {
        return;
    }
    let mut cluster = Cluster::of(3);
    let follower = cluster.followers()[0];
    let endpoint = cluster.addr(follower).to_owned();
    let mut clients = Vec::from_iter((1..=3).map(|id| {
        let lease = format!(r#"{{"ID": {id}, "TTL": 12}}"#);
        let granted = http::request(&endpoint, "POST /v3/lease/grant", &[], lease.as_bytes());
        assert_eq!(granted.unwrap().status, 200);
        let mut client = Command::new("timeout")
            .args(["25", "etcdctl", "--endpoints", &endpoint, "lease", "keep-alive"])
            .arg(id.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
        assert!(lines.next().unwrap().unwrap().contains("keepalived"));
        (client, lines)
    }));
    let process = cluster.process(follower).id();
    let _stall = Strace::slow_syncs(process, LOG_WRITER, Duration::from_secs(20)).unwrap();
    for (client, lines) in &mut clients {
        let output = Vec::from_iter(lines.map(Result::unwrap));
        client.wait().unwrap();
        let is_kept = output.len() > 1 && output.iter().all(|line| line.contains("keepalived"));
        assert!(is_kept, "{output:?}");
    }
}

/// The follower may not have applied the removal of the client's password, so it must not forward
/// the lease renewal.
#[test]
fn a_follower_with_a_stalled_disk_rejects_a_keepalive_whose_login_it_cannot_confirm() {
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::of(3);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    cluster.tell(leader, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"]);
    let addr = cluster.addr(follower).to_owned();
    let login = br#"{"name": "app", "password": "secret"}"#;
    let login = http::request(&addr, "POST /v3/auth/authenticate", &[], login).unwrap().text();
    let login: serde_json::Value = serde_json::from_str(&login).unwrap();
    let headers = [("Authorization", login["token"].as_str().unwrap())];

    let process = cluster.process(follower).id();
    let _stall = Strace::slow_syncs(process, LOG_WRITER, Duration::from_secs(20)).unwrap();
    cluster.tell(leader, &["SET", "k", "v"]);
    let response = http::request(&addr, "POST /v3/lease/keepalive", &headers, br#"{"ID": 7}"#);
    let response = response.unwrap().text();
    assert!(response.contains("can't confirm the login"), "{response}");
}

#[test]
fn a_slow_fsync_does_not_delay_requests_that_need_no_log_entry() {
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::of(3);
    cluster.tell(0, &["SET", "k", "v"]);
    for victim in [cluster.followers()[0], cluster.leader()] {
        let slow = slow_down(&mut cluster, victim);
        let addr = cluster.addr(victim).to_owned();
        let writes = while_syncs_are_under_way(&addr, || {
            for (words, stale) in [(["PING"].as_slice(), false), (&["GET", "k"], true)] {
                let slowest = slowest(&addr, words, stale);
                measured(&format!("slowest of 100 {words:?} (stale: {stale})"), &slowest);
                check_time(&words.join(" "), slowest, PROMPT);
            }
        });
        assert!(!writes.is_empty());
        drop(slow);
        cluster.wait_until_ready();
        check_time("a read after the slow syncs", slowest(&addr, &["GET", "k"], false), PROMPT);
    }
}
