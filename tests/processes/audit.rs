//! Tests that the audit log records the actions of Redis and HTTP clients without revealing secrets
//! or values.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode, ON_DISK};
use crate::patience::{LONG, until};
use crate::{http, http_commands};

/// The lines of an audit log, each without the fields that differ from run to run.
pub(crate) fn lines(file: &Path) -> Vec<String> {
    let brief = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        assert_eq!(line["time"].as_str().unwrap().len(), "2000-02-29T23:59:59.000Z".len());
        assert_eq!(line["protocol"].is_string(), line["client"].is_string());
        let head = ["event", "outcome", "protocol", "user", "action"].map(|name| &line[name]);
        let targets = line["targets"].as_array().into_iter().flatten();
        let words = head.into_iter().chain(targets).chain([&line["detail"]]);
        words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    let text = std::fs::read_to_string(file).unwrap();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(brief).collect()
}

/// Commands, and the audit line that each one produces. All secrets and values contain `hush`.
const COMMANDS: [(&str, &str); 17] = [
    (
        "ACL SETUSER ann on >hush ~a* +set +eval",
        "users ok resp default acl|setuser ann on >*** ~a* +set +eval",
    ),
    ("ACL SETUSER ann hush", ""),
    ("ACL DELUSER bob", "users ok resp default acl|deluser bob"),
    ("CONFIG SET timeout 500", "settings ok resp default config|set timeout timeout=500"),
    ("CONFIG SET requirepass hush", ""),
    ("MSET a hush b\nc hush", "write ok resp default mset a b\\x0ac"),
    ("GET a", ""),
    ("MULTI", ""),
    ("INCR a", ""),
    ("EXEC", "write failed resp default incr a"),
    ("AUTH ann hush2", "login failed resp ann password"),
    ("HELLO 2 AUTH hush ann", "login failed resp password"),
    ("AUTH ann hush", ""),
    ("GET a", "denial failed resp ann get command"),
    ("SET b hush", "denial failed resp ann set b key"),
    ("SET a hush", "write ok resp ann set a"),
    (
        "EVAL redis.call('del','a') 1 a hush",
        "write failed resp ann eval a\ndenial failed resp ann script del command",
    ),
];

/// HTTP requests, their `Authorization` header, and the audit line that each one produces.
const REQUESTS: [(&str, &str, &str); 9] = [
    ("PUT /v1/kv/a", "Bearer hush", "write ok http ann set a"),
    ("PUT /v1/kv/b", "Bearer hush", "denial failed http ann set b key"),
    ("GET /v1/backup", "Bearer hush", "denial failed http ann backup sync on all keys"),
    ("DELETE /v1/cluster/members/n1", "Bearer hush", "denial failed http ann leave n1 command"),
    ("GET /v1/kv/a", "Bearer hush2", "login failed http bearer"),
    // ann:px
    ("GET /v1/kv/a", "Basic YW5uOnB4", "login failed http ann password"),
    ("GET /v1/kv/a", "", ""),
    ("GET /v1/backup", "", "backup ok http default backup"),
    ("POST /v1/cluster/members/n9/promote", "", "members failed http default promote n9"),
];

#[test]
fn each_audited_action_is_logged_and_no_log_contains_a_secret_or_a_value() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("audit.log");
    let flags = ["--audit-log", file.to_str().unwrap(), "--audit-writes", "--log-level", "trace"];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.wait_until_ready();
    let (addr, mut expected) = (cluster.addr(node), Vec::new());
    let mut client = connect(addr).unwrap();
    for (words, line) in COMMANDS {
        // Ignore the reply, because the audit line records the outcome.
        drop(command(&words.split(' ').collect::<Vec<_>>()).query::<redis::Value>(&mut client));
        expected.extend(line.lines());
    }
    for (request, login, line) in REQUESTS {
        let body: &[u8] = if request.starts_with("PUT") { b"hush" } else { b"" };
        http::request(addr, request, &[("Authorization", login)], body).unwrap();
        expected.extend(line.lines());
    }
    // The node must write the last audit lines even if it shuts down immediately.
    cluster.terminate(node);
    let mut found = lines(&file);
    assert!(found.remove(0).starts_with("start ok start version "));
    found.retain(|line| !line.contains(" entry "));
    assert_eq!(found, expected);
    assert!(!cluster.log_text(node).contains("hush"));

    cluster.restart(node);
    cluster.add(JoinMode::Join);
    until("the node that joined by itself has a line", LONG, || {
        let found = lines(&file).join("\n");
        if found.contains("members ok member-added n2 entry") { Ok(()) } else { Err(found) }
    });
}

