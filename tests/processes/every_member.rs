//! Tests that `quorate status`, `quorate slowlog`, `quorate clients` and `/v1/nodes` report on all
//! members through a single node.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::cluster::{Cluster, JoinMode};
use crate::http::{self, Response};
use crate::patience::{LONG, until};
use crate::quorate::{refused, run};
use crate::{tls, tool};

/// A script that runs for much longer than the event loop's budget for a script, and for far more
/// than a millisecond.
const BUSY: &str = "local sum = 0 for i = 1, 2000000 do sum = sum + i end return 1";

fn name(cluster: &Cluster, node: usize) -> String {
    cluster.status(node).unwrap().text("/id")
}

/// The rows of a list whose `field` has this value.
fn rows(list: &Value, field: &str, value: &str) -> Vec<Value> {
    list["rows"].as_array().into_iter().flatten().filter(|it| it[field] == value).cloned().collect()
}

/// Runs a command until its output satisfies `fits`, because a member may respond too late on a
/// busy machine.
#[track_caller]
fn shows(addr: &str, args: &[&str], fits: impl Fn(&str) -> bool) {
    until(&format!("{args:?} shows it"), LONG, || {
        let ended = run(&[args, &["--addr", addr]].concat());
        (ended.code == Some(0) && fits(&ended.out)).then_some(()).ok_or(ended.out + &ended.err)
    });
}

#[track_caller]
fn lists(addr: &str, args: &[&str], fits: impl Fn(&Value) -> bool) {
    let args = [args, &["--output", "json"]].concat();
    shows(addr, &args, |out| fits(&serde_json::from_str(out).unwrap()));
}

#[test]
fn diagnostic_cli_commands_cover_all_members_and_mark_an_unreachable_member() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let (addr, far) = (&cluster.addr(followers[0]).to_owned(), followers[1]);
    let [leaders_name, far_name] = [leader, far].map(|node| name(&cluster, node));

    let all = ["CONFIG", "SET", "slowlog-log-slower-than", "0", "slowlog-max-len", "10000"];
    (0..3).for_each(|node| cluster.tell(node, &all));
    let push = [&["RPUSH", "list"][..], &vec!["x"; 40_000]].concat();
    let [script, read] = ["EVAL", "EVAL_RO"].map(|command| [command, BUSY, "0"]);
    for (node, command) in [(leader, &script[..]), (far, &script), (far, &read), (far, &push)] {
        let id = name(&cluster, node);
        let is_timed = |it: &Value| it["node"] == id && it["executing_us"].as_u64() > Some(0);
        // Retry, because the leader sends a script's duration to a follower on a different
        // connection than the script's log entry.
        until(&format!("{} on {id} is timed", command[0]), LONG, || {
            cluster.tell(node, command);
            let log = run(&["slowlog", "--addr", addr, "--output", "json"]).out;
            let list: Value = serde_json::from_str(&log).unwrap();
            rows(&list, "command", command[0]).iter().any(is_timed).then_some(()).ok_or(log)
        });
    }
    cluster.tell(far, &["SET", "k", "v"]);
    lists(addr, &["slowlog", "--by", "command"], |totals| {
        let has_waited =
            |it: &Value| it["executing_us"] == 0 && it["waiting_us"].as_u64() > Some(0);
        rows(totals, "command", "SET").iter().any(has_waited)
    });
    lists(addr, &["slowlog", "--by", "node", "--node", &far_name], |it| {
        it["rows"][0]["node"] == far_name && it["rows"][1].is_null()
    });
    shows(addr, &["slowlog", "--limit", "1"], |out| out.contains("more; --limit 0 shows all"));
    assert!(refused(&["clients", "--addr", addr, "--node", "n9"]).contains("n1, n2, n3"));

    let _workers = [leader, far].map(|node| {
        let mut stream = TcpStream::connect(cluster.addr(node)).unwrap();
        stream.write_all(b"CLIENT SETNAME worker\r\n").unwrap();
        stream.read_exact(&mut [0; 5]).unwrap();
        stream
    });
    lists(addr, &["clients", "--by", "client"], |totals| {
        rows(totals, "client", "worker").iter().any(|it| it["count"] == 2)
    });
    lists(addr, &["status"], |status| {
        status["members"].as_array().unwrap().iter().all(|member| {
            ["memory_bytes", "disk_free_bytes"].iter().all(|it| member[it].as_u64() > Some(0))
                && (member["engine"] == "memory" || member["engine"] == "disk")
                && member["version"].is_string()
        })
    });

    cluster.pause(far);
    let relayed = http::get(addr, &format!("/v1/nodes/{far_name}/history")).unwrap();
    assert_eq!((relayed.status, &relayed.json()["outcome"]), (503, &json!("not-applied")));
    for command in ["status", "slowlog"] {
        shows(addr, &[command], |out| out.contains(&format!("{far_name} does not answer")));
    }
    lists(&format!("{},{addr}", cluster.addr(far)), &["clients"], |clients| {
        let has_others =
            rows(clients, "name", "worker").iter().any(|it| it["node"] == leaders_name);
        has_others && clients["unanswered"][0]["id"] == far_name
    });
}

