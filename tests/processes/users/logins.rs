//! Tests that the Redis, HTTP and etcd protocols accept and reject the same credentials.

use serde_json::json;

use super::say;
use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::http::request;
use crate::patience::{LONG, until};

/// A name and a password, and the user that they log in as.
type LoginCase = (&'static str, &'static str, Option<&'static str>);

fn base64(text: &str) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = text.as_bytes().chunks(3).flat_map(|three| {
        let bits =
            three.iter().zip([16, 8, 0]).map(|(byte, at)| usize::from(*byte) << at).sum::<usize>();
        [18, 12, 6, 0]
            .map(|at| char::from(DIGITS[bits >> at & 63]))
            .into_iter()
            .take(three.len() + 1)
    });
    digits.collect()
}

fn over_resp(addr: &str, name: &str, password: &str) -> Option<String> {
    let mut connection = connect(addr).unwrap();
    command(&["AUTH", name, password]).query::<()>(&mut connection).ok()?;
    Some(command(&["ACL", "WHOAMI"]).query(&mut connection).unwrap())
}

fn over_http(addr: &str, authorization: &str) -> Option<String> {
    let body = json!({ "commands": [["ACL", "WHOAMI"]] }).to_string();
    let headers = [("Authorization", authorization), ("Content-Type", "application/json")];
    let answer = request(addr, "POST /v1/commands", &headers, body.as_bytes()).unwrap();
    assert!([200, 401].contains(&answer.status), "{}", answer.text());
    answer.json()["replies"][0].as_str().map(str::to_owned)
}

/// etcd's API has no call that names the user. Each user may write only the key with its own name,
/// except for `default`, which is tried first.
fn over_etcd(addr: &str, name: &str, password: &str) -> Option<String> {
    let body = json!({ "name": name, "password": password }).to_string();
    let answer = request(addr, "POST /v3/auth/authenticate", &[], body.as_bytes()).unwrap().json();
    let token = answer["token"].as_str()?;
    let may_write = |user: &&str| {
        let body = json!({ "key": base64(user) }).to_string();
        let headers = [("Authorization", token)];
        request(addr, "POST /v3/kv/put", &headers, body.as_bytes()).unwrap().status == 200
    };
    let user = ["default", "ann", "open"].into_iter().find(may_write);
    Some(user.expect("the token is valid").to_owned())
}

fn assert_logins(addr: &str, logins: &[LoginCase]) {
    for (name, password, expected) in logins {
        let basic = format!("Basic {}", base64(&format!("{name}:{password}")));
        let found = [
            over_resp(addr, name, password),
            over_http(addr, &basic),
            over_etcd(addr, name, password),
        ];
        assert_eq!(found.each_ref().map(Option::as_deref), [*expected; 3], "{name}, {password}");
    }
}

fn assert_bearers(addr: &str, bearers: &[(&str, Option<&str>)]) {
    for (password, expected) in bearers {
        assert_eq!(
            over_http(addr, &format!("Bearer {password}")).as_deref(),
            *expected,
            "{password}"
        );
    }
}

#[test]
fn all_three_protocols_let_the_same_users_in() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("password");
    std::fs::write(&file, "file").unwrap();
    let node =
        cluster.add_with_flags(JoinMode::Bootstrap, &["--password-file", file.to_str().unwrap()]);
    let addr = cluster.addr(node).to_owned();
    let enter = || {
        until("it lets default in", LONG, || {
            let mut connection = connect(&addr).map_err(|why| why.to_string())?;
            for line in ["AUTH file", "SET k v"] {
                say(&mut connection, line).map_err(|why| why.to_string())?;
            }
            Ok(connection)
        })
    };
    let mut admin = enter();
    assert_logins(&addr, &[("default", "file", Some("default")), ("default", "wrong", None)]);
    for user in ["ann on >a ~ann", "open on nopass ~open", "gone off >g ~gone"] {
        say(&mut admin, &format!("ACL SETUSER {user} +@all +@versioned")).unwrap();
    }
    let users = [
        ("ann", "a", Some("ann")),
        ("ann", "file", None),
        ("open", "anything", Some("open")),
        ("gone", "g", None),
        ("nobody", "a", None),
    ];
    assert_logins(&addr, &users);
    assert_bearers(&addr, &[("file", Some("default")), ("a", Some("ann")), ("g", None)]);

    // The only difference is that HTTP and etcd treat an unknown user name as `default`.
    assert_eq!(over_resp(&addr, "root", "file"), None);
    assert_eq!(over_http(&addr, &format!("Basic {}", base64("root:file"))).unwrap(), "default");
    assert_eq!(over_etcd(&addr, "root", "file").unwrap(), "default");

    say(&mut admin, "ACL SETUSER default resetpass >new").unwrap();
    assert_logins(&addr, &[("default", "file", None), ("default", "new", Some("default"))]);
    assert_bearers(&addr, &[("file", None), ("new", Some("default"))]);

    say(&mut admin, "ACL SETUSER default off").unwrap();
    cluster.terminate(node);
    cluster.recipe_mut(node).flags.push("--unlock".to_owned());
    cluster.restart(node);
    drop(enter());
    assert_logins(&addr, &[("default", "file", Some("default")), ("default", "new", None)]);
    assert_logins(&addr, &users);
    assert_bearers(&addr, &[("file", Some("default")), ("new", None)]);
}
