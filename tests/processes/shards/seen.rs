//! Tests how shards are reported in `status`, `doctor`, metrics, alarms, events and logs.

use std::fs;
use std::thread;

use serde_json::{Value, json};

use super::{shards, three_machines, wait_for_members};
use crate::audit::events_until;
use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::run;

/// Waits until the text that `look` returns has all `parts`.
#[track_caller]
fn sees(parts: &[&str], look: impl Fn() -> String) {
    until(&format!("there is {parts:?}"), LONG, || {
        let text = look();
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
}

/// Returns the exit code and all output of a `quorate` command, with whitespace collapsed.
fn said(addr: &str, args: &[&str]) -> String {
    let ended = run(&[args, &["--addr", addr]].concat());
    let text = format!("exit {:?} {} {}", ended.code, ended.out, ended.err);
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn page(addr: &str, path: &str) -> String {
    http::get(addr, path).map_or_else(|error| error.to_string(), |answer| answer.text())
}

/// Waits until the node at `addr` has exactly one alarm of `kind` that satisfies `fits`, and
/// returns the alarm.
#[track_caller]
fn alarm(addr: &str, kind: &str, fits: impl Fn(&Value) -> bool) -> Value {
    until(&format!("there is one alarm {kind}"), LONG, || {
        let node = http::get(addr, "/v1/node").map_err(|error| error.to_string())?.json();
        let all = node["alarms"].as_array().into_iter().flatten();
        match Vec::from_iter(all.filter(|it| it["kind"] == kind)).as_slice() {
            [only] if fits(only) => Ok((*only).clone()),
            _ => Err(node["alarms"].to_string()),
        }
    })
}

#[test]
fn totals_and_the_problems_of_one_shard_are_reported_on_every_node() {
    let mut cluster = three_machines(&[]);
    let addr = cluster.addr(2).to_owned();
    // These keys belong to shards 1, 2, 2, 3 and 4.
    for key in ["b", "c", "{c}2", "d", "a"] {
        cluster.tell(0, &["SET", key, "v"]);
    }
    sees(&["exit Some(0)", "The shards have 5 keys", " 2 4096-8191 n"], || {
        said(&addr, &["status"])
    });
    sees(&[r#""slots": "4096-8191", "term""#, r#""keys": 2"#], || {
        said(&addr, &["status", "--output", "json"])
    });
    sees(&["shard leaders", " of 4 shards, n"], || said(&addr, &["doctor"]));
    sees(&[r#""keys":5,"#], || page(&addr, "/v1/history"));
    sees(&[r#""slots":[[4096,8191]]"#], || page(&addr, "/v1/cluster"));
    sees(&[r#""seen_by":"n1""#], || page(&addr, "/v1/nodes/n1/cluster/shards"));
    let metrics = [
        "quorate_keys{db=\"0\"} 5\n",
        "quorate_shard_keys{shard=\"2\"} 2\n",
        "quorate_has_leader 1\nquorate_has_leader{shard=\"1\"} 1\n",
    ];
    sees(&metrics, || page(&addr, "/metrics"));
    sees(&[r#"["SET","{c}2","v"]"#], || page(&addr, "/v1/log?shard=2"));
    assert!(page(&addr, "/v1/log?shard=5").contains("this node has no replica of shard 5"));
    events_until(&addr, r#""shards":["#);

    a_busy_script_is_an_alarm_of_its_shard(&cluster);

    // The root group and three shards recover, but shard 2 loses its majority.
    cluster.kill(&[0, 1]);
    for node in [0, 1] {
        fs::remove_dir_all(cluster.recipe(node).data_dir.join("shards/2")).unwrap();
        cluster.restart(node);
    }
    alarm(&addr, "not-serving", |it| it["shards"] == json!([2]));
    let status = [
        "exit Some(1)",
        "in shard 2, n3 does not serve clients: no leader is known",
        "in shard 2, n1 is waiting to join",
        "ALARM not-serving: in shard 2, writes are refused",
    ];
    sees(&status, || said(&addr, &["status"]));
    sees(&["exit Some(1)", "leader ok", "WRONG in shard 2, nobody leads"], || {
        said(&addr, &["doctor"])
    });
    sees(&[r#""in shard 2, nobody leads""#], || page(&addr, "/v1/doctor"));
    sees(&["quorate_has_leader{shard=\"2\"} 0\n"], || page(&addr, "/metrics"));
    events_until(&addr, r#"nobody leads","shards":["#);
}

fn a_busy_script_is_an_alarm_of_its_shard(cluster: &Cluster) {
    (0..3).for_each(|node| cluster.tell(node, &["CONFIG", "SET", "busy-reply-threshold", "50"]));
    let addr = cluster.addr(0).to_owned();
    // A change of the shard's leader ends the script, too.
    let script = thread::spawn(move || {
        until("the script is killed", 2 * LONG, || {
            let mut connection = connect(&addr).map_err(|error| error.to_string())?;
            let outcome = command(&["EVAL", "while true do end", "1", "d"]).exec(&mut connection);
            let why = format!("{outcome:?}");
            if why.contains("killed") { Ok(()) } else { Err(why) }
        });
    });
    let busy = alarm(cluster.addr(1), "script-busy", |it| it["shards"] == json!([3]));
    assert!(busy["text"].as_str().unwrap().starts_with("in shard 3, writes"), "{busy}");
    until("the script ends", LONG, || {
        let killed =
            connect(cluster.addr(2)).and_then(|mut it| command(&["SCRIPT", "KILL"]).exec(&mut it));
        if script.is_finished() { Ok(()) } else { Err(format!("{killed:?}")) }
    });
    script.join().unwrap();
}

#[test]
fn all_shards_share_one_memory_full_alarm_and_flush_events_count_all_removed_keys() {
    let mut cluster = Cluster::empty(&[]);
    let audit = cluster.dir().join("audit");
    let flags = ["--shards", "4", "--engine", "memory", "--audit-log", audit.to_str().unwrap()];
    cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    wait_for_members(&cluster, "n1");
    let addr = cluster.addr(0).to_owned();
    for key in ["a", "b", "c", "d"] {
        cluster.tell(0, &["SETRANGE", key, "4000000", "v"]);
    }
    cluster.tell(0, &["CONFIG", "SET", "maxmemory", "5mb"]);
    // Once the members have exchanged reports, the advice is based on the total of 16 MB and not on
    // one shard's 4 MB.
    let full = alarm(&addr, "memory-full", |it| {
        it["shards"] == json!([0, 1, 2, 3, 4]) && it["advice"].to_string().contains(" 20mb`")
    });
    assert!(full["text"].as_str().unwrap().starts_with("writes are refused"), "{full}");
    assert_eq!(said(&addr, &["status"]).matches("ALARM memory-full").count(), 1);
    let advised = full["advice"].as_str().unwrap().split('`').nth(1).unwrap();
    let advised = Vec::from_iter(advised.split(' ').skip(1));
    assert!(said(&addr, &advised).starts_with("exit Some(0)"), "{advised:?}");
    sees(&[r#""alarms":[]"#], || page(&addr, "/v1/node"));
    cluster.tell(0, &["SET", "{a}2", "v"]);

    // The flush may be reported in two events if it spans two collection intervals.
    cluster.tell(0, &["FLUSHALL"]);
    let removed = |line: &str| {
        let (_, rest) = line.split_once(r#""flushed""#)?.1.split_once("FLUSHALL has removed ")?;
        rest.split(' ').next()?.parse::<u64>().ok()
    };
    until("the events have all five keys", LONG, || {
        let lines = fs::read_to_string(&audit).unwrap();
        if lines.lines().filter_map(removed).sum::<u64>() == 5 { Ok(()) } else { Err(lines) }
    });
    sees(&["of shard 4: FLUSHALL has removed 2 keys"], || fs::read_to_string(&audit).unwrap());
    events_until(&addr, r#"from database 0","shards":["#);
}

#[test]
fn a_node_reports_the_state_and_leader_loss_of_a_shard_that_it_does_not_store() {
    let mut cluster = three_machines(&[]);
    (0..2).for_each(|_| _ = cluster.add(JoinMode::Join));
    wait_for_members(&cluster, "n1 n2 n3 n4 n5");
    let first = cluster.addr(0).to_owned();
    sees(&["exit Some(0)"], || said(&first, &["shard", "split", "--slots", "7"]));
    sees(&["exit Some(0)"], || said(&first, &["shard", "balance"]));
    events_until(&first, "shard 5 serves the slots 7-7");
    events_until(&first, "event: shard-moved");

    let voters = until("shard 5 has three members", LONG, || {
        let shard = shards(&cluster, 0)?.pop().unwrap();
        let placed = Vec::from_iter((0..5).filter(|node| {
            shard["placement"].as_array().unwrap().contains(&json!(format!("n{}", node + 1)))
        }));
        if placed.len() == 3 { Ok(placed) } else { Err(shard.to_string()) }
    });
    let lacking = cluster.addr((0..5).find(|node| !voters.contains(node)).unwrap()).to_owned();
    sees(&["shard5_raft_role:none"], || {
        let info = connect(&lacking).and_then(|mut it| command(&["INFO", "shards"]).query(&mut it));
        info.unwrap_or_else(|error| error.to_string())
    });
    sees(&["exit Some(0)", " 5 7-7 n"], || said(&lacking, &["status"]));
    sees(&["exit Some(0)"], || said(&lacking, &["health", "--ready"]));
    sees(&["MACHINE SHARDS LEADS", " n5 "], || said(&lacking, &["shard", "list"]));
    for is_command in [true, false] {
        until("the doctor finds nothing about the shards", LONG, || {
            let text =
                if is_command { said(&lacking, &["doctor"]) } else { page(&lacking, "/v1/doctor") };
            let is_false = ["unlike in", "nobody leads", "no leader is known", "waiting to join"]
                .map(|it| text.contains(it));
            if text.contains("each node votes in") && is_false == [false; 4] {
                Ok(())
            } else {
                Err(text)
            }
        });
    }
    let metrics = ["quorate_has_leader{shard=\"5\"} 1\n", "layout_changes{kind=\"move\"} 0\n"];
    sees(&metrics, || page(&lacking, "/metrics"));
    assert!(!page(&lacking, "/metrics").contains("quorate_shard_keys{shard=\"5\"}"));
    assert!(!page(&lacking, "/v1/cluster/shards?own=true").contains(r#""shard":5"#));

    // All five nodes vote in the root group, so the root group keeps its majority.
    cluster.kill(&voters[..2]);
    sees(&["quorate_has_leader{shard=\"5\"} 0\n"], || page(&lacking, "/metrics"));
    sees(&["exit Some(1)", " 5 7-7 none"], || said(&lacking, &["status"]));
}
