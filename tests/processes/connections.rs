//! Tests that a node keeps running when clients open more connections than its file descriptor
//! limit allows, and that it accepts connections on both loopback addresses.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use redis::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http;
use crate::patience::{LONG, until};

/// A shell command that runs a node with a low open file limit.
const FILES: &str = "ulimit -n 256 && exec \"$@\"";
/// The number of connections that the test opens and leaves open.
const LEAKED: usize = 300;
/// The amount of data to write, which is enough for the log to need new files.
const MEBIBYTES: usize = 40;

/// The first bytes sent by a Redis client, an HTTP client, and a client that never sends anything.
const FIRST_WORDS: [&[u8]; 3] =
    [b"PING\r\n", b"GET /v1/kv/k HTTP/1.1\r\nHost: localhost\r\n\r\n", b""];

/// Opens a connection and sends `first_words`. Returns the connection and the node's reply.
fn leak(addr: &str, first_words: &[u8]) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut heard = vec![0; 1024];
    let mut length = 0;
    if !first_words.is_empty() {
        stream.write_all(first_words).unwrap();
        length = stream.read(&mut heard).unwrap();
    }
    heard.truncate(length);
    (stream, String::from_utf8(heard).unwrap())
}

/// Starts a cluster of `nodes` voters with a low open file limit.
fn cluster(nodes: usize, engine: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(engine);
    for at in 0..nodes {
        let entrance = if at == 0 { JoinMode::Bootstrap } else { JoinMode::Join };
        let words = ["sh", "-c", FILES, "sh"].map(str::to_owned);
        cluster.add_as(entrance, |recipe| recipe.wrapper = words.to_vec());
    }
    cluster.wait_for_voters(nodes);
    cluster
}

/// Opens more connections than the node accepts, and leaves them open.
fn crowd(addr: &str) -> Vec<(TcpStream, String)> {
    let leaked: Vec<_> =
        (0..LEAKED).map(|n| leak(addr, FIRST_WORDS[n % FIRST_WORDS.len()])).collect();
    let heard = |text: &str| leaked.iter().filter(|(_, heard)| heard.starts_with(text)).count();
    assert!(heard("+PONG") > 10 && heard("HTTP/1.1 404") > 10, "nobody was served");
    assert!(heard("-ERR max number of clients reached\r\n") > 10, "Redis clients are not told");
    assert!(heard("HTTP/1.1 503") > 10, "HTTP clients are not told");
    leaked
}

fn connections_that_nobody_closes(nodes: usize, engine: &[&str]) {
    let mut cluster = cluster(nodes, engine);
    let addrs = cluster.addrs();
    let mut old = connect(&addrs[0]).unwrap();
    let leaked: Vec<_> = addrs.iter().map(|addr| crowd(addr)).collect();
    let value = vec![b'v'; 1 << 20];
    for n in 0..MEBIBYTES {
        let done = command(&["SET", &format!("k{}", n % 4)]).arg(&value).query::<Value>(&mut old);
        assert_eq!(done, Ok(Value::Okay), "write {n}");
    }
    for addr in &addrs {
        assert_eq!(http::get(addr, "/livez").unwrap().status, 200);
        assert_eq!(http::get(addr, "/readyz").unwrap().status, 200);
    }
    // A new member must still be able to connect and join.
    let newcomer = cluster.add(JoinMode::Join);
    until("the newcomer is a voter", LONG, || match cluster.status(newcomer)?.voters().len() {
        found if found == nodes + 1 => Ok(()),
        found => Err(format!("{found} voters")),
    });
    drop(leaked);
    for (node, addr) in addrs.iter().enumerate() {
        assert!(cluster.ended(node).is_none());
        until("there is space again", LONG, || match http::get(addr, "/v1/kv/k0") {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(format!("{:?}", other.map(|answer| answer.status))),
        });
        let log = cluster.log_text(node);
        assert_eq!(log.matches("the limit on open files is enough for").count(), 1, "{log}");
        assert_eq!(log.matches("connections are refused").count(), 1, "{log}");
    }
}

#[test]
fn leaked_client_connections_do_not_stop_a_single_node() {
    for engine in ENGINES {
        connections_that_nobody_closes(1, engine);
    }
}

#[test]
fn leaked_client_connections_do_not_stop_a_cluster() {
    connections_that_nobody_closes(3, &[]);
}

#[test]
fn a_node_on_127_0_0_1_also_accepts_connections_on_the_ipv6_loopback() {
    if TcpListener::bind("[::1]:0").is_err() {
        return;
    }
    let cluster = Cluster::of(1);
    let other = cluster.addr(0).replace("127.0.0.1", "[::1]");
    assert_eq!(http::get(&other, "/livez").unwrap().status, 200);
    let mut client = connect(&other).unwrap();
    assert_eq!(command(&["PING"]).query::<String>(&mut client).as_deref(), Ok("PONG"));
}
