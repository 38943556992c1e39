//! Tests client-side caching on real nodes, including the invalidation messages that connections
//! receive and the cache of redis-py.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::client::connect;
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};
use crate::redis_differential::reference::ReferenceKind;
use crate::tool;

const AS_REDIS: &str = include_str!("tracking/as_redis.txt");
const BEYOND_REDIS: &str = include_str!("tracking/beyond_redis.txt");
const REDIS_PY: &str = include_str!("tracking/redis_py_cache.py");

/// A Redis connection that sends inline commands and returns replies as text.
pub(crate) struct Connection {
    reader: BufReader<TcpStream>,
    pub(crate) id: String,
}

impl Connection {
    pub(crate) fn open(addr: &str, protocol: &str) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.set_write_timeout(Some(LONG)).unwrap();
        let mut connection = Self { reader: BufReader::new(stream), id: String::new() };
        connection.send(&format!("HELLO {protocol}; CLIENT ID"));
        connection.receive();
        connection.id = connection.receive();
        connection
    }

    /// Sends commands, which semicolons separate, in one write.
    pub(crate) fn send(&mut self, commands: &str) {
        let lines = commands.replace("; ", "\r\n") + "\r\n";
        self.reader.get_mut().write_all(lines.as_bytes()).unwrap();
    }

    /// The next reply or push on one line: `[a b]` is a list, `>[a b]` a push.
    pub(crate) fn receive(&mut self) -> String {
        let mut line = String::new();
        if !matches!(self.reader.read_line(&mut line), Ok(1..)) {
            return "(nothing)".to_owned();
        }
        let (kind, rest) = line.trim_end().split_at(1);
        match (kind, rest.parse::<usize>()) {
            ("_", _) | ("$" | "*", Err(_)) => "nil".to_owned(),
            ("$" | "=", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.reader.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            ("*" | "~" | "%" | ">", Ok(count)) => {
                let count = if kind == "%" { 2 * count } else { count };
                let items: Vec<_> = (0..count).map(|_| self.receive()).collect();
                format!("{}[{}]", if kind == ">" { kind } else { "" }, items.join(" "))
            }
            _ => rest.to_owned(),
        }
    }
}

/// Runs lines of the form `who: commands => expected replies`, in which either side may be empty.
/// The connection `far` uses the second address, `old` uses RESP2, and `$who` stands for a
/// connection's ID.
pub(crate) fn play(script: &str, [near, far]: [&str; 2]) {
    let open = |name| {
        let (addr, protocol) =
            (if name == "far" { far } else { near }, if name == "old" { "2" } else { "3" });
        (name, Connection::open(addr, protocol))
    };
    let mut connections = BTreeMap::from(["a", "b", "far", "old"].map(open));
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let with_id = |line: String, (name, it): (&&str, &Connection)| {
            line.replace(&format!("${name}"), &it.id)
        };
        let filled = connections.iter().fold(line.to_owned(), with_id);
        let (name, rest) = filled.split_once(':').unwrap();
        let (commands, expected) = rest.split_once("=>").unwrap();
        let connection = connections.get_mut(name).unwrap();
        if !commands.trim().is_empty() {
            connection.send(commands.trim());
        }
        for expected in expected.trim().split("; ").filter(|it| !it.is_empty()) {
            assert_eq!(connection.receive(), expected, "at {near}: {line}");
        }
    }
}

#[test]
fn leader_and_follower_connections_get_the_same_invalidations_as_in_redis() {
    if let Some(redis) = ReferenceKind::Redis.start() {
        play(AS_REDIS, [&redis.addr; 2]);
    }
    for (engine, is_leader_near) in ENGINES.into_iter().zip([true, false]) {
        let cluster = Cluster::with_flags(3, engine);
        let mut addrs = [cluster.followers()[0], cluster.leader()].map(|node| cluster.addr(node));
        addrs.rotate_left(is_leader_near.into());
        play(AS_REDIS, addrs);
        play(BEYOND_REDIS, addrs);
    }
}

#[test]
fn a_node_without_a_majority_invalidates_all_keys_and_prevents_caching() {
    let mut cluster = Cluster::of(3);
    let (last, leader) = (cluster.followers(), cluster.leader());
    let mut client = Connection::open(cluster.addr(last[0]), "3");
    client.send("CLIENT TRACKING ON; SET k v; CLIENT CONSISTENCY STALE");
    assert_eq!([(); 3].map(|()| client.receive()), ["OK"; 3]);
    cluster.kill(&[leader, last[1]]);
    assert_eq!(client.receive(), ">[invalidate nil]");
    client.send("GET k");
    assert_eq!([(); 2].map(|()| client.receive()), ["v", ">[invalidate [k]]"]);
}

#[test]
fn tracking_enabled_before_the_bootstrap_keeps_working_with_or_without_shards() {
    for flags in [&[][..], &["--shards", "2"]] {
        let mut cluster = Cluster::empty(flags);
        let nodes = [(); 2].map(|()| cluster.plan(&[]));
        let peers = cluster.addrs().join(",");
        for node in nodes {
            cluster.recipe_mut(node).set(&["--bootstrap-expect", "2", "--peers", &peers]);
        }
        cluster.restart(0);
        let mut client = until("the node has loaded its data", LONG, || {
            connect(cluster.addr(0)).map_err(|error| error.to_string())?;
            let mut client = Connection::open(cluster.addr(0), "3");
            client.send("CLIENT TRACKING ON BCAST");
            let reply = client.receive();
            if reply == "OK" { Ok(client) } else { Err(reply) }
        });
        cluster.restart(1);
        cluster.tell(1, &["SET", "k", "v"]);
        // A member enables tracking before it replies. A new member may first invalidate all keys.
        client.send("GET k");
        assert!(std::iter::repeat_with(|| client.receive()).any(|it| it == "v"));
        cluster.tell(1, &["SET", "other", "v"]);
        assert!(
            std::iter::repeat_with(|| client.receive()).any(|it| it == ">[invalidate [other]]")
        );
    }
}

#[test]
fn the_cache_of_redis_py_saves_reads_and_follows_writes_on_other_nodes() {
    if !tool::is_there(&["python3", "-c", "import redis.cache"]) {
        return;
    }
    let cluster = Cluster::of(3);
    let (near, far) = (cluster.addr(cluster.followers()[0]), cluster.addr(cluster.leader()));
    let said =
        tool::output_of(&["python3", "-c", REDIS_PY, near, far], "", Duration::from_secs(60));
    assert!(said.ends_with("all is well\n"), "{said}");
}
