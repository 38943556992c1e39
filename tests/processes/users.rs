//! Tests that ACL users and their permissions apply consistently on all nodes.

mod diagnostics;
mod key_names;
mod load;
mod logins;
pub(crate) mod nodes;

use std::sync::atomic::{AtomicBool, Ordering};

use redis::{Connection, ConnectionLike as _, RedisResult, Value};
use serde_json::json;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http_commands::post;
use crate::patience::{LONG, until};
use crate::quorate::binary;
use crate::tool;

fn say(connection: &mut Connection, line: &str) -> RedisResult<Value> {
    command(&line.split(' ').collect::<Vec<_>>()).query(connection)
}

/// Sends a command that must fail, and returns the server's error.
fn refusal(connection: &mut Connection, line: &str) -> String {
    let error = say(connection, line).expect_err(line);
    format!("{} {}", error.code().unwrap_or_default(), error.detail().unwrap_or_default())
}

fn log_in(cluster: &Cluster, node: usize, user: &str, password: &str) -> Connection {
    let mut connection = connect(cluster.addr(node)).unwrap();
    say(&mut connection, &format!("AUTH {user} {password}")).unwrap();
    connection
}

fn rights_of_users(engine: &[&str]) {
    let mut cluster = Cluster::with_flags(3, engine);
    cluster.tell(0, &["SET", "app:1", "one"]);
    cluster.tell(0, &["ACL", "SETUSER", "reader", "on", ">secret", "+@read", "+ping", "~app:*"]);
    // The user exists with the same permissions on every node as soon as the change is
    // acknowledged.
    let mut readers: Vec<_> =
        (0..3).map(|node| log_in(&cluster, node, "reader", "secret")).collect();
    for reader in &mut readers {
        assert_eq!(say(reader, "GET app:1").unwrap(), Value::BulkString(b"one".to_vec()));
        let denied = "NOPERM User reader has no permissions to run the 'set' command";
        assert_eq!(refusal(reader, "SET app:1 two"), denied);
        assert_eq!(refusal(reader, "GET other"), "NOPERM No permissions to access a key");
    }
    // Adding permissions does not disturb connections, and revoking them takes effect immediately.
    cluster.tell(1, &["ACL", "SETUSER", "reader", "+set", "+eval"]);
    for reader in &mut readers {
        say(reader, "SET app:1 two").unwrap();
        // A script has its caller's permissions.
        let denied = refusal(reader, "EVAL return(redis.call('DEL','app:1')) 0");
        assert!(denied.contains("User reader has no permissions to run the 'del' command"));
        let is_allowed = |reader: &mut _, name: &str| {
            say(reader, &format!("EVAL return(redis.acl_check_cmd('{name}','app:1')) 0")).unwrap()
        };
        assert_eq!(is_allowed(reader, "GET"), Value::Int(1));
        assert_eq!(is_allowed(reader, "DEL"), Value::Nil);
    }
    cluster.tell(2, &["ACL", "SETUSER", "reader", "-get"]);
    for reader in &mut readers {
        assert!(refusal(reader, "GET app:1").starts_with("NOPERM User reader"));
    }
    // Users survive FLUSHALL, a leader failure and a restart of all nodes.
    cluster.tell(0, &["FLUSHALL"]);
    let leader = cluster.leader();
    cluster.restart_after_kill(leader);
    cluster.wait_until_ready();
    drop(log_in(&cluster, leader, "reader", "secret"));
    let users: Vec<String> = cluster.ask(leader, &["ACL", "USERS"]);
    assert_eq!(users, ["default", "reader"]);
    cluster.wait_until_equal();
}

#[test]
fn users_have_the_same_permissions_on_every_node_across_changes_and_restarts() {
    ENGINES.iter().for_each(|engine| rights_of_users(engine));
}

#[test]
fn no_command_of_a_deleted_user_takes_effect() {
    let cluster = Cluster::of(3);
    cluster.tell(0, &["SET", "count", "0"]);
    let (is_over, nodes, mut last) = (AtomicBool::new(false), 0..3, 0);
    for round in 0..10 {
        let name = format!("u{round}");
        cluster.tell(0, &["ACL", "SETUSER", &name, "on", ">pw", "+incr", "~*"]);
        is_over.store(false, Ordering::Relaxed);
        let before = std::thread::scope(|scope| {
            for node in nodes.clone() {
                let (mut writer, is_over) = (log_in(&cluster, node, &name, "pw"), &is_over);
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) && writer.is_open() {
                        drop(say(&mut writer, "INCR count"));
                    }
                });
            }
            until("they write", LONG, || {
                let count: u64 = cluster.ask(0, &["GET", "count"]);
                if count > last + 20 { Ok(()) } else { Err(count.to_string()) }
            });
            let deleted: u64 = cluster.ask(1, &["ACL", "DELUSER", &name]);
            assert_eq!(deleted, 1);
            let count: u64 = cluster.ask(2, &["GET", "count"]);
            is_over.store(true, Ordering::Relaxed);
            count
        });
        let after: u64 = cluster.ask(0, &["GET", "count"]);
        assert_eq!(after, before, "round {round}");
        last = after;
    }
}

