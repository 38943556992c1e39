//! Tests using cursors, IDs and other values from one node on a different node, as clients do
//! behind a Kubernetes Service or a DNS name. `docs/use/connect.md` specifies the expected
//! behaviour.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use redis::Connection;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http;
use crate::http_versioned::done;
use crate::patience::{LONG, until};

const NAMES: usize = 600;

/// Starts three nodes, of which node 1 uses the disk engine.
fn of_both_engines() -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    cluster.add(JoinMode::Bootstrap);
    cluster.add_with_flags(JoinMode::Join, ENGINES[1]);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(3);
    cluster
}

/// Opens a connection, and sends `commands` on it.
fn after(cluster: &Cluster, node: usize, commands: &[&[&str]]) -> Connection {
    let mut connection = connect(cluster.addr(node)).unwrap();
    commands.iter().for_each(|words| command(words).query::<()>(&mut connection).unwrap());
    connection
}

#[test]
fn the_id_of_a_client_is_refused_by_other_nodes_and_after_a_restart() {
    let mut cluster = Cluster::of(3);
    let mut client = after(&cluster, 2, &[]);
    let id: u64 = command(&["CLIENT", "ID"]).query(&mut client).unwrap();
    assert!(id < 1 << f64::MANTISSA_DIGITS);
    let id = id.to_string();
    let is_refused_by = |cluster: &Cluster, node| {
        let mut connection = after(cluster, node, &[]);
        for start in ["KILL ID", "UNBLOCK", "LIST ID", "TRACKING ON REDIRECT"] {
            let line = format!("CLIENT {start} {id}");
            let refused = command(&Vec::from_iter(line.split(' '))).query::<()>(&mut connection);
            assert!(
                refused.unwrap_err().to_string().contains("connected to another node"),
                "{line}"
            );
        }
    };
    is_refused_by(&cluster, 0);
    is_refused_by(&cluster, 1);
    assert_eq!(cluster.ask::<u64>(2, &["CLIENT", "KILL", "ID", &id]), 1);
    until("it is closed", LONG, || match cluster.ask::<u64>(2, &["CLIENT", "KILL", "ID", &id]) {
        0 => Ok(()),
        _ => Err("it is still there".to_owned()),
    });
    cluster.kill(&[2]);
    cluster.restart(2);
    cluster.wait_until_ready();
    is_refused_by(&cluster, 2);
}

#[test]
fn cursors_resume_on_any_node_with_either_engine_and_after_a_restart() {
    let mut cluster = of_both_engines();
    let names = Vec::from_iter((0..NAMES).map(|n| format!("name{n}")));
    let pairs = || names.iter().flat_map(|name| [name.as_str(), "1"]);
    let scored = names.iter().flat_map(|name| ["1", name.as_str()]);
    cluster.tell(0, &Vec::from_iter(["MSET"].into_iter().chain(pairs())));
    cluster.tell(0, &Vec::from_iter(["HSET", "h"].into_iter().chain(pairs())));
    cluster.tell(0, &Vec::from_iter(["SADD", "s"].into_iter().chain(pairs().step_by(2))));
    cluster.tell(0, &Vec::from_iter(["ZADD", "z"].into_iter().chain(scored)));

    let scans: [&[&str]; 4] = [&["SCAN"], &["HSCAN", "h"], &["SSCAN", "s"], &["ZSCAN", "z"]];
    let mut scans = scans.map(|start| (start, Some("0".to_owned()), Vec::<String>::new()));
    let (mut listed, mut next) = (Vec::<String>::new(), Some(String::new()));
    let mut turn = 0;
    while next.is_some() || scans.iter().any(|(_, cursor, _)| cursor.is_some()) {
        turn += 1;
        if turn == 4 {
            cluster.kill(&[0, 1, 2]);
            (0..3).for_each(|node| cluster.restart(node));
            cluster.wait_until_ready();
        }
        for (start, cursor, found) in &mut scans {
            let Some(from) = cursor.take() else { continue };
            let words = [*start, &[from.as_str(), "COUNT", "70"]].concat();
            let (to, page): (String, Vec<String>) = cluster.ask(turn % 3, &words);
            assert!(turn > 4 || to != "0", "{start:?} ends before the restart");
            found.extend(page);
            *cursor = Some(to).filter(|to| to != "0");
        }
        if let Some(from) = next {
            let path = format!("/v1/keys?prefix=name&limit=70&after={from}");
            let page = until("a page", LONG, || {
                let answer = http::get(cluster.addr(turn % 3), &path).unwrap();
                if answer.status == 200 { Ok(answer.json()) } else { Err(answer.text()) }
            });
            let keys = page["keys"].as_array().unwrap();
            listed.extend(keys.iter().map(|it| it["key"].as_str().unwrap().to_owned()));
            next = page["next"].as_str().map(str::to_owned);
        }
    }
    for mut found in scans.into_iter().map(|(.., found)| found).chain([listed]) {
        found.retain(|name| name.starts_with("name"));
        assert_eq!((found.len(), BTreeSet::from_iter(&found).len()), (NAMES, NAMES));
    }
}

