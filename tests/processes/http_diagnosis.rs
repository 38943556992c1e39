//! Tests the diagnostic endpoints `/v1/history`, `/v1/log` and `/v1/doctor` on real nodes.

use serde_json::{Value, json};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::http_commands::run;
use crate::http_keys::get;
use crate::patience::{LONG, until};
use crate::{audit, http, quorate};

fn list(answer: &Value, name: &str) -> Vec<Value> {
    answer[name].as_array().unwrap().clone()
}

/// Waits for the first history sample after `after` that satisfies `fits`. Calls `meanwhile` before
/// each poll.
fn sample(addr: &str, after: &Value, meanwhile: impl Fn(), fits: impl Fn(&Value) -> bool) -> Value {
    until("a sample fits", LONG, || {
        meanwhile();
        let history = get(addr, &format!("/v1/history?after={after}"));
        list(&history, "samples").into_iter().find(&fits).ok_or_else(|| history.to_string())
    })
}

#[test]
fn the_metrics_history_shows_load_and_leader_changes_but_not_monitoring_requests() {
    let mut cluster = Cluster::of(3);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let (name, addr) =
        (cluster.status(leader).unwrap().text("/id"), cluster.addr(follower).to_owned());
    let work = || drop(run(&addr, json!([["SET", "k", "v"], ["GET", "k"], ["INCR", "k"]])));
    let timed = ["latency_p50_us", "latency_p999_us", "commit_p99_us", "fsync_p99_us"];
    let counted =
        ["reads", "writes", "errors", "keys", "memory_bytes", "resident_bytes", "disk_bytes"];
    let busy = sample(&addr, &json!(0), work, |sample| {
        timed.iter().chain(&counted).all(|name| sample[name].as_u64() > Some(0))
            && list(sample, "members").iter().all(|it| it["round_trip_us"].is_u64())
    });
    assert_eq!((&busy["leader"], list(&busy, "members").len()), (&json!(name), 2));
    assert_eq!(busy["members"][0]["lag"], Value::Null);
    sample(cluster.addr(leader), &json!(0), || (), |it| it["members"][1]["lag"] == 0);

    let look = || drop(run(&addr, json!([["INFO"], ["CLIENT", "LIST"], ["SLOWLOG", "GET"]])));
    let is_idle =
        |it: &Value| it["reads"] == 0 && it["errors"] == 0 && it["latency_p99_us"].is_null();
    let idle = sample(&addr, &busy["at_ms"], look, is_idle);
    let read = || drop(http::get(&addr, "/v1/kv/k").unwrap());
    sample(&addr, &idle["at_ms"], read, |it| it["reads"] != 0 && it["latency_p99_us"].is_u64());

    cluster.kill(&[leader]);
    let has_another = |it: &Value| it["leader"].is_string() && it["leader"] != name;
    let later = sample(&addr, &idle["at_ms"], || (), has_another);
    assert!(later["term"].as_u64() > busy["term"].as_u64());
}

#[test]
fn the_replay_of_the_log_after_a_restart_does_not_count_as_writes() {
    let mut cluster = Cluster::of(1);
    let addr = cluster.addr(0).to_owned();
    let writes_total = || {
        let metrics = http::get(&addr, "/metrics").unwrap().text();
        let value = metrics.lines().find_map(|line| line.strip_prefix("quorate_writes_total "));
        value.unwrap().parse::<u64>().unwrap()
    };
    run(&addr, json!(vec![json!(["INCR", "n"]); 100]));
    assert!(writes_total() >= 100);

    cluster.kill(&[0]);
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_eq!(cluster.ask::<i64>(0, &["GET", "n"]), 100);
    assert_eq!(writes_total(), 0);
    assert_eq!(sample(&addr, &json!(0), || (), |_| true)["writes"], 0);

    cluster.tell(0, &["SET", "k", "v"]);
    assert!(writes_total() > 0);
}

