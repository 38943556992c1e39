//! Tests that every route enforces the permissions of restricted users.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::acl::{AclVersion, StoredUser, User, Users, merge};
use serde_json::Value;
use tokio::sync::watch;

use super::node::FakeNode;
use super::world::Fixture;
use crate::Options;

/// Returns a node with the user `ann`, whose password is `pw`. Anonymous requests are rejected.
fn world(rules: &str) -> Fixture {
    world_of(&[("ann", &format!("on >pw {rules}")), ("default", "off")])
}

pub(super) fn users(rules: &[(&'static str, &str)]) -> Arc<Users> {
    let mut users = Users::default();
    for (name, rules) in rules.iter().copied() {
        let mut user = User::default();
        for rule in merge(rules.split(' ').map(str::as_bytes)).unwrap() {
            user.set(&rule).unwrap();
        }
        let acl_version = 100 + u64::from(name == "ann");
        let name = Bytes::from_static(name.as_bytes());
        users.put(StoredUser {
            name,
            user,
            born: acl_version,
            acl_version: AclVersion(acl_version),
            changed: acl_version,
        });
    }
    Arc::new(users)
}

/// Returns a node with these users, whose configured password is `file`.
fn world_of(rules: &[(&'static str, &str)]) -> Fixture {
    world_with(watch::channel(users(rules)).1)
}

fn world_with(users: watch::Receiver<Arc<Users>>) -> Fixture {
    let users = Some(users);
    let password = Some("file".to_owned());
    let options = Options { password, users, ..Options::new("1.2.3") };
    Fixture::with(FakeNode::new().with(b"app:1", b"v"), options)
}

/// ann:pw
const ANN: &str = "Authorization: Basic YW5uOnB3";

/// The paths that every authenticated user may access.
const FREE: [&str; 5] = ["/", "/openapi.json", "/docs/HTTP.md", "/livez", "/readyz"];

/// Returns a body that is valid enough for the request to reach its permission check.
pub(super) fn body(path: &str, method: &str) -> &'static str {
    match path {
        "/v1/cluster/policy" if method == "put" => r#"{"voters":3}"#,
        _ if method != "post" => "",
        "/v1/cluster/members" | "/v1/cluster/members/{member}/replace" => r#"{"addr":"a:1"}"#,
        "/v1/cluster/transfer" => r#"{"to":"n1"}"#,
        "/v1/cluster/shards/grow" => r#"{"shards":2}"#,
        "/v1/cluster/shards/split" => r#"{"slots":"1"}"#,
        "/v1/cluster/quotas/set" => r#"{"prefixes":[{"prefix":"a"}],"quota_bytes":2147483648}"#,
        "/v1/cluster/quotas/remove" => r#"{"prefixes":[{"prefix":"a"}]}"#,
        // The Redis connection checks each command's permissions; see the process tests.
        "/v1/commands" => r#"{"commands":[],"transaction":true}"#,
        "/v1/versioned/txn" => r#"{"then":[{"put":{"key":"a","value":"b"}}]}"#,
        "/v1/versioned/compact" => r#"{"revision":1}"#,
        "/v1/versioned/leases" => r#"{"ttl":10}"#,
        "/key" => r#"{"a":"b"}"#,
        "/join" => r#"{"addr":"a:1","id":"n2"}"#,
        "/leave" => r#"{"addr":"a:1"}"#,
        "/{name}/key" => r#"{"key":"a","val":"b"}"#,
        "/{name}/join" => r#"{"addr":"a:1"}"#,
        "/keys/{key}/" => r#"{"value":"b"}"#,
        "/cluster/join/" => r#"{"address":"a:1"}"#,
        _ => "",
    }
}

#[test]
fn a_user_without_permissions_is_denied_every_route_and_changes_nothing() {
    let document: Value = serde_json::from_str(include_str!("../openapi.json")).unwrap();
    let mut seen = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in ["get", "put", "post", "delete"] {
            if methods.get(method).is_none() || FREE.contains(&path.as_str()) || path == "/session"
            {
                continue;
            }
            let real =
                path.replace("{index}", "1").replace("{id}", "1").replace("{", "").replace("}", "");
            let real = if real == "/v1/key" { real + "?key=a" } else { real };
            let is_claim = path.contains("/locks/") && method != "get";
            let real = if is_claim { real + "?lease=1" } else { real };
            let line = format!("{} {real}", method.to_uppercase());
            let mut world = world("");
            let answer = world.send(&line, &[ANN], body(path, method).as_bytes());
            assert_eq!(answer.status, 403, "{line}: {}", answer.text());
            answer.problem(403, "forbidden");
            assert!(world.node.calls.is_empty() && world.node.administered.is_empty(), "{line}");
            seen += 1;
        }
    }
    assert!(seen > 20, "{seen}");
}

#[test]
fn documentation_needs_only_a_login_and_health_checks_need_none() {
    for path in FREE {
        let mut world = world("");
        assert_eq!(world.send(&format!("GET {path}"), &[ANN], b"").status, 200, "{path}");
        let stranger = if ["/livez", "/readyz"].contains(&path) { 200 } else { 401 };
        assert_eq!(world.get(&format!("GET {path}")).status, stranger, "{path}");
    }
}

#[test]
fn a_user_may_do_over_http_what_it_may_do_as_a_redis_client() {
    let mut world = world("+get +info %R~app:*");
    assert_eq!(world.send("GET /v1/kv/app:1", &[ANN], b"").status, 200);
    assert_eq!(world.send("GET /key/app:1", &[ANN], b"").status, 200);
    assert_eq!(world.send("GET /metrics", &[ANN], b"").status, 200);
    for line in ["GET /v1/kv/other", "PUT /v1/kv/app:1", "DELETE /v1/kv/app:1", "GET /v1/backup"] {
        world.send(line, &[ANN], b"").problem(403, "forbidden");
    }
    let problem = world.send("PUT /v1/kv/app:1", &[ANN], b"v").problem(403, "forbidden");
    let why = "Nothing was changed: User ann has no permissions to run the 'set' command.";
    assert_eq!(problem["detail"], why);
}

#[test]
fn a_password_alone_identifies_its_user_and_a_wrong_one_is_rejected() {
    let mut world = world("+get ~*");
    assert_eq!(world.send("GET /v1/kv/app:1", &["Authorization: Bearer pw"], b"").status, 200);
    // ann:px, default:pw, nobody:pw
    for wrong in ["Bearer px", "Basic YW5uOnB4", "Basic ZGVmYXVsdDpwdw==", "Basic bm9ib2R5OnB3"] {
        let header = format!("Authorization: {wrong}");
        world.send("GET /v1/kv/app:1", &[&header], b"").problem(401, "unauthorized");
    }
}

#[test]
fn an_unknown_user_name_logs_in_as_default() {
    // monitoring:file, monitoring:new, monitoring:pw
    let [file, new, pw] = ["bW9uaXRvcmluZzpmaWxl", "bW9uaXRvcmluZzpuZXc=", "bW9uaXRvcmluZzpwdw=="]
        .map(|credentials| format!("Authorization: Basic {credentials}"));
    let ann = ("ann", "on >pw +get ~*");
    let changed = ("default", "on >new +@all ~* &*");
    for (users, right, wrong) in
        [(&[ann][..], &file, [&new, &pw]), (&[ann, changed][..], &new, [&file, &pw])]
    {
        let mut world = world_of(users);
        assert_eq!(world.send("GET /metrics", &[right], b"").status, 200);
        for header in wrong {
            world.send("GET /metrics", &[header], b"").problem(401, "unauthorized");
        }
    }
}

#[test]
fn with_authentication_on_only_authenticated_requests_keep_the_connection_alive() {
    let mut world = world("");
    for line in ["GET /livez", "GET /readyz", "GET /metrics"] {
        assert_eq!(world.get(line).header("connection"), Some("close"), "{line}");
    }
    assert_eq!(world.send("GET /metrics", &[ANN], b"").header("connection"), None);
    assert_eq!(Fixture::new().get("GET /livez").header("connection"), None);
}

#[test]
fn a_lagging_node_rejects_cluster_requests_with_a_removed_password() {
    for line in ["GET /v1/kv/a", "PUT /v1/kv/a", "GET /v1/backup", "DELETE /v1/cluster/members/n2"]
    {
        let (change, known) = watch::channel(users(&[("ann", "on >pw ~* &* +@all")]));
        let mut world = world_with(known);
        world.node.catch_up =
            Box::new(move || change.send(users(&[("ann", "on >new ~* &* +@all")])).unwrap());
        world.send(line, &[ANN], b"").problem(401, "unauthorized");
        assert!(
            world.node.consistencies.is_empty() && world.node.administered.is_empty(),
            "{line}"
        );
    }
}

#[test]
fn a_node_that_is_behind_catches_up_before_it_rejects_a_password() {
    for (login, status) in
        [(ANN, 200), ("Authorization: Bearer pw", 200), ("Authorization: Bearer wrong", 401)]
    {
        let (change, known) = watch::channel(users(&[]));
        let mut world = world_with(known);
        world.node.catch_up =
            Box::new(move || change.send(users(&[("ann", "on >pw +info")])).unwrap());
        assert_eq!(world.send("GET /v1/node", &[login], b"").status, status, "{login}");
    }
}

#[test]
fn probes_for_etcd_need_no_login_and_only_readiness_needs_a_leader() {
    let mut world = world("");
    let probes = ["GET /livez/serializable_read", "GET /readyz/linearizable_read"];
    assert_eq!(probes.map(|line| world.get(line).status), [200, 200]);
    world.node.failure = Some(Error::not_applied("no leader is known"));
    assert_eq!(probes.map(|line| world.get(line).status), [200, 503]);
}

#[test]
fn metrics_and_node_status_requests_authenticate_without_a_leader() {
    let mut world = world("+info");
    world.node.failure = Some(Error::not_applied("no leader is known"));
    for line in ["GET /metrics", "GET /v1/node"] {
        assert_eq!(world.send(line, &[ANN], b"").status, 200, "{line}");
    }
}

#[test]
fn each_user_has_idempotency_keys_of_its_own() {
    let mut world = world_of(&[("ann", "on >a +set ~*"), ("bob", "on >b +set ~*")]);
    for password in ["a", "a", "b", "file"] {
        let login = format!("Authorization: Bearer {password}");
        world.send("PUT /v1/kv/k", &[&login, "Idempotency-Key: 7"], b"v");
    }
    let keys: Vec<_> = world.node.idempotencies.iter().flatten().map(|key| &key.client).collect();
    assert!(keys[0] == keys[1] && keys[1] != keys[2] && keys[3] == "7", "{keys:?}");
}

#[test]
fn resuming_an_event_stream_also_requires_permission() {
    world("").send("GET /v1/events", &[ANN, "Last-Event-ID: 1-1"], b"").problem(403, "forbidden");
}

#[test]
fn an_event_stream_sends_nothing_after_its_user_has_lost_the_permission() {
    let (change, known) = watch::channel(users(&[("ann", "on >pw +info")]));
    let mut world = world_with(known);
    world.node.catch_up = Box::new(move || change.send(users(&[])).unwrap());
    let (kind, member, text) = (quorate_api::EventKind::MemberAdded, "n4".into(), "added".into());
    let event =
        quorate_api::Event { number: 2, wall_ms: 5, index: 7, kind, member, text, shards: vec![] };
    world.node.events = vec![event];
    let answer = world.send("GET /v1/events?after=ab-1", &[ANN], b"");
    assert_eq!(answer.text(), "retry: 1000\n\n");
}

#[test]
fn backups_and_event_streams_need_only_their_own_permissions() {
    let status = |rules, line| world(rules).send(line, &[ANN], b"").status;
    assert_eq!(status("+sync %R~*", "HEAD /v1/backup"), 200);
    for line in ["GET /v1/kv/app:1", "GET /xdr/log/1", "GET /metrics"] {
        assert_eq!(status("+sync %R~*", line), 403, "{line}");
    }
    for rules in ["+info", "+config|set"] {
        let answer = world(rules).send("HEAD /v1/events", &[ANN, "Last-Event-ID: 1-1"], b"");
        assert_eq!(answer.status, 200, "{rules}");
    }
    assert_eq!(status("+info", "DELETE /v1/cluster/members/n2"), 403);
}

#[test]
fn a_probe_without_a_password_learns_whether_the_node_is_ready_and_no_more() {
    let mut world = world("");
    assert_eq!(world.get("GET /readyz?verbose").text(), "ok\n");
    assert!(world.send("GET /readyz?verbose", &[ANN], b"").text().contains("[+] leader"));
    world.send("GET /readyz", &["Authorization: Bearer wrong"], b"").problem(401, "unauthorized");
    world.node.failure = Some(Error::not_applied("n2 is gone"));
    assert!(world.send("GET /readyz", &[ANN], b"").text().contains("n2 is gone"));
    let answer = world.get("GET /readyz?verbose");
    assert!(answer.problem(503, "not-ready").get("checks").is_none());
    assert!(!answer.text().contains("n2"), "{}", answer.text());
}