#[test]
fn a_locked_out_operator_can_log_in_with_the_password_file() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("password");
    std::fs::write(&file, "in-the-file").unwrap();
    let flags = ["--password-file", &file.display().to_string()];
    let node = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    // Retry, because a starting node does not accept connections immediately.
    let enter = |cluster: &Cluster, password: &str| {
        until("it lets default in", LONG, || {
            let mut connection = connect(cluster.addr(node)).map_err(|why| why.to_string())?;
            say(&mut connection, &format!("AUTH {password}")).map_err(|why| why.to_string())?;
            say(&mut connection, "GET k").map_err(|why| why.to_string())?;
            Ok(connection)
        })
    };
    let mut connection = enter(&cluster, "in-the-file");
    say(&mut connection, "ACL SETUSER default resetpass >new -@all +get").unwrap();
    assert!(refusal(&mut connection, "ACL LIST").starts_with("NOPERM"));
    drop(enter(&cluster, "new"));
    let mut stranger = connect(cluster.addr(node)).unwrap();
    assert!(refusal(&mut stranger, "AUTH in-the-file").starts_with("WRONGPASS"));
    cluster.terminate(node);
    cluster.recipe_mut(node).flags.push("--unlock".to_owned());
    cluster.restart(node);
    let mut connection = enter(&cluster, "in-the-file");
    say(&mut connection, "ACL SETUSER default +@all").unwrap();
    say(&mut enter(&cluster, "new"), "SET k v").unwrap();
}

#[test]
fn a_removed_password_on_a_lagging_node_allows_no_request_that_needs_the_leader() {
    let mut cluster = Cluster::of(3);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">old", ">new", "+@all", "~*", "&*"]);
    // The next entry makes node 2 persist that the previous entry is committed.
    cluster.tell(2, &["SET", "k", "before"]);
    let mut early = log_in(&cluster, 0, "ann", "old");
    say(&mut early, "GET k").unwrap();
    cluster.terminate(2);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "<old"]);
    cluster.pause(0);
    cluster.pause(1);
    cluster.restart(2);
    // Without a leader, both passwords log in and may run commands that the node answers locally.
    let [mut thief, mut owner] = ["old", "new"].map(|password| {
        until("the node knows the user", LONG, || {
            let mut connection = connect(cluster.addr(2)).map_err(|why| why.to_string())?;
            for line in [&format!("AUTH ann {password}"), "INFO", "READONLY", "GET k", "READWRITE"]
            {
                say(&mut connection, line).map_err(|why| why.to_string())?;
            }
            Ok(connection)
        })
    });
    thief.send_packed_command(&command(&["SET", "k", "stolen"]).get_packed_command()).unwrap();
    let over_http = |command: &[&str]| {
        let answer = post(cluster.addr(2), "old", &json!({ "commands": [command] }));
        answer.json()["replies"][0].take()
    };
    assert_eq!(over_http(&["ECHO", "alone"]), "alone");
    let (addr, set) = (cluster.addr(2).to_owned(), json!({"commands": [["SET", "k", "stolen"]]}));
    let posting = std::thread::spawn(move || post(&addr, "old", &set).text());
    until("the request waits for the cluster", LONG, || {
        let clients = over_http(&["CLIENT", "LIST"]).to_string();
        if clients.contains("cmd=set user=ann redir=-1 resp=3") { Ok(()) } else { Err(clients) }
    });
    cluster.resume(0);
    cluster.resume(1);
    assert!(posting.join().unwrap().contains(r#"[{"error":"#));
    assert_ne!(thief.recv_response().ok(), Some(Value::Okay));
    // As in Redis, a connection that logged in before the change stays open.
    for connection in [&mut owner, &mut early] {
        let value =
            until("it reads", LONG, || say(connection, "GET k").map_err(|why| why.to_string()));
        assert_eq!(value, Value::BulkString(b"before".to_vec()));
    }
    assert!(say(&mut thief, "PING").is_err());
}

#[test]
fn the_cli_logs_in_as_the_acl_user_named_by_the_user_flag() {
    let cluster = Cluster::of(1);
    let [file, backup] =
        ["password", "backup"].map(|name| cluster.dir().join(name).display().to_string());
    std::fs::write(&file, "of-the-operator").unwrap();
    cluster.tell(0, &["ACL", "SETUSER", "operator", "on", ">of-the-operator", "~*", "&*", "+@all"]);
    cluster.tell(0, &["ACL", "SETUSER", "default", "off"]);
    for words in [&["status"][..], &["member", "list"], &["backup", "create", &backup]] {
        for user in ["default", "operator"] {
            let flags = ["--addr", cluster.addr(0), "--user", user, "--password-file", &file];
            let said = tool::run(&[&[binary()], words, &flags].concat(), "", LONG);
            assert_eq!(said.success, user == "operator", "{words:?}: {}", said.text);
        }
    }
}
