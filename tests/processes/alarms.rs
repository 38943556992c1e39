//! Tests that every node reports each alarm in `status`, `doctor`, the log, metrics, alerts and the
//! dashboard's data, and clears the alarm when its cause ends. Other tests, such as those for full
//! disks and split brain, reuse these checks.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use serde_json::{Value, json};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, say, until};
use crate::{http, quorate, tool};

/// Returns the alarm of this `kind` from `/v1/node`, or null if there is none.
fn alarm(cluster: &Cluster, node: usize, kind: &str) -> Result<Value, String> {
    let answer = http::get(cluster.addr(node), "/v1/node").map_err(|error| error.to_string())?;
    let all = answer.json()["alarms"].as_array().cloned().ok_or_else(|| answer.text())?;
    Ok(all.into_iter().find(|alarm| alarm["kind"] == kind).unwrap_or_default())
}

fn metrics(cluster: &Cluster, node: usize) -> String {
    http::get(cluster.addr(node), "/metrics").unwrap().text()
}

fn metric_is(page: &str, kind: &str, value: &str) -> bool {
    let name = format!("quorate_alarm{{kind=\"{kind}\"");
    page.lines().any(|line| line.starts_with(&name) && line.ends_with(value))
}

fn last_logged(cluster: &Cluster, node: usize, kind: &str) -> String {
    let log = cluster.log_text(node);
    log.lines().rfind(|line| line.contains(&format!("alarm {kind}"))).unwrap_or_default().to_owned()
}

fn must(place: &str, is_so: bool, found: impl std::fmt::Debug) -> Result<(), String> {
    if is_so { Ok(()) } else { Err(format!("{place}: {found:?}")) }
}

