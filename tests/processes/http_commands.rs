//! Tests running Redis commands through the HTTP endpoint `/v1/commands` on real nodes.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::audit;
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http::{self, Response};
use crate::patience::{LONG, until};

/// Posts `body` to `/v1/commands`, authenticating with `password` unless it is empty.
pub(crate) fn post(addr: &str, password: &str, body: &Value) -> Response {
    let login = if password.is_empty() { String::new() } else { format!("Bearer {password}") };
    let body = body.to_string();
    http::request(addr, "POST /v1/commands", &[("Authorization", &login)], body.as_bytes()).unwrap()
}

fn replies(addr: &str, password: &str, body: &Value) -> Value {
    let answer = post(addr, password, body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["replies"].take()
}

/// Runs `commands` as the default user, and returns the replies.
pub(crate) fn run(addr: &str, commands: Value) -> Value {
    let mut body = json!({});
    body["commands"] = commands;
    replies(addr, "", &body)
}

/// The first word of each reply that is an error.
fn errors(replies: &Value) -> Vec<&str> {
    let errors = replies.as_array().unwrap().iter().map(|it| it["error"].as_str().unwrap_or(""));
    errors.map(|error| error.split(' ').next().unwrap()).collect()
}

fn revision(addr: &str, key: &str) -> Value {
    http::get(addr, &format!("/v1/key?key={key}")).unwrap().json()["revision"].take()
}

#[test]
fn a_follower_runs_commands_and_encodes_every_resp_reply_type_as_json() {
    let cluster = Cluster::with_flags(3, &["--cluster-mode"]);
    let addr = cluster.addr(cluster.followers()[0]);
    let binary = json!({"base64": "/wA="});
    let nested = "redis.setresp(3) return {true,{},{map={}},{map={a={1,{2}}}},{big_number='7'}}";
    let long = "\u{1}é\"".repeat(100_000);
    let cases = [
        (json!(["SET", binary, binary]), json!({"status": "OK"})),
        (json!(["MGET", binary, "none"]), json!([binary, null])),
        (json!(["INCRBY", "n", -9_007_199_254_740_991_i64]), json!(-9_007_199_254_740_991_i64)),
        (json!(["DECR", "n"]), json!({"integer": "-9007199254740992"})),
        (json!(["HSET", "h", "a", "", "b", "\r\n"]), json!(2)),
        (json!(["HGETALL", "h"]), json!({"map": [["a", ""], ["b", "\r\n"]]})),
        (json!(["ZINCRBY", "z", "1.5", "m"]), json!({"double": "1.5"})),
        (json!(["SADD", "s", "m"]), json!(1)),
        (json!(["SMEMBERS", "s"]), json!(["m"])),
        (json!(["ECHO", long]), json!(long)),
        (json!(["ACL", "WHOAMI"]), json!("default")),
        (
            json!(["EVAL", nested, 0]),
            json!([true, [], {"map": []}, {"map": [["a", [1, [2]]]]}, {"integer": "7"}]),
        ),
        (json!(["RPUSH", "l", "one"]), json!(1)),
        (json!(["BLPOP", "l", 0]), json!(["l", "one"])),
        (json!(["BLPOP", "l", 0]), json!(null)),
        (json!(["XREAD", "BLOCK", 0, "STREAMS", "x", "$"]), json!(null)),
        (json!(["RPUSH", "l", "two"]), json!(1)),
        (json!(["LLEN", "l"]), json!(1)),
    ];
    let (commands, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(run(addr, commands.into()), json!(expected));
    let found = run(addr, json!([["GET", "h"], ["KV.GET", "n"], ["CLIENT", "INFO"], ["COMMAND"]]));
    assert_eq!(errors(&found), ["WRONGTYPE", "ERR", "", ""]);
    let client = found[2].as_str().unwrap();
    assert!(client.starts_with("id=") && client.contains(&format!(" laddr={addr} ")), "{client}");
    assert_eq!(replies(addr, "", &json!({"db": 1, "commands": [["DBSIZE"]]})), json!([0]));

    // The commands and the replies each exceed the buffer of the node's internal connection.
    let many = run(addr, vec![json!(["INCR", "many"]); 16_384].into());
    assert_eq!(many[16_383], 16_384);
}

#[test]
fn a_request_that_can_not_be_run_runs_none_of_its_commands() {
    let cluster = Cluster::of(1);
    let (addr, set) = (cluster.addr(0), json!(["SET", "k", "v"]));
    let long = vec!["DEL"; 131_072];
    for (command, why) in [
        (json!(["subscribe", "c"]), "SUBSCRIBE requires a persistent connection"),
        (json!(["CLIENT", "reply", "off"]), "CLIENT REPLY"),
        (json!(["HELLO", 2]), "HELLO is not supported"),
        (json!(["WAIT", 9, 0]), "WAIT could wait"),
        (json!(["EXEC"]), "\"transaction\""),
        (json!([]), "must have a name"),
        (json!(["GET", 1.5]), "a string, an integer"),
        (json!(["GET", {"base64": "?"}]), "not valid padded base64"),
        (json!(long), "more than 131072 arguments"),
    ] {
        let answer = post(addr, "", &json!({"commands": [set, command]}));
        let detail = answer.json()["detail"].take();
        assert!(answer.status == 400 && detail.as_str().unwrap().contains(why), "{detail}");
    }
    for body in [
        json!({"commands": [set], "db": 16}),
        json!({"commands": [set], "watch": [{"key": "k"}]}),
        json!({"commands": [set], "watch": [{"key": "k", "revision": "0"}]}),
        json!({"commands": [set], "wach": []}),
        json!({"commands": vec![&set; 16_385]}),
    ] {
        assert_eq!(post(addr, "", &body).status, 400);
    }
    let body = json!({"commands": [set]}).to_string();
    for (header, status) in [(("Idempotency-Key", "a"), 400), (("Origin", "http://a.test"), 403)] {
        let answer = http::request(addr, "POST /v1/commands", &[header], body.as_bytes());
        assert_eq!(answer.unwrap().status, status);
    }
    let aborted = json!({"transaction": true, "commands": [set, ["GET"]]});
    assert_eq!(errors(&replies(addr, "", &aborted)), ["EXECABORT", "ERR"]);
    assert_eq!(run(addr, json!([["DBSIZE"]])), json!([0]));
}

#[test]
fn of_writers_that_watch_one_revision_only_one_succeeds() {
    for engine in ENGINES {
        let cluster = Cluster::with_flags(3, engine);
        let create =
            json!({"watch": [{"key": "h", "revision": null}], "commands": [["HSET", "h", "n", 0]]});
        assert_eq!(replies(cluster.addr(0), "", &create), json!([1]));
        assert_eq!(post(cluster.addr(1), "", &create).status, 412);
        for round in 1..=10 {
            let watch = json!([{"key": "h", "revision": revision(cluster.addr(0), "h")}]);
            let body = json!({"watch": watch, "commands": [["HINCRBY", "h", "n", 1]]});
            let refused = AtomicU64::new(0);
            std::thread::scope(|scope| {
                for addr in cluster.addrs() {
                    let (body, refused) = (&body, &refused);
                    scope.spawn(move || {
                        let answer = post(&addr, "", body);
                        refused.fetch_add(u64::from(answer.status == 412), Ordering::Relaxed);
                    });
                }
            });
            assert_eq!(refused.into_inner(), 2);
            assert_eq!(cluster.ask::<u64>(0, &["HGET", "h", "n"]), round);
        }
    }
}

#[test]
fn commands_over_http_are_checked_against_the_acl_and_audited() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("audit.log");
    let flags = ["--audit-log", file.to_str().unwrap(), "--audit-writes"];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.wait_until_ready();
    let addr = cluster.addr(node);
    let allow = |rule| cluster.tell(node, &["ACL", "SETUSER", "ann", rule]);
    ["on", ">pw", "~a*", "+set", "+acl|whoami"].into_iter().for_each(allow);
    let commands = json!([["ACL", "WHOAMI"], ["SET", "a", 1], ["SET", "b", 1], ["INFO"]]);
    let found = replies(addr, "pw", &json!({"commands": commands}));
    assert_eq!((&found[0], errors(&found)), (&json!("ann"), vec!["", "", "NOPERM", "NOPERM"]));
    until("the audit log has the commands", LONG, || {
        let lines = audit::lines(&file).join("\n");
        let expected = ["write ok http ann set a", "denial failed http ann set b key"];
        if expected.iter().all(|line| lines.contains(line)) { Ok(()) } else { Err(lines) }
    });

    // Ignoring any of these denials would write to the wrong database, or without the requested
    // transaction or condition.
    let (set, watch) = (json!([["SET", "a", 2]]), json!([{"key": "b", "revision": null}]));
    assert_eq!(post(addr, "pw", &json!({"commands": set, "db": 1})).status, 403);
    assert_eq!(post(addr, "pw", &json!({"commands": set, "transaction": true})).status, 403);
    allow("+@transaction");
    assert_eq!(post(addr, "pw", &json!({"commands": set, "watch": watch})).status, 403);
    allow("<pw");
    assert_eq!(post(addr, "pw", &json!({"commands": set})).status, 401);
    assert_eq!(cluster.ask::<u64>(node, &["GET", "a"]), 1);
}

#[test]
fn a_command_without_a_reply_has_an_unknown_outcome_and_info_needs_no_leader() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let addr = cluster.addr(leader).to_owned();
    let kill = json!([["PING"], ["CLIENT", "KILL", "SKIPME", "no", "LADDR", addr], ["PING"]]);
    // After the connection is killed, the commands that it has not yet read get no reply.
    let mut commands = kill.as_array().unwrap().clone();
    commands.extend(vec![json!(["ECHO", "x".repeat(1000)]); 3000]);
    let found = run(&addr, commands.into());
    assert_eq!((errors(&found).len(), errors(&found)[3002]), (3003, "UNKNOWN"));

    cluster.kill(&followers);
    let found = run(&addr, json!([["INFO", "raft"], ["SET", "k", "v"]]));
    assert!(found[0].as_str().unwrap().contains("raft_role:"), "{found}");
    assert!(["UNKNOWN", "CLUSTERDOWN", "TRYAGAIN"].contains(&errors(&found)[1]), "{found}");
}

#[test]
fn the_endpoint_requires_the_password_and_info_does_not_count_as_a_read() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("password");
    std::fs::write(&file, "pw").unwrap();
    let node =
        cluster.add_with_flags(JoinMode::Bootstrap, &["--password-file", file.to_str().unwrap()]);
    let addr = cluster.addr(node);
    let set = json!({"commands": [["SET", "k", "v"]]});
    until("the node takes a write", LONG, || {
        let body = set.to_string();
        let login = [("Authorization", "Bearer pw")];
        let answer = http::request(addr, "POST /v1/commands", &login, body.as_bytes());
        let text = answer.map_err(|why| why.to_string())?.text();
        if text.contains("OK") { Ok(()) } else { Err(text) }
    });
    assert_eq!(post(addr, "", &set).status, 401);
    let reads = || {
        let info = replies(addr, "pw", &json!({"commands": [["INFO", "raft"]]}));
        let line = info[0].as_str().unwrap().lines().find(|line| line.starts_with("reads:"));
        line.unwrap().to_owned()
    };
    assert_eq!(reads(), reads());
}