#[test]
fn the_log_endpoint_pages_through_raft_entries_and_shows_no_password() {
    // Use the default sizes, so that the Raft log is not truncated during the test.
    for engine in ["memory", "disk"] {
        let mut cluster = Cluster::empty(&["--engine", engine]);
        let file = cluster.dir().join("audit.log");
        cluster.add_with_flags(JoinMode::Bootstrap, &["--audit-log", file.to_str().unwrap()]);
        cluster.wait_until_ready();
        let newest = list(&get(cluster.addr(0), "/v1/log"), "entries");
        assert!(newest.iter().any(|it| it["kind"] == "empty" && it["at_ms"].is_null()));
        cluster.add(JoinMode::Join);
        cluster.wait_for_voters(2);
        cluster.wait_until_ready();
        let (addr, binary) = (cluster.addr(0), json!({"base64": "/w=="}));
        cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">hush", "+@all"]);
        let large = "v".repeat(5 << 20);
        (0..2).for_each(|_| cluster.tell(0, &["SET", "large", &large]));
        let mut commands = vec![json!(["SET", binary, "€".repeat(100)]), json!(vec!["DEL"; 20])];
        commands.extend(vec![json!(["INCR", "n"]); 18]);
        let multi = json!({"db": 3, "transaction": true, "commands": commands});
        assert_eq!(crate::http_commands::post(addr, "", &multi).status, 200);

        let (mut page, mut pages, mut entries) = (get(addr, "/v1/log"), 0, Vec::new());
        let last = page["last"].as_u64().unwrap();
        while let Some(oldest) = list(&page, "entries").last() {
            entries.extend(list(&page, "entries"));
            page = get(addr, &format!("/v1/log?limit=100&before={}", oldest["index"]));
            pages += 1;
        }
        assert_eq!(pages, 2, "two large entries don't fit on a page");
        let indexes = Vec::from_iter(entries.iter().map(|it| it["index"].as_u64().unwrap()));
        let first = page["first"].as_u64().unwrap();
        assert!(indexes[0] <= last && indexes.iter().copied().eq((first..=indexes[0]).rev()));
        let multi = entries.iter().find(|it| it["more"] == 4).unwrap();
        let value = format!("{}... (300 bytes)", "€".repeat(42));
        assert_eq!(
            multi["commands"][0],
            json!({"db": 3, "args": ["SET", binary, value], "cut": true})
        );
        assert_eq!(multi["commands"][1]["args"][16], "... (4 more arguments)");
        assert!(multi["at_ms"].is_u64() && multi["kind"] == "command");
        let all = json!(entries).to_string();
        assert!(all.contains(r#"["ACL.PUT","ann","... (3 more arguments)"]"#), "{all}");
        assert!(all.contains("n2 is a voter"), "{all}");
        assert!(!all.contains(&quorate_api::acl::digest(b"hush")[..16]), "{all}");

        assert_eq!(list(&get(addr, "/v1/log?limit=1"), "entries").len(), 1);
        assert_eq!(http::get(addr, "/v1/log?limit=101").unwrap().status, 400);
        let login = [("Authorization", "Bearer hush")];
        assert_eq!(http::request(addr, "GET /v1/log", &login, b"").unwrap().status, 403);
        until("each request has one record", LONG, || {
            let lines = audit::lines(&file).join("\n");
            let count = lines.matches("backup ok http default read-log").count();
            if count == 5 { Ok(()) } else { Err(lines) }
        });
    }
}

#[test]
fn the_doctor_endpoint_matches_the_doctor_command_and_works_without_a_leader() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let addr = cluster.addr(followers[0]).to_owned();
    let finding = |answer: &Value, what: &str| {
        list(answer, "findings").into_iter().find(|it| it["what"] == what).unwrap_or_default()
    };
    let wait_for = |what: &str, state: &str| {
        until("the doctor finds it", LONG, || {
            let answer = get(&addr, "/v1/doctor");
            let found = finding(&answer, what);
            if found["state"] == state { Ok(found) } else { Err(answer.to_string()) }
        })
    };
    let other = cluster.status(followers[1]).unwrap().text("/id");
    wait_for(&format!("{other} disk"), "ok");
    wait_for("clocks", "ok");
    let output = quorate::command(&["doctor", "--addr", &addr, "--output", "json"]).output();
    let told: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    for what in ["leader", "voters", "links", "versions"] {
        assert_eq!(wait_for(what, "ok"), finding(&told, what));
    }

    cluster.kill(&[followers[1]]);
    let advice = wait_for("voters", "wrong")["advice"].to_string();
    assert!(advice.contains(&format!("quorate member replace {other}")), "{advice}");
    let found = wait_for("links", "wrong")["found"].to_string();
    assert!(found.contains(&format!("cannot reach {other}")), "{found}");
    cluster.pause(leader);
    assert_eq!(wait_for("leader", "wrong")["found"], "no leader is known");
}

#[test]
fn the_doctor_endpoint_and_command_both_warn_that_a_queue_can_be_evicted() {
    let cluster = Cluster::with_flags(1, &["--engine", "memory", "--max-memory", "64mb"]);
    let addr = cluster.addr(0);
    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    cluster.tell(0, &["SET", "job", "v"]);
    let mut worker = connect(addr).unwrap();
    worker.send_packed_command(&command(&["BLPOP", "jobs", "0"]).get_packed_command()).unwrap();
    // Each doctor checks the free space and the open file limit of its own host.
    let of_host = ["n1 free space", "n1 open files", "open files here"];
    let states = |answer: &Value| {
        let mut findings = list(answer, "findings");
        findings.retain(|it| !of_host.iter().any(|what| it["what"] == *what));
        Vec::from_iter(findings.iter().map(|it| format!("{} {}", it["what"], it["state"])))
    };
    until("the command and the route agree", LONG, || {
        let printed = quorate::run(&["doctor", "--addr", addr, "--output", "json"]).out;
        let of_command = states(&serde_json::from_str(&printed).unwrap());
        let of_route = states(&get(addr, "/v1/doctor"));
        let warns = of_route.iter().any(|it| it == r#""n1 eviction" "advice""#);
        if warns && of_command == of_route {
            Ok(())
        } else {
            Err(format!("{of_command:?}, but {of_route:?}"))
        }
    });
}