/// Checks that the shipped rules raise the alert for `kind` if a node's metrics stay as on `page`.
fn raises_alert(cluster: &Cluster, page: &str, kind: &str) {
    if !tool::is_there(&["promtool", "--version"]) {
        return;
    }
    let alert = match kind {
        "no-leader" => r#"alertname="QuorateNoLeader""#.to_owned(),
        "backup-failed" => r#"alertname="QuorateBackupFailing""#.to_owned(),
        "backup-overdue" => r#"alertname="QuorateBackupOverdue""#.to_owned(),
        _ => format!(r#"kind="{kind}""#),
    };
    let samples = page.lines().filter(|line| !line.starts_with('#') && !line.contains("_bucket"));
    let series = samples.filter_map(|line| line.rsplit_once(' '));
    let series =
        series.map(|(name, value)| json!({"series": name, "values": format!("{value}x20")}));
    let fires = json!({
        "expr": format!(r#"count(ALERTS{{alertstate="firing", {alert}}})"#),
        "eval_time": "20m",
        "exp_samples": [{"labels": "{}", "value": 1}],
    });
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring/alerts.yml");
    let tests = json!({
        "rule_files": [rules],
        "tests": [{"interval": "1m", "input_series": Vec::from_iter(series), "promql_expr_test": [fires]}],
    });
    let file = cluster.dir().join("alerts_test.yml");
    fs::write(&file, tests.to_string()).unwrap();
    tool::output_of(&["promtool", "test", "rules", file.to_str().unwrap()], "", LONG);
}

/// Waits until every running node reports the alarm `kind` with `words` in all of its outputs.
/// Calls `provoke` before each check. Returns the alarm's scope on each node.
#[track_caller]
pub(crate) fn shows(cluster: &Cluster, kind: &str, words: &str, provoke: impl Fn()) -> Vec<String> {
    let (mut scopes, mut first_page) = (Vec::new(), None);
    // `quorate doctor` describes the backup status in its own, longer wording.
    let (what, doctor_words) = match kind {
        "backup-overdue" => ("backups ", "overdue"),
        "not-catching-up" => ("catching up ", words),
        "buffers-full" => ("clients ", words),
        "importing" => ("import from etcd ", words),
        _ => (if kind.starts_with("backup") { "backups " } else { "writes " }, words),
    };
    for node in cluster.running() {
        let addr = cluster.addr(node);
        scopes.push(until(&format!("n{} shows {kind}", node + 1), 2 * LONG, || {
            provoke();
            let alarm = alarm(cluster, node, kind)?;
            let text = |name: &str| alarm[name].as_str().unwrap_or_default().to_owned();
            must("/v1/node", text("text").contains(words) && !text("advice").is_empty(), &alarm)?;
            let page = metrics(cluster, node);
            must("metrics", metric_is(&page, kind, " 1"), kind)?;
            if alarm["affects"] == "writes" && alarm["scope"] != "other-nodes" {
                must("metrics", page.contains("\nquorate_read_only 1\n"), "read_only")?;
            }
            let logged = last_logged(cluster, node, kind);
            must("log", logged.contains("WARN") && logged.contains("To clear the alarm"), &logged)?;
            let status = quorate::run(&["status", "--addr", addr]);
            // Skip the commands between backticks, to which `quorate status` appends its own flags.
            let has_advice = text("advice").split('`').step_by(2).all(|it| status.out.contains(it));
            let is_told = status.out.contains(words) && has_advice;
            must("status", is_told, &status)?;
            let doctor = quorate::run(&["doctor", "--addr", addr]);
            let is_wrong = |it: &str| {
                it.starts_with(what) && it.contains("WRONG") && it.contains(doctor_words)
            };
            must("doctor", doctor.code == Some(1) && doctor.out.lines().any(is_wrong), &doctor)?;
            let findings = http::get(addr, "/v1/doctor").unwrap().text();
            let is_found = findings.contains(words) || findings.contains(doctor_words);
            must("/v1/doctor", is_found, &findings)?;
            first_page.get_or_insert(page);
            Ok(text("scope"))
        }));
    }
    raises_alert(cluster, &first_page.unwrap(), kind);
    scopes
}

/// Waits until no running node reports the alarm. The node may log the alarm's end later.
#[track_caller]
pub(crate) fn has_ended(cluster: &Cluster, kind: &str) {
    for node in cluster.running() {
        until(&format!("{kind} ends on n{}", node + 1), 2 * LONG, || {
            let alarm = alarm(cluster, node, kind)?;
            must("/v1/node", alarm.is_null(), &alarm)?;
            must("metrics", metric_is(&metrics(cluster, node), kind, " 0"), kind)?;
            let status = quorate::run(&["status", "--addr", cluster.addr(node)]);
            must("status", status.code == Some(0) && !status.out.contains(kind), &status)
        });
    }
}

/// Writes `count` values of 64 KiB, and returns how many were refused for lack of memory.
fn fill(cluster: &Cluster, name: &str, count: usize) -> usize {
    let (mut connection, value) = (connect(cluster.addr(0)).unwrap(), "v".repeat(64 << 10));
    let is_refused = |key: &usize| {
        until("a write is answered", LONG, || {
            match command(&["SET", &format!("{name}{key}"), &value]).exec(&mut connection) {
                Ok(()) => Ok(false),
                Err(error) if error.code() == Some("OOM") => Ok(true),
                Err(error) => Err(error.to_string()),
            }
        })
    };
    (0..count).filter(is_refused).count()
}

#[test]
fn the_memory_full_alarm_names_the_lowest_limit_and_clears_when_keys_are_evictable() {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_with_flags(JoinMode::Bootstrap, &["--engine", "memory"]);
    cluster.add_with_flags(JoinMode::Join, &["--engine", "memory"]);
    cluster.add_with_flags(JoinMode::Join, &["--engine", "disk"]);
    cluster.wait_for_voters(3);
    cluster.tell(1, &["CONFIG", "SET", "maxmemory", "4mb"]);
    let overfill = |cluster: &Cluster, name: &str| {
        until("writes are refused", LONG, || must("all taken", fill(cluster, name, 80) > 0, name));
    };
    overfill(&cluster, "a");
    // A follower learns with the leader's next report that all writes are refused.
    until("all nodes know that it concerns the cluster", 2 * LONG, || {
        let scopes = shows(&cluster, "memory-full", "lowest max-memory, 4 MiB on n2", || ());
        must("scopes", scopes == ["cluster"; 3], scopes)
    });
    assert!(metrics(&cluster, 2).contains(r#"affects="writes",members="n2"} 1"#));
    let ready = http::get(cluster.addr(2), "/readyz?verbose").unwrap().text();
    assert!(ready.contains("4 MiB on n2"), "{ready}");

    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    shows(&cluster, "memory-full", "volatile-lru finds no key to evict", || ());

    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    has_ended(&cluster, "memory-full");
    (0..3).for_each(|node| cluster.wait_for_log(node, "alarm memory-full has ended"));
    assert_eq!(fill(&cluster, "b", 200), 0);
    for node in 0..3 {
        let doctor = quorate::run(&["doctor", "--addr", cluster.addr(node)]).out;
        assert!(doctor.contains("leads in term") && !doctor.contains("memory"), "{doctor}");
        assert!(metrics(&cluster, node).contains("\nquorate_read_only 0\n"));
        // On a busy machine, late reports can make the alarm clear and recur one extra time.
        assert!(cluster.log_text(node).matches("alarm memory-full").count() <= 4);
    }

    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    overfill(&cluster, "c");
    cluster.kill(&[1]);
    until("the advice can be followed without n2", 2 * LONG, || {
        let advice = alarm(&cluster, 0, "memory-full")?["advice"].to_string();
        must("advice", advice.contains("no response from n2"), advice)
    });
}

#[test]
fn a_long_script_an_import_and_a_missing_leader_raise_alarms_until_they_end() {
    let mut cluster = Cluster::with_flags(2, &["--busy-reply-threshold", "100"]);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let mut connection = connect(cluster.addr(leader)).unwrap();
    let endless = command(&["EVAL", "redis.call('SET', 'k', 'v') while true do end", "0"]);
    connection.send_packed_command(&endless.get_packed_command()).unwrap();
    let words = format!("a script has run for too long on n{}", leader + 1);
    assert_eq!(shows(&cluster, "script-busy", &words, || ()), ["cluster"; 2]);
    cluster.tell(follower, &["SCRIPT", "KILL"]);
    has_ended(&cluster, "script-busy");

    cluster.tell(0, &["VKV.IMPORT", "BEGIN", "9"]);
    shows(&cluster, "importing", "an import from etcd has not ended", || ());
    cluster.tell(0, &["VKV.IMPORT", "ABORT"]);
    has_ended(&cluster, "importing");

    cluster.kill(&[1]);
    shows(&cluster, "no-leader", "writes are refused: no leader can be reached from n1", || ());
    cluster.restart(1);
    has_ended(&cluster, "no-leader");
}

#[test]
fn backup_alarms_also_appear_on_a_member_without_a_schedule() {
    let mut cluster = Cluster::empty(&[]);
    let device = |path: &std::path::Path| fs::metadata(path).unwrap().dev();
    let elsewhere = tempfile::tempdir_in("/dev/shm").ok();
    let Some(elsewhere) = elsewhere.filter(|it| device(it.path()) != device(cluster.dir())) else {
        return say("skipped: /dev/shm is no second volume");
    };
    let (beside, place) = (cluster.dir().join("backups"), elsewhere.path().join("backups"));
    let flags = ["--backup-to", beside.to_str().unwrap(), "--backup-every", "1s"];
    cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(2);
    shows(&cluster, "backup-on-data-volume", "on n1, backups are on the data volume", || ());

    cluster.recipe_mut(0).set(&["--backup-to", place.to_str().unwrap()]);
    cluster.restart_after_kill(0);
    until("a backup is in the new place", 2 * LONG, || {
        let last = cluster.status(0)?.text("/backup/last/place");
        must("the last one", place.to_str() == Some(&last), &last)
    });
    has_ended(&cluster, "backup-on-data-volume");

    let away = elsewhere.path().join("away");
    fs::rename(&place, &away).unwrap();
    shows(&cluster, "backup-failed", "No such file", || ());
    let info: String = command(&["INFO"]).query(&mut connect(cluster.addr(0)).unwrap()).unwrap();
    assert!(info.contains("rdb_last_bgsave_status:err"), "{info}");
    shows(&cluster, "backup-overdue", "succeeded for two backup intervals", || ());
    fs::rename(&away, &place).unwrap();
    has_ended(&cluster, "backup-failed");
    has_ended(&cluster, "backup-overdue");
}

#[test]
fn no_command_treats_a_remote_location_as_a_relative_path() {
    let dir = tempfile::tempdir().unwrap();
    let commands: [(&[&str], &str); 6] = [
        (&["serve", "--stop-on-eof", "--print-config", "--backup-to"], "s3://BUCKET/PREFIX"),
        (&["backup", "create"], "s3://BUCKET/PREFIX"),
        (&["backup", "list"], "s3://BUCKET/PREFIX"),
        (&["backup", "verify"], "s3://BUCKET/PREFIX"),
        (&["backup", "restore", "--data-dir", "d", "--id", "n1"], "s3://BUCKET/PREFIX"),
        (&["export"], "pipe the output"),
    ];
    for (words, other_form) in commands {
        for place in ["nas:/srv/backups", "backup@nas:/srv", "arn:aws:s3:::bucket"] {
            let args = [words, &[place]].concat();
            let output = quorate::command(&args).current_dir(&dir).output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{args:?}: {said}");
            let names_both = said.contains("a path on this machine") && said.contains(other_form);
            assert!(names_both, "{args:?}: {said}");
        }
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
}

#[test]
fn a_blocking_command_that_the_buffer_pool_refuses_raises_an_alarm() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "64mb"]);
    let keys = Vec::from_iter((0..15_000).map(|key| key.to_string()));
    let pop = redis::cmd("BLPOP").arg(&keys).arg(0).get_packed_command();
    // Each command is charged almost 4 MiB, and the buffer pool's ceiling is 120 MiB.
    let mut workers = Vec::new();
    for _ in 0..40 {
        let mut worker = connect(cluster.addr(0)).unwrap();
        worker.send_packed_command(&pop).unwrap();
        workers.push(worker);
    }
    shows(&cluster, "buffers-full", "has reached its limit on blocked commands", || ());
    let info: String = cluster.ask(0, &["INFO", "clients"]);
    let blocked = info.lines().find_map(|line| line.strip_prefix("blocked_clients:")).unwrap();
    assert!((30..40).contains(&blocked.parse::<u32>().unwrap()), "{info}");
}
