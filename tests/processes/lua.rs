//! Tests the behaviour of Lua scripts beyond key access on real nodes, including `SCRIPT KILL`,
//! pub/sub, write pauses and Lua's limits.

use std::io::Write as _;
use std::net::TcpStream;

use redis::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};

#[test]
fn script_kill_ends_a_script_that_reads_on_any_other_node() {
    let cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let kill = |node| {
        command(&["SCRIPT", "KILL"]).query::<String>(&mut connect(cluster.addr(node)).unwrap())
    };
    assert_eq!(kill(followers[0]).unwrap_err().code(), Some("NOTBUSY"));
    for (runs, kills) in
        [(followers[0], followers[1]), (followers[0], leader), (leader, followers[1])]
    {
        let mut client = connect(cluster.addr(runs)).unwrap();
        let endless = command(&["EVAL_RO", "while true do pcall(type, 1) end", "0"]);
        client.send_packed_command(&endless.get_packed_command()).unwrap();
        until("the script is found", LONG, || kill(kills).map_err(|error| error.to_string()));
        let said = format!("{:?}", client.recv_response());
        assert!(said.contains("killed by user"), "{said}");
    }
}

#[test]
fn a_long_script_blocks_writes_until_the_busy_reply_threshold_but_not_reads() {
    let cluster = Cluster::with_flags(1, &["--busy-reply-threshold", "0"]);
    let send = |words: &[&str]| {
        let mut client = connect(cluster.addr(0)).unwrap();
        client.send_packed_command(&command(words).get_packed_command()).unwrap();
        client
    };
    let library = "#!lua name=l\nredis.register_function('spin', function() while true do end end)";
    cluster.tell(0, &["FUNCTION", "LOAD", library]);
    let _spinning = send(&["FCALL", "spin", "0"]);
    until("the function runs", LONG, || {
        let stats = format!("{:?}", cluster.ask::<Value>(0, &["FUNCTION", "STATS"]));
        if stats.contains("spin") { Ok(()) } else { Err(stats) }
    });
    let mut writer = send(&["SET", "k", "v"]);
    cluster.tell(0, &["CONFIG", "SET", "lua-time-limit", "10"]);
    let said = format!("{:?}", writer.recv_response());
    assert!(said.contains("BUSY"), "{said}");
    assert_eq!(cluster.ask::<Option<String>>(0, &["GET", "k"]), None);
    let both = cluster.ask::<Vec<String>>(0, &["CONFIG", "GET", "busy-*", "lua-*"]);
    assert_eq!(both, ["busy-reply-threshold", "10", "lua-time-limit", "10"]);
    cluster.tell(0, &["SCRIPT", "KILL"]);
    until("the function has ended", LONG, || {
        command(&["SET", "k", "v"]).exec(&mut writer).map_err(|error| error.to_string())
    });
}

#[test]
fn scripts_can_call_publish_pubsub_and_info_and_count_in_commandstats() {
    for engine in ENGINES {
        let cluster = Cluster::with_flags(1, engine);
        // Subscribe to so many patterns that matching a channel runs outside the event loop.
        let mut listener = connect(cluster.addr(0)).unwrap();
        let mut subscribe = command(&["PSUBSCRIBE"]);
        subscribe.arg((0..40_000).map(|team| format!("*:{team}")).collect::<Vec<_>>());
        listener.send_packed_command(&subscribe.get_packed_command()).unwrap();
        listener.recv_response().unwrap();
        cluster.tell(0, &["CONFIG", "RESETSTAT"]);
        let script = "redis.call('set', 'k', 'v') redis.pcall('incr', 'k')
            return {redis.call('publish', 'a:7', 'm'), redis.call('pubsub', 'numpat')}";
        assert_eq!(cluster.ask::<(u64, u64)>(0, &["EVAL", script, "0"]), (1, 40_000));
        assert_eq!(cluster.ask::<u64>(0, &["PUBLISH", "a:7", "m"]), 1);
        let info: String = cluster.ask(0, &["EVAL_RO", "return redis.call('info')", "0"]);
        assert!(info.contains("redis_version:7.") && info.contains("role:master\r\n"), "{info}");
        let stats: String = cluster.ask(0, &["INFO", "commandstats", "memory"]);
        for (name, end) in [("set", "failed_calls=0"), ("incr", "failed_calls=1")] {
            let start = format!("cmdstat_{name}:calls=1,");
            assert!(stats.lines().any(|it| it.starts_with(&start) && it.ends_with(end)), "{stats}");
        }
        assert!(stats.contains("number_of_cached_scripts:1\r\n"), "{stats}");
        cluster.tell(0, &["CONFIG", "RESETSTAT"]);
        assert!(!cluster.ask::<String>(0, &["INFO", "commandstats"]).contains("cmdstat_set"));
        cluster.tell(0, &["FLUSHALL", "ASYNC"]);
        until("the key is freed", LONG, || {
            let memory: String = cluster.ask(0, &["INFO", "memory"]);
            if memory.contains("lazyfreed_objects:1\r\n") { Ok(()) } else { Err(memory) }
        });
    }
}

#[test]
fn the_messages_of_a_transaction_and_of_its_scripts_arrive_in_order() {
    let cluster = Cluster::of(3);
    let node = cluster.followers()[0];
    let mut listener = connect(cluster.addr(node)).unwrap();
    listener.send_packed_command(&command(&["SUBSCRIBE", "c"]).get_packed_command()).unwrap();
    listener.recv_response().unwrap();
    let mut multi = redis::pipe();
    multi.atomic().add_command(command(&["PUBLISH", "c", "1"]));
    multi.add_command(command(&["EVAL", "redis.call('publish', 'c', '2')", "0"]));
    multi.add_command(command(&["PUBLISH", "c", "3"]));
    let replies: Vec<Value> = multi.query(&mut connect(cluster.addr(node)).unwrap()).unwrap();
    assert!(matches!(replies[..], [Value::Int(_), Value::Nil, Value::Int(_)]), "{replies:?}");
    let heard = [(); 3].map(|()| {
        redis::from_redis_value::<(String, String, String)>(listener.recv_response().unwrap())
    });
    assert_eq!(heard.map(|message| message.unwrap().2), ["1", "2", "3"]);
}