#[test]
fn scripts_functions_leases_and_revisions_are_shared_by_all_nodes() {
    let cluster = of_both_engines();
    let library = "#!lua name=all\nredis.register_function('seven', function() return 7 end)";
    let sha: String = cluster.ask(1, &["SCRIPT", "LOAD", "return 7"]);
    cluster.tell(2, &["FUNCTION", "LOAD", "REPLACE", library]);
    let lease = done(cluster.addr(1), "POST leases", r#"{"ttl":600}"#);
    let lease = lease["id"].as_str().unwrap();
    cluster.tell(1, &["SET", "k", "v"]);
    let etag = |node| {
        let answer = http::get(cluster.addr(node), "/v1/kv/k").unwrap();
        answer.header("etag").unwrap().to_owned()
    };
    for node in 0..3 {
        for words in [["EVALSHA", &sha, "0"], ["EVALSHA_RO", &sha, "0"], ["FCALL", "seven", "0"]] {
            assert_eq!(cluster.ask::<u64>(node, &words), 7);
        }
        let renewed = done(cluster.addr(node), &format!("POST leases/{lease}/keep-alive"), "");
        assert_eq!((renewed["id"].as_str(), etag(node)), (Some(lease), etag(1)));
    }
}

#[test]
fn an_event_reader_that_switches_nodes_gets_all_retained_events_of_the_new_node() {
    let cluster = Cluster::of(3);
    // Returns the `id` of the first event after the position `place`.
    let first_after = |node, place: &str| {
        let mut stream = TcpStream::connect(cluster.addr(node)).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        let head = format!("GET /v1/events?after={place} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.find_map(|line| line.strip_prefix("id: ").map(str::to_owned)).unwrap()
    };
    let there = first_after(1, "0-0");
    let here = first_after(0, &there);
    assert!(here != there && here.ends_with("-1"), "{there}, {here}");
}

#[test]
fn in_cluster_mode_pubsub_counts_each_subscriber_once_for_every_client_library() {
    let cluster = Cluster::with_flags(3, &["--cluster-mode"]);
    let subscriptions: [&[&str]; 3] =
        [&["SUBSCRIBE", "c"], &["SSUBSCRIBE", "s"], &["PSUBSCRIBE", "p*"]];
    let _listeners = [0, 1, 2].map(|node| after(&cluster, node, &[subscriptions[node]]));
    let sum = |connections: &mut [Connection]| {
        let mut sum = 0;
        for connection in connections {
            for words in [["PUBSUB", "NUMSUB", "c"], ["PUBSUB", "SHARDNUMSUB", "s"]] {
                sum += command(&words).query::<(String, usize)>(connection).unwrap().1;
            }
            for words in [["PUBSUB", "CHANNELS"], ["PUBSUB", "SHARDCHANNELS"]] {
                sum += command(&words).query::<Vec<String>>(connection).unwrap().len();
            }
            sum += command(&["PUBSUB", "NUMPAT"]).query::<usize>(connection).unwrap();
        }
        if sum == 5 { Ok(()) } else { Err(format!("{sum} instead of 5")) }
    };
    let named = |library| ["CLIENT", "SETINFO", "LIB-NAME", library];
    let on_all = |commands: &[&[&str]]| [0, 1, 2].map(|node| after(&cluster, node, commands));
    let mut clients = vec![Vec::from(on_all(&[&["READONLY"]]))];
    // ioredis may treat any node as the master, because no node replies with MOVED.
    for master in 0..3 {
        let role = |node| [if node == master { "READWRITE" } else { "READONLY" }];
        let open = |node| after(&cluster, node, &[&named("ioredis"), &role(node)]);
        clients.push([0, 1, 2].map(open).into());
    }
    for node in 0..3 {
        clients.push(vec![after(&cluster, node, &[&["CLIENT", "CONSISTENCY", "STALE"]])]);
        clients.push(vec![after(&cluster, node, &[&["READONLY"], &["RESET"]])]);
        clients.push(vec![after(&cluster, node, &[&named("GlidePy"), &["PING"]])]);
        clients.push(vec![after(&cluster, node, &[&named("redis-py"), &["READONLY"]])]);
    }
    for (number, client) in clients.iter_mut().enumerate() {
        until(&format!("client {number} counts right"), LONG, || sum(client));
    }
    let _of_cluster = on_all(&[&["CLIENT", "SETNAME", "glide_management_connection"]]);
    let mut glide = on_all(&[&named("GlidePy")]);
    until("Glide's client of Cluster counts right", LONG, || sum(&mut glide));
}
