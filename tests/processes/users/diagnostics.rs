//! Tests that diagnostic commands do not reveal information that a user's permissions hide in other
//! commands.

use redis::{Connection, Value};

use super::{log_in, refusal, say};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::http;
use crate::patience::{LONG, until};

/// Pairs of permissions and the secret text that those permissions reveal.
const SECRETS: [(&str, &str); 8] = [
    ("%R~*", "hidden-key"),
    ("%R~*", "hidden-argument"),
    ("%R~* +vkv.range", "hidden-versioned"),
    ("%R~* &*", "hidden-channel"),
    ("+acl|users", "hidden-user"),
    ("+client|list", "hidden-client"),
    ("%R~* +config|get", "hidden-setting"),
    ("%R~* +function|list", "hidden-library"),
];
const DIAGNOSTICS: [&str; 8] = [
    "SLOWLOG GET -1",
    "HOTKEYS TOP -1",
    "ACL LOG 100",
    "CLIENT LIST",
    "FUNCTION STATS",
    "INFO everything metrics load",
    "MEMORY DOCTOR",
    "LATENCY DOCTOR",
];
const ROUTES: [&str; 6] =
    ["/metrics", "/v1/node", "/v1/cluster", "/v1/history", "/v1/doctor", "/v1/log"];
const WATCHER: &str = "ACL SETUSER watcher reset on >p +slowlog +hotkeys +acl|log +function|stats \
                       +info +memory +latency +monitor";
/// The credentials `watcher:p`.
const BASIC: &str = "Basic d2F0Y2hlcjpw";

/// Runs commands that contain all the secrets. Returns a connection that is left running an endless
/// function.
fn work(cluster: &Cluster) -> Connection {
    let mut user = log_in(cluster, 0, "hidden-user", "p");
    for line in [
        "CLIENT SETNAME hidden-client",
        "SET hidden-key v",
        "VKV.PUT hidden-versioned v",
        "VKV.RANGE hidden-versioned",
        "PUBLISH hidden-channel m",
        "MULTI",
        "SPUBLISH hidden-channel m",
        "EXEC",
        "ACL GETUSER hidden-user",
        "CONFIG GET hidden-setting",
        "FUNCTION LIST LIBRARYNAME hidden-library",
    ] {
        say(&mut user, line).unwrap();
    }
    for line in
        ["GET no-hidden-key", "VKV.RANGE no-hidden-versioned", "PUBLISH no-hidden-channel m"]
    {
        assert!(refusal(&mut user, line).starts_with("NOPERM"), "{line}");
    }
    let call = command(&["FCALL_RO", "spin", "0", "hidden-argument"]);
    user.send_packed_command(&call.get_packed_command()).unwrap();
    until("the function runs", LONG, || {
        let stats = format!("{:?}", cluster.ask::<Value>(0, &["FUNCTION", "STATS"]));
        if stats.contains("hidden-argument") { Ok(()) } else { Err(stats) }
    });
    user
}

#[test]
fn diagnostics_reveal_other_clients_activity_only_to_users_with_permission() {
    let cluster = Cluster::of(1);
    let mut admin = connect(cluster.addr(0)).unwrap();
    let library = "#!lua name=l\nredis.register_function{function_name='spin',flags={'no-writes'},\
                   callback=function() while true do end end}";
    cluster.tell(0, &["FUNCTION", "LOAD", library]);
    say(&mut admin, "ACL SETUSER hidden-user on >p +@all +@versioned ~hidden* &hidden*").unwrap();
    say(&mut admin, "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 10000").unwrap();
    for rights in
        ["~other"].into_iter().chain(SECRETS.map(|(rights, _)| rights).into_iter().skip(1))
    {
        say(&mut admin, &format!("{WATCHER} {rights}")).unwrap();
        let mut monitor = log_in(&cluster, 0, "watcher", "p");
        let is_monitoring = say(&mut monitor, "MONITOR").is_ok();
        let mut user = work(&cluster);
        let mut watcher = log_in(&cluster, 0, "watcher", "p");
        let mut seen = DIAGNOSTICS.map(|line| format!("{:?}", say(&mut watcher, line))).concat();
        for path in ROUTES {
            let headers = [("Authorization", BASIC)];
            let answer = http::request(cluster.addr(0), &format!("GET {path}"), &headers, b"");
            seen += &answer.unwrap().text();
        }
        while is_monitoring && !seen.contains("\\\"FCALL_RO\\\"") {
            seen += &format!("{:?}", monitor.recv_response().unwrap());
        }
        cluster.tell(0, &["FUNCTION", "KILL"]);
        drop(user.recv_response());
        for (needed, secret) in SECRETS {
            let may_see = needed.split(' ').all(|rule| rights.contains(rule));
            assert_eq!(seen.contains(secret), may_see, "{secret} with {rights}: {seen}");
        }
        assert_eq!(seen.contains("?:0"), rights != "+client|list", "addresses with {rights}");
    }
}

#[test]
fn pipelined_acl_users_and_acl_list_return_many_users_sorted_by_name() {
    let cluster = Cluster::of(1);
    let (mut connection, mut pipeline) = (connect(cluster.addr(0)).unwrap(), redis::pipe());
    let mut names = Vec::from_iter((10..60).flat_map(|n| [format!("a{n}"), format!("z{n}")]));
    for name in &names {
        pipeline.add_command(command(&["ACL", "SETUSER", name])).ignore();
    }
    for line in [&["ACL", "USERS"][..], &["ACL", "LIST"], &["PING"]] {
        pipeline.add_command(command(line));
    }
    let (users, lines, _): (Vec<String>, Vec<String>, String) =
        pipeline.query(&mut connection).unwrap();
    names.push("default".to_owned());
    names.sort();
    assert_eq!(users, names);
    assert!(lines.iter().map(|line| line.split(' ').nth(1).unwrap()).eq(&names));
}
