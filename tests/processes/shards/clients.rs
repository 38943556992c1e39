//! Tests the behaviour that Redis and HTTP clients observe in a cluster with four shards.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, TryRecvError};

use redis::Value;

use super::machines::wait_until_all_lead;
use super::three_machines;
use crate::client::{NodeClient, Outcome, command, connect};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};
use crate::{http, tool, tracking};

/// A key of each shard.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];

#[test]
fn commands_scripts_users_messages_and_http_work_over_all_shards() {
    for (near, engine) in ENGINES.into_iter().enumerate() {
        let cluster = three_machines(engine);
        // During a leadership transfer, SCRIPT KILL cannot determine that no script is running.
        wait_until_all_lead(&cluster);
        let scripts =
            [include_str!("keys.txt"), include_str!("scripts.txt"), include_str!("messages.txt")];
        for script in scripts {
            tracking::play(script, [cluster.addr(near), cluster.addr(2)]);
        }
        scans_lists_and_sums_have_each_key_once(&cluster);
        http_has_tags_idempotency_keys_and_transactions(&cluster);
    }
}

fn info(cluster: &Cluster, field: &str) -> String {
    let info: String = cluster.ask(0, &["INFO"]);
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

/// Sends a SET for each of `keys` in one pipeline. Retries on every error except OOM.
fn fill(cluster: &Cluster, keys: &BTreeSet<String>, value: &str) {
    let mut pipeline = redis::pipe();
    keys.iter().for_each(|key| _ = pipeline.set(key, value).ignore());
    until("the keys are set", LONG, || {
        let sent = connect(cluster.addr(0)).and_then(|mut it| pipeline.exec(&mut it));
        sent.map_err(|error| error.to_string())
            .inspect_err(|it| assert!(!it.contains("OOM"), "{it}"))
    });
}

fn scans_lists_and_sums_have_each_key_once(cluster: &Cluster) {
    let name = |number: usize| format!("{}{number}", ["", "dir/", "other/"][number % 3]);
    let keys = BTreeSet::from_iter((0..300).map(name));
    fill(cluster, &keys, "v");

    let (mut cursor, mut scanned) = ("0".to_owned(), Vec::new());
    for node in (0..3).cycle() {
        let page: Vec<String>;
        (cursor, page) = cluster.ask(node, &["SCAN", &cursor, "COUNT", "20"]);
        scanned.extend(page);
        if cursor == "0" {
            break;
        }
    }
    let mut listed: Vec<String> = cluster.ask(1, &["KEYS", "*"]);
    for found in [&mut scanned, &mut listed] {
        found.sort();
        assert!(found.iter().eq(&keys), "{found:?}");
    }
    let drawn = (0..100).map(|_| cluster.ask::<String>(2, &["RANDOMKEY"]));
    let shards = drawn.map(|key| quorate_api::slot::slot(key.as_bytes()) / 4096);
    assert_eq!(BTreeSet::from_iter(shards).len(), 4);

    let (mut after, mut names) = (String::new(), Vec::new());
    loop {
        let path = format!("/v1/keys?separator=/&limit=7{after}");
        let page = http::get(cluster.addr(1), &path).unwrap().json();
        let of_keys = page["keys"].as_array().unwrap().iter().map(|key| &key["key"]);
        let all = of_keys.chain(page["prefixes"].as_array().unwrap());
        names.extend(all.map(|name| name.as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { break };
        after = format!("&after={next}");
    }
    let top = keys.iter().map(String::as_str).filter(|key| !key.contains('/'));
    assert_eq!(names, Vec::from_iter(top.chain(["dir/", "other/"])));

    until("INFO has the keys of all shards", LONG, || {
        let row = info(cluster, "db0");
        if row.starts_with("keys=300,") { Ok(()) } else { Err(row) }
    });
}

fn http_has_tags_idempotency_keys_and_transactions(cluster: &Cluster) {
    let send = |node, line: &str, headers: &[(&str, &str)], body: &str| {
        http::request(cluster.addr(node), line, headers, body.as_bytes()).unwrap()
    };
    for key in KEYS {
        let put = format!("PUT /v1/kv/{key}");
        let once = [("If-None-Match", "*"), ("Idempotency-Key", key)];
        let [first, again] = [0, 1].map(|node| send(node, &put, &once, "one"));
        let tag = first.header("etag").unwrap();
        assert_eq!((first.status, again.status, again.header("etag")), (201, 201, Some(tag)));
        assert_eq!([2, 0].map(|at| send(at, &put, &[("If-Match", tag)], "two").status), [204, 412]);
        assert_eq!(send(1, &format!("GET /v1/kv/{key}"), &[], "").text(), "two");
    }
    let commands = |body| send(0, "POST /v1/commands", &[], body);
    let watched = r#"{"commands":[["SET","{e}1","v"]],"watch":[{"key":"e","revision":null}]}"#;
    assert!(commands(watched).text().contains("OK"));
    let apart = r#"{"commands":[["DEL","a"],["DEL","b"]],"transaction":true}"#;
    assert_eq!(commands(apart).text().matches("CROSSSLOT").count(), 2);
    let pairs = send(0, "POST /key", &[], r#"{"a":"1","b":"2"}"#);
    assert!(pairs.status == 409 && pairs.text().contains("CROSSSLOT"), "{}", pairs.text());
    assert_eq!(cluster.ask::<Vec<String>>(2, &["MGET", "a", "b"]), ["two", "two"]);
}

#[test]
fn config_set_maxmemory_policy_enables_eviction_in_all_shards() {
    let cluster = three_machines(&["--max-memory", "40mb"]);
    assert_eq!(info(&cluster, "maxmemory"), (40 << 20).to_string());
    cluster.tell(1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    // Write a few keys at a time, because an overloaded machine cannot commit megabytes before the
    // timeout.
    for round in 0..150 {
        let keys = BTreeSet::from_iter((0..4).map(|number| format!("{round}:{number}")));
        fill(&cluster, &keys, &"v".repeat(100_000));
    }
    until("keys are evicted down to the limit", LONG, || {
        let [evicted, used] = ["evicted_keys", "used_memory"].map(|it| info(&cluster, it));
        let fits = evicted != "0" && used.parse::<u64>().unwrap() <= 40 << 20;
        if fits { Ok(()) } else { Err(format!("{evicted} evicted, {used} bytes")) }
    });
}

#[test]
fn an_endless_script_blocks_only_its_own_shard_and_can_be_killed() {
    let cluster = three_machines(&["--busy-reply-threshold", "100ms"]);
    let mut listener = connect(cluster.addr(2)).unwrap();
    let mut listening = listener.as_pubsub();
    listening.subscribe("news").unwrap();
    for key in KEYS {
        until("the shard's leader knows of the subscriber", LONG, || {
            let script = "return redis.call('PUBLISH', 'news', 'hello')";
            let count: usize = cluster.ask(0, &["EVAL", script, "1", key]);
            if count == 1 { Ok(()) } else { Err(count.to_string()) }
        });
    }
    let mut connection = connect(cluster.addr(0)).unwrap();
    connection.set_read_timeout(None).unwrap();
    let (ending, is_ending) = mpsc::channel::<()>();
    let endless = std::thread::spawn(move || {
        let script = command(&["EVAL", "while true do end", "1", "d"]);
        let errors = std::iter::repeat_with(|| script.exec(&mut connection).unwrap_err());
        // Restart the script if a leader change or a limit ends it before the test has finished.
        let mut errors = errors.skip_while(|_| is_ending.try_recv() == Err(TryRecvError::Empty));
        let is_early = |code: &str| matches!(code, "TRYAGAIN" | "CLUSTERDOWN" | "OVERLOADED");
        errors.find(|error| !error.code().is_some_and(is_early)).unwrap().to_string()
    });
    // A write in the same log entry as the script waits for the script to end, and would block its
    // connection.
    let send = |commands: &[&[&str]]| {
        let mut connection = connect(cluster.addr(1)).unwrap();
        connection.set_read_timeout(Some(LONG / 2)).unwrap();
        let sent = commands.iter().try_for_each(|words| command(words).exec(&mut connection));
        sent.map_err(|error| error.to_string())
    };
    // If the shard's leader changes, the script restarts and writes can succeed in between.
    let mut round = 0;
    until("one shard is busy, and lacks a change", 2 * LONG, || {
        let refuses = |words: &[&str], text| match send(&[words]) {
            Err(error) if error.contains(text) => Ok(()),
            other => Err(format!("{words:?}: {other:?}")),
        };
        refuses(&["SET", "d", "1"], "BUSY")?;
        cluster.tell(1, &["SET", "a", "1"]);
        round += 1;
        let change = ["ACL", "SETUSER", "app", "on", "nopass", "~d", "+@all", &format!("~{round}")];
        refuses(&change, "shard 3 has not applied it")
    });
    drop(ending);
    until("the script is killed, and its shard knows the user", LONG, || {
        let killing =
            connect(cluster.addr(2)).and_then(|mut it| command(&["SCRIPT", "KILL"]).exec(&mut it));
        send(&[&["AUTH", "app", "any"], &["SET", "d", "1"]])?;
        if endless.is_finished() { Ok(()) } else { Err(format!("{killing:?}")) }
    });
    let error = endless.join().unwrap();
    assert!(["killed", "BUSY", "UNKNOWN"].iter().any(|it| error.contains(it)), "{error}");
}

/// Asserts that nothing is popped for a disconnected client, and that a blocked client is released
/// when its node loses the quorum.
fn waits_end_with_their_clients_and_with_the_majority(mut cluster: Cluster) {
    let mut waiting = connect(cluster.addr(0)).unwrap();
    let words = ["XREAD", "BLOCK", "0", "STREAMS", "d", "$"];
    waiting.send_packed_command(&command(&words).get_packed_command()).unwrap();
    let mut gone = connect(cluster.addr(0)).unwrap();
    gone.send_packed_command(&command(&["BLPOP", "a", "0"]).get_packed_command()).unwrap();
    let blocked = |cluster: &Cluster, count: &str| {
        until("so many clients are blocked", LONG, || {
            let found = info(cluster, "blocked_clients");
            if found == count { Ok(()) } else { Err(found) }
        });
    };
    blocked(&cluster, "2");
    drop(gone);
    blocked(&cluster, "1");
    cluster.tell(0, &["RPUSH", "a", "job"]);
    assert_ne!(cluster.ask::<usize>(1, &["LLEN", "a"]), 0);
    cluster.kill(&[1]);
    waiting.set_read_timeout(Some(LONG)).unwrap();
    assert!(waiting.recv_response().is_err_and(|error| !error.is_timeout()));
}

/// Returns the addresses for each slot range as `node` reports them, with the master first.
fn servers(cluster: &Cluster, node: usize) -> Result<Vec<Vec<String>>, String> {
    let addr = |value: &Value| {
        let Value::Array(fields) = value else { panic!("{value:?}") };
        let [Value::BulkString(host), Value::Int(port), ..] = &**fields else {
            panic!("{fields:?}")
        };
        format!("{}:{port}", host.escape_ascii())
    };
    let size = |range: &Vec<Value>| {
        let [Value::Int(first), Value::Int(last), ..] = **range else { panic!("{range:?}") };
        last - first + 1
    };
    match NodeClient::new(cluster.addr(node)).call::<Vec<Vec<Value>>>(&["CLUSTER", "SLOTS"]) {
        Outcome::Done(ranges) => {
            assert_eq!(ranges.iter().map(size).sum::<i64>(), i64::from(quorate_api::slot::SLOTS));
            Ok(ranges.iter().map(|range| range.iter().skip(2).map(addr).collect()).collect())
        }
        other => Err(format!("{other:?}")),
    }
}

fn masters(cluster: &Cluster, node: usize) -> Result<Vec<String>, String> {
    Ok(servers(cluster, node)?.into_iter().map(|mut addrs| addrs.remove(0)).collect())
}

#[test]
fn cluster_clients_see_one_master_with_replicas_and_may_send_functions_to_each_node() {
    let cluster = Cluster::with_flags(3, &["--shards", "2", "--cluster-mode", "true"]);
    cluster.tell(0, &["SET", "a", "1"]);
    cluster.tell(0, &["SET", "b", "2"]);
    for node in 0..3 {
        until("the root's leader is the master of all slots", LONG, || {
            let leader = cluster.leader();
            let ranges = servers(&cluster, node)?;
            let is_led = ranges.iter().all(|it| it.len() == 3 && it[0] == cluster.addr(leader));
            let info: String = cluster.ask(node, &["INFO", "replication"]);
            let has_role = info.contains("role:master");
            if is_led && has_role { Ok(()) } else { Err(format!("{ranges:?} {info}")) }
        });
        // A client with an outdated map can treat any node as the master.
        assert_eq!(cluster.ask::<usize>(node, &["DBSIZE"]), 2);
    }
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    for node in 0..3 {
        assert_eq!(cluster.ask::<String>(node, &["FUNCTION", "LOAD", library]), "lib");
    }
    until("other code does not replace the library", LONG, || {
        let load = command(&["FUNCTION", "LOAD", &library.replace('1', "2")]);
        let error = connect(cluster.addr(0)).and_then(|mut it| load.exec(&mut it)).unwrap_err();
        if error.to_string().contains("already exists") { Ok(()) } else { Err(error.to_string()) }
    });
    assert_eq!(cluster.ask::<i64>(0, &["FCALL", "one", "1", "a"]), 1);
    (0..3).for_each(|node| cluster.tell(node, &["FUNCTION", "DELETE", "lib"]));
    assert_eq!(cluster.ask::<Vec<Value>>(0, &["FUNCTION", "LIST"]), []);
}

#[test]
fn clients_see_each_node_as_the_master_of_the_shards_it_leads_while_nodes_fail() {
    let mut cluster = three_machines(&["--cluster-mode", "--cluster-direct-routing"]);
    let spread_over = |cluster: &Cluster| {
        until("the running machines are the masters", LONG, || {
            let (named, running) = (masters(cluster, 0)?, cluster.running_addrs());
            let is_spread = BTreeSet::from_iter(&named) == BTreeSet::from_iter(&running);
            if is_spread && named == masters(cluster, 1)? { Ok(()) } else { Err(named.join(" ")) }
        });
    };
    spread_over(&cluster);
    for node in 0..3 {
        assert_eq!(cluster.ask::<(String, u64, Vec<Value>)>(node, &["ROLE"]).0, "master");
    }
    cluster.tell(0, &["SET", "a", "1"]);
    assert_eq!(cluster.ask::<Vec<String>>(1, &["CLUSTER", "GETKEYSINSLOT", "15495", "9"]), ["a"]);
    cluster.tell(0, &["DEL", "a"]);
    if tool::is_there(&["redis-cli", "--version"]) {
        until("redis-cli finds no fault", LONG, || {
            let said = tool::run(&["redis-cli", "--cluster", "check", cluster.addr(0)], "", LONG);
            if said.success { Ok(()) } else { Err(said.text) }
        });
    }
    until("Sentinel names the root's leader", LONG, || {
        let (host, port): (String, String) =
            cluster.ask(0, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "quorate"]);
        let named = format!("{host}:{port}");
        if named == cluster.addr(cluster.leader()) { Ok(()) } else { Err(named) }
    });
    cluster.kill(&[2]);
    spread_over(&cluster);
    waits_end_with_their_clients_and_with_the_majority(cluster);
}