/// Reads the node's retained events, up to the first event that contains `last`.
pub(crate) fn events_until(addr: &str, last: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    write!(stream, "GET /v1/events?after=0-0 HTTP/1.1\r\nHost: {addr}\r\n\r\n").unwrap();
    let (mut reader, mut events) = (BufReader::new(stream), String::new());
    while !events.contains(last) {
        let has_more = reader.read_line(&mut events).unwrap() > 0;
        // An idle stream sends a keep-alive comment every five seconds.
        assert!(has_more && events.matches("still here").count() < 6, "no {last}: {events}");
    }
    events
}

const LIBRARY: &str =
    "#!lua name=l\nredis.register_function('f', function() return redis.call('flushdb') end)";

/// Pipelines that flush or swap databases, each with its audit action and its event message.
const FLUSHES: [(&[&str], &str, &str); 5] = [
    (&["FLUSHALL"], "flushall", "FLUSHALL has removed 2 keys from database 0"),
    (&["MULTI", "SET c 1", "FLUSHDB", "EXEC"], "flushdb", "FLUSHDB has removed 3 keys from"),
    (&["EVAL redis.call('flushall') 0"], "flushall", "FLUSHALL has removed 2 keys"),
    (&["FCALL f 0"], "flushdb", "FLUSHDB has removed 2 keys from database 0"),
    (&["SWAPDB 0 1", "RESET"], "swapdb", "SWAPDB has exchanged database 0 (2 keys) and database 1"),
];

#[test]
fn each_flush_is_audited_with_its_user_and_listed_as_an_event_on_every_member() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("audit.log");
    let plain = cluster.add_with_flags(JoinMode::Bootstrap, ON_DISK);
    let flags = ["--audit-log", file.to_str().unwrap(), "--engine", "memory"];
    let audited = cluster.add_with_flags(JoinMode::Join, &flags);
    cluster.wait_for_voters(2);
    cluster.wait_until_ready();
    cluster.tell(plain, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all"]);
    cluster.tell(plain, &["FUNCTION", "LOAD", "REPLACE", LIBRARY]);
    let mut expected = Vec::new();
    for (commands, action, sentence) in FLUSHES {
        let mut pipeline = redis::pipe();
        for words in ["AUTH ann pw", "MSET a 1 b 2"].iter().chain(commands) {
            pipeline.add_command(command(&Vec::from_iter(words.split(' '))));
        }
        pipeline.exec(&mut connect(cluster.addr(audited)).unwrap()).unwrap();
        expected.push((format!("flush ok resp ann {action} entry "), sentence));
    }
    http_commands::run(cluster.addr(audited), json!([["FLUSHALL", "never"], ["FLUSHALL"]]));
    expected.push(("flush ok http default flushall entry ".to_owned(), "2 keys from database 1"));
    cluster.tell(plain, &["FLUSHALL"]);
    cluster.wait_for_log(plain, "a client of this node has sent FLUSHALL");
    for node in [plain, audited] {
        let events = events_until(cluster.addr(node), "has removed no keys");
        assert!(FLUSHES.iter().all(|(_, _, sentence)| events.contains(sentence)), "{events}");
        assert!(events.contains("event: swapped") && !events.contains("ann"), "{events}");
    }
    let with_client = until("the flush of the other node has a line", LONG, || {
        let mut found = lines(&file);
        let is_there = found.iter().any(|line| line.ends_with("has removed no keys"));
        found.retain(|it| it.starts_with("flush ok resp") || it.starts_with("flush ok http"));
        if is_there { Ok(found) } else { Err(found.join("\n")) }
    });
    assert_eq!(with_client.len(), expected.len(), "{with_client:#?}");
    for (line, (start, sentence)) in with_client.iter().zip(expected) {
        assert!(line.starts_with(&start) && line.contains(sentence), "{line}");
    }

    cluster.restart_after_kill(audited);
    cluster.tell(audited, &["SWAPDB", "7", "8"]);
    let events = events_until(cluster.addr(audited), "database 7");
    assert!(!events.contains("event: flushed"), "{events}");

    let mut flood = redis::pipe();
    for _ in 0..2000 {
        flood.cmd("FLUSHDB");
    }
    flood.exec(&mut connect(cluster.addr(plain)).unwrap()).unwrap();
    let log = cluster.log_text(plain);
    assert!(log.matches("FLUSHDB").count() < 100, "{log}");
}
