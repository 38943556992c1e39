//! Tests pub/sub messages and keyspace notifications between clients of different real nodes.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use redis::Connection;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};

/// Subscribes to `channel` at a node.
fn listen(cluster: &Cluster, node: usize, channel: &str) -> Connection {
    let mut connection = connect(cluster.addr(node)).unwrap();
    connection.as_pubsub().subscribe(channel).unwrap();
    // Dropping the handle would unsubscribe.
    connection.send_packed_command(&command(&["SUBSCRIBE", channel]).get_packed_command()).unwrap();
    connection.recv_response().unwrap();
    connection
}

/// Returns the payload of the next message.
fn hear(connection: &mut Connection) -> String {
    let (_, _, payload): (String, String, String) =
        redis::from_redis_value(connection.recv_response().unwrap()).unwrap();
    payload
}

/// Waits until all `nodes` report `count` subscribers for `channel`.
fn wait_for_subscribers(cluster: &Cluster, nodes: &[usize], channel: &str, count: usize) {
    until("all know how many listen", LONG, || {
        for node in nodes {
            let (_, found): (String, usize) = cluster.ask(*node, &["PUBSUB", "NUMSUB", channel]);
            if found != count {
                return Err(format!("{found} at node {node}"));
            }
        }
        Ok(())
    });
}

fn messages_between_nodes(engine: &[&str]) {
    let mut cluster = Cluster::with_flags(3, engine);
    let mut listeners: Vec<_> = (0..3).map(|node| listen(&cluster, node, "news")).collect();
    wait_for_subscribers(&cluster, &[0, 1, 2], "news", 3);
    let mut publishers: Vec<_> =
        cluster.addrs().iter().map(|addr| connect(addr).unwrap()).collect();
    for at in 0..200 {
        for (node, publisher) in publishers.iter_mut().enumerate() {
            let told: usize =
                command(&["PUBLISH", "news", &format!("{node} {at}")]).query(publisher).unwrap();
            assert_eq!(told, 3);
        }
    }
    for listener in &mut listeners {
        let mut next: BTreeMap<String, usize> = BTreeMap::new();
        for _ in 0..600 {
            let message = hear(listener);
            let (node, at) = message.split_once(' ').unwrap();
            let expected = next.entry(node.to_owned()).or_default();
            assert_eq!(at, expected.to_string(), "from node {node}");
            *expected += 1;
        }
    }
    // Killing a node removes its subscriber. After a restart, the node must deliver messages again.
    cluster.kill(&[2]);
    wait_for_subscribers(&cluster, &[0, 1], "news", 2);
    cluster.tell(0, &["PUBLISH", "news", "two left"]);
    assert_eq!([0, 1].map(|at| hear(&mut listeners[at])), ["two left", "two left"]);
    cluster.restart(2);
    cluster.wait_until_ready();
    // The killed node may have acknowledged messages that it never sent.
    wait_for_subscribers(&cluster, &[0, 1, 2], "news", 0);
    listeners = (0..3).map(|node| listen(&cluster, node, "news")).collect();
    wait_for_subscribers(&cluster, &[0, 1, 2], "news", 3);
    cluster.tell(1, &["PUBLISH", "news", "three again"]);
    for listener in &mut listeners {
        assert_eq!(hear(listener), "three again");
    }
}

#[test]
fn subscribers_on_all_nodes_get_messages_in_order_and_are_disconnected_after_a_crash() {
    for engine in ENGINES {
        messages_between_nodes(engine);
    }
}

