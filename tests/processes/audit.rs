//! The audit log of a real node, with clients of both protocols.

use std::path::Path;

use serde_json::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};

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

/// Commands, and the line that each one leaves. All secrets and values contain `hush`.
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

/// The same for HTTP requests with their `Authorization`.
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
fn each_event_has_its_line_and_no_log_has_a_secret_or_a_value() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("audit.log");
    let flags = ["--audit-log", file.to_str().unwrap(), "--audit-writes", "--log-level", "trace"];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.wait_until_ready();
    let (addr, mut expected) = (cluster.addr(node), Vec::new());
    let mut client = connect(addr).unwrap();
    for (words, line) in COMMANDS {
        // The line tells the outcome.
        drop(command(&words.split(' ').collect::<Vec<_>>()).query::<redis::Value>(&mut client));
        expected.extend(line.lines());
    }
    for (request, login, line) in REQUESTS {
        let body: &[u8] = if request.starts_with("PUT") { b"hush" } else { b"" };
        http::request(addr, request, &[("Authorization", login)], body).unwrap();
        expected.extend(line.lines());
    }
    // The last lines are written even if the node ends at once.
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
