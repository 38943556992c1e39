//! Tests what a cut-over does before and during the pause, and the guide's recipe for clients that
//! use Sentinel.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis::Value;

use super::ImportProcess;
use super::running::while_doing;
use super::servers::{self, Redis, ask, assert_equal};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};

const LOGS_EVERY_COMMAND: [&str; 4] =
    ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "1000000"];

/// Returns the commands that `redis` has executed since its last CLIENT PAUSE.
fn commands_during_pause(redis: &Redis) -> Vec<String> {
    let entries: Vec<Vec<Value>> = redis.ask("SLOWLOG GET -1");
    let line = |entry: Vec<Value>| {
        redis::from_redis_value::<Vec<String>>(entry[3].clone()).unwrap().join(" ")
    };
    entries.into_iter().map(line).take_while(|line| !line.starts_with("CLIENT PAUSE 8")).collect()
}

#[test]
fn commands_sent_to_the_paused_source_do_not_grow_with_the_number_of_keys() {
    let Some(program) = servers::newest() else { return };
    // With --merge, the import copies changed keys again, and does not replay commands.
    for flags in [&[][..], &["--merge"]] {
        let [few, many] = [30, 3000].map(|keys| {
            let (redis, cluster) = (Redis::start(&program, &LOGS_EVERY_COMMAND), Cluster::of(1));
            redis.eval(&format!("for n = 1, {keys} do redis.call('SET', n, n) end"));
            redis.tell("XGROUP CREATE jobs workers $ MKSTREAM; SET tmp 1");
            let args = [&[redis.url.as_str(), "--cut-over", "--skip", "tmp"], flags].concat();
            let said = ImportProcess::start(&cluster, &args).succeeds();
            let compared = format!("compared    {} keys", keys + 1);
            assert!(said.contains(&compared) && said.contains("skipped     1 keys"), "{said}");
            let mut commands = commands_during_pause(&redis);
            // The replication link acknowledges its offset periodically.
            commands.retain(|line| !line.starts_with("REPLCONF"));
            commands
        });
        assert_eq!(few, many);
        assert!(many.iter().any(|line| line == "DUMP jobs"), "{many:?}");
        assert!(!many.iter().any(|line| line.starts_with("SCAN")), "{many:?}");
    }
}

#[test]
fn writes_and_stream_consumers_added_during_the_cut_over_are_imported() {
    let Some(program) = servers::newest() else { return };
    let writes =
        "INCR 7; DEL #; SET new:# 1; XGROUP CREATE s# g $ MKSTREAM; XAUTOCLAIM s# g ann 0 0";
    for (flags, more) in [(&[][..], ""), (&["--merge"], ""), (&[], "; SWAPDB 8 9")] {
        let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
        redis.eval("for n = 1, 3000 do redis.call('SET', n, n) end");
        redis.tell("SELECT 8; SET swapped 1");
        let import =
            ImportProcess::start(&cluster, &[&[redis.url.as_str(), "--follow"], flags].concat());
        let (import, round) = (import.caught_up(), AtomicU64::new(10));
        let write = || {
            let number = round.fetch_add(1, Ordering::SeqCst).to_string();
            let mut connection = connect(&redis.addr).unwrap();
            // The source does not reply to writes during the pause.
            connection.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            let lines = format!("{writes}{more}; BLPOP nothing 0.01").replace('#', &number);
            let send = |line: &str| {
                command(&Vec::from_iter(line.split_whitespace())).exec(&mut connection)
            };
            assert!(lines.split(';').try_for_each(send).err().is_none_or(|it| it.is_timeout()));
        };
        while_doing(write, || import.cut_over().succeeds());
        assert_equal(&[&redis.addr], cluster.addr(0));
        for stream in redis.ask::<Vec<String>>("KEYS s*") {
            let groups: Value = cluster.ask(0, &["XINFO", "GROUPS", &stream]);
            assert_eq!(groups, redis.ask(&format!("XINFO GROUPS {stream}")), "{stream}");
        }
    }
}

#[test]
fn the_old_sentinels_send_their_clients_to_the_cluster_after_the_cut_over() {
    let Some(program) = servers::newest() else { return };
    let (primary, sentinel) = (Redis::start(&program, &[]), Redis::sentinel(&program));
    sentinel.tell(&format!("SENTINEL MONITOR app 127.0.0.1 {} 1", primary.port));
    primary.await_info("CLIENT LIST", "cmd=subscribe");
    let discover = || {
        let (host, port): (String, u16) = sentinel.ask("SENTINEL GET-MASTER-ADDR-BY-NAME app");
        connect(&format!("{host}:{port}")).unwrap()
    };
    let mut client = discover();
    assert_eq!(ask::<i64>(&mut client, "INCR orders"), 1);
    let cluster = Cluster::with_flags(3, &["--always-primary"]);
    let said = ImportProcess::start(&cluster, &[&primary.url, "--cut-over"]).succeeds();
    assert!(said.contains("Sentinel credentials"), "{said}");
    let follower = cluster.addr(cluster.followers()[0]);
    cluster.tell(0, &["ACL", "SETUSER", "default", ">secret"]);
    client.send_packed_command(&command(&["INCR", "orders"]).get_packed_command()).unwrap();
    until("the write to wait at the paused primary", LONG, || {
        let clients: String = primary.ask("CLIENT LIST");
        let waits = |line: &str| line.contains("flags=b") && line.contains("cmd=incr");
        if clients.lines().any(waits) { Ok(()) } else { Err(clients) }
    });

    sentinel.tell(&format!(
        "SENTINEL REMOVE app; SENTINEL MONITOR app {} 99; SENTINEL SET app auth-pass secret",
        follower.replace(':', " ")
    ));
    until("the sentinel to accept the node as a primary", LONG, || {
        let state: BTreeMap<String, String> = sentinel.ask("SENTINEL MASTER app");
        let is_up = state["flags"] == "master" && !state["runid"].is_empty();
        if is_up && state["role-reported"] == "master" { Ok(()) } else { Err(format!("{state:?}")) }
    });
    primary.tell("CLIENT KILL TYPE normal");

    assert!(client.recv_response().is_err_and(|error| !error.is_timeout()));
    let mut client = discover();
    ask::<Value>(&mut client, "AUTH secret");
    let role: Vec<Value> = ask(&mut client, "ROLE");
    assert_eq!(role[0], Value::BulkString("master".into()));
    assert_eq!(ask::<i64>(&mut client, "INCR orders"), 2);
    assert_eq!(primary.ask::<i64>("GET orders"), 1);
}