#[test]
fn a_pause_of_writes_holds_only_scripts_that_may_write() {
    let cluster = Cluster::of(1);
    let reading = "#!lua flags=no-writes\nreturn redis.call('exists', 'k')";
    cluster.tell(0, &["CLIENT", "PAUSE", "3600000", "WRITE"]);
    let mut writer = TcpStream::connect(cluster.addr(0)).unwrap();
    let writing = command(&["EVAL", "return redis.call('set', 'k', 1)", "0"]);
    writer.write_all(&writing.get_packed_command()).unwrap();
    until("the writer is held", LONG, || {
        let clients: String = cluster.ask(0, &["INFO", "clients"]);
        if clients.contains("blocked_clients:1\r\n") { Ok(()) } else { Err(clients) }
    });
    let sha: String = cluster.ask(0, &["SCRIPT", "LOAD", reading]);
    assert_eq!(cluster.ask::<u64>(0, &["EVAL", reading, "0"]), 0);
    assert_eq!(cluster.ask::<u64>(0, &["EVALSHA", &sha, "0"]), 0);
    let mut multi = redis::pipe();
    multi.atomic().add_command(command(&["EVALSHA", &sha, "0"]));
    assert_eq!(multi.query::<(u64,)>(&mut connect(cluster.addr(0)).unwrap()).unwrap(), (0,));
}

#[test]
fn a_script_that_exceeds_a_lua_limit_changes_nothing() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "256mb"]);
    let mut client = connect(cluster.addr(0)).unwrap();
    cluster.tell(0, &["RPUSH", "jobs", "job"]);
    for work in [
        "local s = 'x' while true do s = s .. s end",
        "local s, r = ('x'):rep(1e7), {} for i = 1, 30 do r[i] = s end return r",
        "local function try() if not pcall(try) then try() end end try()",
    ] {
        let script = format!("redis.call('rpop', 'jobs') {work}");
        let error = command(&["EVAL", &script, "0"]).query::<Value>(&mut client).unwrap_err();
        assert!(error.to_string().contains("Nothing was changed"), "{work}: {error}");
        assert_eq!(cluster.ask::<u64>(0, &["LLEN", "jobs"]), 1, "{work}");
    }
}

#[test]
fn a_full_cache_evicts_keys_for_a_script_whose_writes_exceed_one_log_entry() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "128mb"]);
    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let script = "for i = 1, ARGV[2] do redis.call('set', ARGV[1] .. i, ('x'):rep(2^20)) end";
    for (prefix, mib) in [("a", "40"), ("b", "40"), ("c", "40"), ("large", "60")] {
        cluster.tell(0, &["EVAL", script, "0", prefix, mib]);
    }
    until("older keys are evicted", LONG, || {
        let keys: u64 = cluster.ask(0, &["DBSIZE"]);
        if keys < 128 { Ok(()) } else { Err(format!("{keys} keys")) }
    });
}

#[test]
fn a_full_store_commits_a_transaction_whose_deletions_exceed_one_log_entry() {
    let cluster = Cluster::of(3);
    let node = cluster.followers()[0];
    let fill = "for i = 1, 70000 do redis.call('set', i, ('x'):rep(300)) end";
    cluster.tell(node, &["EVAL", fill, "0"]);
    (0..3).for_each(|node| cluster.tell(node, &["CONFIG", "SET", "maxmemory", "16mb"]));
    let mut client = connect(cluster.addr(node)).unwrap();
    until("the store is full", LONG, || {
        command(&["SET", "1", "v"]).exec(&mut client).err().ok_or("SET succeeds".to_owned())
    });
    let mut deletions = redis::pipe();
    (1..=70_000).for_each(|key| _ = deletions.del(key));
    let deleted: Vec<u64> = deletions.atomic().query(&mut client).unwrap();
    assert_eq!(deleted.iter().sum::<u64>(), 70_000);
}

/// A snapshot that contained the reply's chunks would delay the reply, and the job queue Huey loses
/// its jobs if the reply is late.
#[test]
fn a_huge_script_reply_arrives_through_a_follower_and_stays_out_of_snapshots() {
    let cluster = Cluster::with_stable_leader(3, &["--snapshot-log-size", "32mb"]);
    let script = "local jobs = {} for i = 1, 60000 do jobs[i] = ('x'):rep(1200) .. i end \
                  redis.call('incr', 'runs') return jobs";
    let jobs: Vec<String> = cluster.ask(cluster.followers()[0], &["EVAL", script, "0"]);
    let expected = (1..=60_000).map(|number| format!("{}{number}", "x".repeat(1200)));
    assert!(jobs.into_iter().eq(expected), "the reply differs");
    for node in 0..3 {
        cluster.wait_for_log(node, "snapshot made");
        let log = cluster.log_text(node);
        for line in log.lines().filter(|line| line.contains("snapshot made")) {
            let bytes = line.split_once("bytes=").and_then(|(_, rest)| rest.split(' ').next());
            let bytes: u64 = bytes.and_then(|it| it.parse().ok()).expect(line);
            assert!(bytes < 1 << 20, "{line}");
        }
    }
}
