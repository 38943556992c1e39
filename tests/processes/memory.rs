//! A few bytes of commands can make gigabytes. A node with 1 GiB refuses them, and lives.

use std::time::Duration;

use redis::{Connection, Value};

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::{http, tool};

/// One node with these flags, which the system lets have 1 GiB.
fn small_node(flags: &[&str]) -> (Cluster, Connection) {
    let mut cluster = Cluster::empty(&[flags, &["--max-memory", "256mb"]].concat());
    let limit = ["prlimit", "--data=1073741824", "--core=0"].map(str::to_owned);
    cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.wrapper = limit.into());
    cluster.wait_until_ready();
    let connection = connect(cluster.addr(0)).unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(300))).unwrap();
    (cluster, connection)
}

/// Sends all `lines` at once, and returns the error codes of their replies.
fn errors(connection: &mut Connection, lines: &[String]) -> Vec<String> {
    let pack = |line: &String| command(&Vec::from_iter(line.split(' '))).get_packed_command();
    connection.send_packed_command(&Vec::from_iter(lines.iter().flat_map(pack))).unwrap();
    let code = |_| match connection.recv_response().unwrap() {
        Value::ServerError(error) => Some(error.code().to_owned()),
        _ => None,
    };
    lines.iter().filter_map(code).collect()
}

fn each(line: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| line.replace('#', &n.to_string())).collect()
}

fn block(lines: Vec<String>) -> Vec<String> {
    [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat()
}

#[test]
fn requests_that_make_gigabytes_are_refused_and_the_node_starts_again() {
    if !tool::is_there(&["prlimit", "--version"]) {
        return;
    }
    let script = "EVAL for\ti=1,99\tdo\tredis.call('COPY','from','k'..i)\tend 0";
    for flags in ENGINES {
        let (mut cluster, mut client) = small_node(flags);
        cluster.tell(0, &["SETRANGE", "from", "19999999", "x"]);
        for lines in [
            block(each("COPY from k#", 50)),
            block(each("SETBIT k# 250000000 1", 40)),
            block([each("GETRANGE from 0 9000000", 200), each("DEL from", 1)].concat()),
            vec![script.to_owned()],
        ] {
            assert_eq!(errors(&mut client, &lines), ["OOM"], "{}", lines[lines.len() / 2]);
            assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 1, "nothing is half done");
        }
        // A disk has room for all of them, but not in one entry.
        let refused = errors(&mut client, &each("SETBIT k# 250000000 1", 40));
        assert!(refused.iter().all(|code| code == "OOM" || code == "OVERLOADED"), "{refused:?}");
        cluster.kill(&[0]);
        cluster.restart_after_kill(0);
        assert_eq!(cluster.ask::<usize>(0, &["DBSIZE"]), 41 - refused.len());
    }
}

#[test]
fn names_of_requests_do_not_fill_an_empty_store() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "256kb"]);
    for n in 0..1000 {
        let name = format!("{n:0250}");
        let headers = [("Idempotency-Key", name.as_str())];
        let answer = http::request(cluster.addr(0), "PUT /v1/kv/k", &headers, b"v").unwrap();
        assert_eq!(answer.status, 204, "request {n}: {}", answer.text());
    }
}