#[test]
fn keyspace_events_are_emitted_on_every_node_once_they_are_enabled() {
    for engine in ENGINES {
        let mut cluster = Cluster::with_flags(3, engine);
        let setting = "notify-keyspace-events";
        cluster.tell(2, &["SET", "k", "before"]);
        cluster.tell(0, &["CONFIG", "SET", setting, "Egx$"]);
        let channels = ["set", "expired", "del", "hset"].map(|it| format!("__keyevent@0__:{it}"));
        let mut listeners: Vec<_> = (0..3)
            .map(|node| {
                let mut listener = connect(cluster.addr(node)).unwrap();
                let words = [&["SUBSCRIBE"], &channels.each_ref().map(String::as_str)[..]].concat();
                listener.send_packed_command(&command(&words).get_packed_command()).unwrap();
                channels.iter().for_each(|_| drop(listener.recv_response().unwrap()));
                listener
            })
            .collect();
        cluster.tell(1, &["SET", "soon", "v", "PX", "30"]);
        cluster.tell(2, &["HSET", "h", "not", "asked for"]);
        for listener in &mut listeners {
            assert_eq!([(); 2].map(|()| hear(listener)), ["soon"; 2], "set, then expired");
        }
        cluster.tell(1, &["DEL", "h"]);
        assert!(listeners.iter_mut().all(|listener| hear(listener) == "h"));
        cluster.terminate(1);
        cluster.restart(1);
        cluster.wait_until_ready();
        let (_, told): (String, String) = cluster.ask(1, &["CONFIG", "GET", setting]);
        assert_eq!(told, "g$xE");
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_cut_off_and_the_others_hear_everything() {
    // The smallest buffer pool permits 40 MiB of unread messages.
    let cluster = Cluster::with_flags(2, &["--max-memory", "256mb"]);
    let mut slow = TcpStream::connect(cluster.addr(1)).unwrap();
    slow.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    slow.write_all(b"SUBSCRIBE news\r\n").unwrap();
    let mut quick = listen(&cluster, 1, "news");
    wait_for_subscribers(&cluster, &[0, 1], "news", 2);
    let mut publisher = connect(cluster.addr(0)).unwrap();
    let payload = "x".repeat(1 << 20);
    // Publish more than the pool and the subscriber's socket buffers can hold.
    for _ in 0..64 {
        let told: usize = command(&["PUBLISH", "news", &payload]).query(&mut publisher).unwrap();
        assert!(told > 0);
        assert_eq!(hear(&mut quick).len(), payload.len());
    }
    wait_for_subscribers(&cluster, &[0, 1], "news", 1);
    let info: String = cluster.ask(1, &["INFO", "stats"]);
    assert!(info.contains("client_output_buffer_limit_disconnections:1\r\n"), "{info}");
    // The slow subscriber notices the disconnect when it reads.
    let mut heard = vec![0; 1 << 20];
    while slow.read(&mut heard).is_ok_and(|count| count > 0) {}
    cluster.tell(0, &["PUBLISH", "news", "the end"]);
    assert_eq!(hear(&mut quick), "the end");
}

#[test]
fn messages_of_one_connection_stay_in_order_when_scripts_publish_some_of_them() {
    let cluster = Cluster::of(3);
    let numbers = Vec::from_iter((0..40).map(|number| number.to_string()));
    let mut pipeline = redis::pipe();
    for pair in numbers.chunks(2) {
        pipeline.add_command(command(&[
            "EVAL",
            "redis.call('publish', 'c', ARGV[1])",
            "0",
            &pair[0],
        ]));
        pipeline.add_command(command(&["PUBLISH", "c", &pair[1]]));
    }
    let mut listeners = [0, 1, 2].map(|node| listen(&cluster, node, "c"));
    for node in 0..3 {
        pipeline.exec(&mut connect(cluster.addr(node)).unwrap()).unwrap();
        for listener in &mut listeners {
            assert_eq!(Vec::from_iter(numbers.iter().map(|_| hear(listener))), numbers, "{node}");
        }
    }
}

#[test]
fn a_script_whose_entry_is_applied_on_a_worker_thread_publishes_once() {
    let cluster = Cluster::of(3);
    let node = cluster.followers()[0];
    let fill = "for i = 1, 50000 do redis.call('zadd', 'due', i, i) end";
    cluster.tell(node, &["EVAL", fill, "0"]);
    let mut listener = listen(&cluster, node, "c");
    let script = "redis.call('publish', 'c', 'moved') redis.call('zremrangebyrank', 'due', 1, -9)";
    cluster.tell(node, &["EVAL", script, "0"]);
    cluster.tell(node, &["PUBLISH", "c", "the end"]);
    assert_eq!([hear(&mut listener), hear(&mut listener)], ["moved", "the end"]);
}