fn post(addr: &str, member: &str, password: &str, commands: &Value) -> Response {
    let (line, login) = (format!("POST /v1/nodes/{member}/commands"), format!("Bearer {password}"));
    let body = json!({ "commands": commands }).to_string();
    http::request(addr, &line, &[("Authorization", &login)], body.as_bytes()).unwrap()
}

#[test]
fn a_request_relayed_to_another_member_uses_the_callers_permissions() {
    let mut cluster = Cluster::empty(&[]);
    let secret = cluster.dir().join("secret");
    std::fs::write(&secret, "the secret of this test's members").unwrap();
    let [certificate, key, ca] = ["server.pem", "server.key", "authority.pem"].map(tls::file);
    cluster.give_all(&["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key]);
    cluster.give_all(&["--tls-client-ca", &ca, "--tls-client-user", "cn"]);
    cluster.give_all(&["--cluster-secret-file", secret.to_str().unwrap()]);
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(2);
    cluster.wait_until_ready();
    cluster.tell(0, &["SET", "app:1", "v"]);
    cluster.tell(0, &["ACL", "SETUSER", "client", "on", ">hush", "~app:*", "+get", "+info"]);
    cluster.tell(0, &["ACL", "SETUSER", "client", "+acl|whoami"]);
    cluster.tell(0, &["ACL", "SETUSER", "default", ">pw"]);
    let addr = cluster.addr(0);

    let commands = json!([["ACL", "WHOAMI"], ["GET", "app:1"], ["GET", "k"], ["INFO", "raft"]]);
    for member in ["n1", "n2"] {
        let replies = until("the member knows the user, and reads", LONG, || {
            let answer = post(addr, member, "hush", &commands);
            let replies = answer.json()["replies"].take();
            replies[1].is_string().then_some(replies).ok_or(answer.text())
        });
        assert_eq!([&replies[0], &replies[1]], ["client", "v"], "{replies}");
        assert!(replies[2]["error"].as_str().unwrap().starts_with("NOPERM"), "{replies}");
        assert!(replies[3].as_str().unwrap().contains(&format!("node_id:{member}")), "{replies}");
    }
    assert_eq!(post(addr, "n2", "wrong", &commands).status, 401);
    assert_eq!(post(addr, "n9", "hush", &commands).status, 404);
    if tool::is_there(&["curl", "--version"]) {
        let [certificate, key] = ["client.pem", "client.key"].map(tls::file);
        let (url, body) =
            (format!("https://{addr}/v1/nodes/n2/commands"), r#"{"commands":[["ACL","WHOAMI"]]}"#);
        let login = ["--cacert", &ca, "--cert", &certificate, "--key", &key];
        let curl = [&["curl", "--silent", "-d", body, &url], &login[..]].concat();
        assert_eq!(tool::run(&curl, "", LONG).text.trim(), r#"{"replies":["client"]}"#);
    }

    let login = [("Authorization", "Bearer hush")];
    assert_eq!(http::request(addr, "GET /v1/kv/private", &login, b"").unwrap().status, 403);
    until("the denial over HTTP is in ACL LOG", LONG, || {
        let log = post(addr, "n1", "pw", &json!([["ACL", "LOG"]])).text();
        log.contains(r#"["object","private"]"#).then_some(()).ok_or(log)
    });
    let commands = json!([["MEMORY", "USAGE", "measured"], ["GET", "read"]]);
    let commands = Value::from_iter(commands.as_array().unwrap().iter().cycle().take(400).cloned());
    assert_eq!(post(addr, "n2", "pw", &commands).status, 200);
    let hottest = post(addr, "n2", "pw", &json!([["HOTKEYS", "TOP"]])).text();
    assert!(hottest.contains("read") && !hottest.contains("measured"), "{hottest}");
}

/// A member of 0.6.0 ignores a forwarded session, and would act as the user `default`.
#[test]
fn a_dashboard_session_is_forwarded_only_if_every_member_can_verify_it() {
    for (formats, status) in [("1-6", 503), ("1-7", 200)] {
        let mut cluster = Cluster::empty(&[]);
        for mode in [JoinMode::Bootstrap, JoinMode::Join] {
            cluster.add_as(mode, |recipe| {
                recipe.variables = vec![("QUORATE_TEST_FORMATS".to_owned(), formats.to_owned())];
            });
        }
        cluster.wait_until_ready();
        cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "&*", "+@all"]);
        let (addr, body) = (cluster.addr(0), br#"{"user":"ann","password":"pw"}"#);
        let json = [("content-type", "application/json")];
        let login = http::request(addr, "POST /session", &json, body).unwrap();
        let cookie = login.header("set-cookie").unwrap().split(';').next().unwrap();
        let token = login.json()["token"].as_str().unwrap().to_owned();
        let session = [("cookie", cookie), ("quorate-session", &token)];
        let line = format!("GET /v1/nodes/{}/history", name(&cluster, 1));
        until(&format!("formats {formats} give {status}"), LONG, || {
            let response = http::request(addr, &line, &session, b"").unwrap();
            let is_explained = status == 200 || response.text().contains("finish the upgrade");
            (response.status == status && is_explained).then_some(()).ok_or(response.text())
        });
    }
}
