//! Tests Redis connections that move between a sharded node's main thread and its front threads.
//!
//! A client cannot see which thread serves it. The tests therefore keep all other connections on
//! the main thread, and read the number of connections on front threads from the metrics.

mod every_command;
mod one_node;
mod random;

use super::{three_machines, wait_for_members};
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::done;
use crate::tracking::Connection;

const THREADS: &[&str] = &["--front-threads", "2"];
const FRONT_CONNECTIONS: &str = "quorate_redis_front_connections";
/// More consecutive data commands than a new connection needs to move.
const BURST: usize = 100;

/// Returns a metric without labels, or 0 if the node does not report the metric.
fn metric(addr: &str, name: &str) -> usize {
    let page = http::get(addr, "/metrics").unwrap().text();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map_or(0, |value| value.parse().unwrap())
}

fn check_metric(addr: &str, name: &str, expected: usize) -> Result<(), String> {
    let found = metric(addr, name);
    if found == expected { Ok(()) } else { Err(format!("{name} is {found}, not {expected}")) }
}

/// Sends a pipeline and checks its replies. Semicolons separate both commands and replies.
#[track_caller]
fn expect(connection: &mut Connection, commands: &str, replies: &str) {
    connection.send(commands);
    for expected in replies.split("; ") {
        assert_eq!(connection.receive(), expected, "{commands}");
    }
}

#[track_caller]
fn expect_burst(connection: &mut Connection, command: &str, reply: &str) {
    expect(connection, &[command; BURST].join("; "), &[reply; BURST].join("; "));
}

#[track_caller]
fn wait_until_fronts_are_empty(addr: &str) {
    until("all connections have left the front threads", LONG, || {
        check_metric(addr, FRONT_CONNECTIONS, 0)
    });
}

/// Moves `connections` from the main thread to the front threads, which must serve nobody else.
#[track_caller]
fn move_all_to_front(addr: &str, connections: &mut [Connection]) {
    wait_until_fronts_are_empty(addr);
    until("the connections move to front threads", LONG, || {
        for connection in &mut *connections {
            expect_burst(connection, "PING", "PONG");
        }
        check_metric(addr, FRONT_CONNECTIONS, connections.len())
    });
}

#[track_caller]
fn move_to_front(addr: &str, connection: &mut Connection) {
    move_all_to_front(addr, std::slice::from_mut(connection));
}

#[track_caller]
fn move_to_main(addr: &str, connection: &mut Connection) {
    let id = connection.id.clone();
    expect(connection, "CLIENT ID", &id);
    wait_until_fronts_are_empty(addr);
}

#[track_caller]
fn open_on_front(addr: &str) -> Connection {
    let mut connection = Connection::open(addr, "3");
    move_to_front(addr, &mut connection);
    connection
}

/// Stops a node with SIGTERM, and checks that none of its threads has panicked.
#[track_caller]
fn stop_cleanly(cluster: &mut Cluster, node: usize) {
    assert_eq!(cluster.terminate(node).code(), Some(0));
    assert!(!cluster.log_text(node).contains("panicked"));
}

#[test]
fn after_a_split_an_open_connection_moves_to_a_front_thread_and_reaches_all_shards() {
    for io_threads in ["0", "2"] {
        let mut cluster =
            Cluster::with_flags(1, &[THREADS, &["--io-threads", io_threads]].concat());
        let addr = cluster.addr(0);
        let mut client = Connection::open(addr, "3");
        expect(&mut client, "SET jobs:a 1; SELECT 3; SET a 3", "OK; OK; OK");
        expect_burst(&mut client, "GET a", "3");
        check_metric(addr, "quorate_front_threads", 0).unwrap();

        done(&["shard", "split", "--database", "3", "--watch", "1s", "--addr", addr]);
        move_to_front(addr, &mut client);
        expect(&mut client, "INCR a; SELECT 0; GET a; INCR jobs:a", "4; OK; nil; 2");

        // The front thread's router must handle this split while one of its commands is blocked.
        client.send("BLMOVE jobs:waiting jobs:active LEFT LEFT 0");
        done(&["shard", "split", "--prefix", "jobs:", "--watch", "1s", "--addr", addr]);
        cluster.tell(0, &["RPUSH", "jobs:waiting", "job"]);
        assert_eq!(client.receive(), "job");
        let transaction = "MULTI; INCR jobs:a; LPOP jobs:active; EXEC";
        expect(&mut client, transaction, "OK; QUEUED; QUEUED; [3 job]");
        expect(&mut client, r#"EVAL "return redis.call('INCR','jobs:a')" 1 jobs:b"#, "4");
        check_metric(addr, FRONT_CONNECTIONS, 1).unwrap();

        move_to_main(addr, &mut client);
        expect(&mut client, "GET jobs:a", "4");
        stop_cleanly(&mut cluster, 0);
    }
}

#[test]
fn a_front_thread_reaches_shards_that_its_node_does_not_store() {
    let mut cluster = three_machines(&[THREADS, &["--tick-ms", "150"]].concat());
    let node = cluster.add(JoinMode::Join);
    wait_for_members(&cluster, "n1 n2 n3 n4");
    let addr = cluster.addr(node);
    let mut client = open_on_front(addr);
    // Each of these keys is in a different shard.
    let increments = "INCR a; INCR b; INCR c; INCR d";
    expect(&mut client, increments, "1; 1; 1; 1");

    let replicas = metric(addr, "quorate_shard_members");
    done(&["shard", "balance", "--addr", cluster.addr(0)]);
    until("the node has deleted a replica", LONG, || {
        let left = metric(addr, "quorate_shard_members");
        if left < replicas { Ok(()) } else { Err(format!("{left} replicas are left")) }
    });
    expect(&mut client, increments, "2; 2; 2; 2");
    for key in ["a", "b", "c", "d"] {
        let queue = format!("{{{key}}}queue");
        client.send(&format!("BLPOP {queue} 0"));
        cluster.tell(0, &["RPUSH", &queue, "job"]);
        assert_eq!(client.receive(), format!("[{queue} job]"));
    }
    check_metric(addr, FRONT_CONNECTIONS, 1).unwrap();

    // The main thread's router may be connected to a replica that lags behind.
    let commands = format!("{increments}; READONLY; MGET a b c d");
    expect(&mut client, &commands, "3; 3; 3; 3; OK; [3 3 3 3]");
    wait_until_fronts_are_empty(addr);
    stop_cleanly(&mut cluster, node);
}

#[test]
fn a_readonly_connection_on_a_front_thread_reads_without_a_majority() {
    let mut cluster = three_machines(THREADS);
    let mut client = open_on_front(cluster.addr(0));
    expect(&mut client, "SET a 1; SET b 2; READONLY", "OK; OK; OK");
    super::wait_until_equal(&cluster);
    cluster.kill(&[1, 2]);
    until("the node serves stale reads", LONG, || {
        client.send("MGET a b");
        let reply = client.receive();
        if reply == "[1 2]" { Ok(()) } else { Err(reply) }
    });
}
