//! Tests the `/v1/cluster` and `/v1/node` endpoints.

use quorate_api::status::Wish;
use quorate_api::{AdminRequest, Error, Event, EventKind, EventPlace, Place, QuorumCheck};

use super::world::Fixture;

#[test]
fn the_cluster_is_shown_as_the_leader_sees_it() {
    let mut world = Fixture::new();
    let view = world.get("GET /v1/cluster").json();
    assert_eq!(view["leader"]["id"], "node1");
    assert_eq!(view["members"][2]["voter"], false);
    // Fields that only the leader knows are omitted, because zeros would be wrong.
    for own in ["digest", "engine", "databases", "counters", "snapshot", "uptime_ms"] {
        assert!(view.get(own).is_none(), "{own}: {view}");
    }
    assert_eq!(world.node.administered, [AdminRequest::ClusterStatus]);
}

#[test]
fn fields_that_the_leader_did_not_send_are_null() {
    let mut world = Fixture::new();
    // A follower's status has the leader's view of the cluster, but not the leader's own
    // statistics.
    let status = &mut world.node.status;
    (status.format_highest, status.digest, status.uptime_ms) = (0, 0, 0);
    let view = world.get("GET /v1/cluster").json();
    for field in ["format_highest", "digest", "uptime_ms"] {
        assert_eq!(view[field], serde_json::Value::Null, "{field}");
    }
    assert_eq!(view["leader"]["id"], "node1");
}

#[test]
fn a_member_change_that_was_not_applied_has_retry_after() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("no leader is known"));
    let answer = world.post("POST /v1/cluster/members", r#"{"addr":"10.0.0.4:7000"}"#);
    answer.problem(503, "not-applied");
    assert_eq!(answer.header("retry-after"), Some("1"));
}

#[test]
fn the_node_status_endpoint_works_without_a_quorum() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("no leader is known"));
    world.node.status.leader = 0;
    world.get("GET /v1/cluster").problem(503, "not-applied");
    let view = world.get("GET /v1/node").json();
    assert_eq!((&view["id"], &view["leader"]), (&"node1".into(), &serde_json::Value::Null));
    assert_eq!(view["digest"], "ffffffffffffffff");
    assert_eq!(view["engine"]["kind"], "memory");
    assert_eq!(view["databases"][0]["keys"], 7);
    assert_eq!(view["stopped"], serde_json::Value::Null);
}

#[test]
fn join_leave_and_transfer_requests_reach_the_node() {
    let mut world = Fixture::new();
    let body = r#"{"addr":"10.0.0.4:7000","id":"node4"}"#;
    assert_eq!(world.post("POST /v1/cluster/members", body).exact(), (204, ""));
    assert_eq!(world.get("DELETE /v1/cluster/members/node%204").exact(), (204, ""));
    assert_eq!(world.post("POST /v1/cluster/transfer", r#"{"to":"node2"}"#).exact(), (204, ""));
    assert_eq!(world.post("POST /v1/cluster/transfer", "{}").exact(), (204, ""));
    assert_eq!(world.get("POST /v1/cluster/transfer").exact(), (204, ""));
    let expected = [
        AdminRequest::Join {
            id: Some("node4".to_owned()),
            addr: "10.0.0.4:7000".to_owned(),
            place: Place::AsItWishes,
        },
        AdminRequest::Leave {
            member: "node 4".to_owned(),
            quorum_check: QuorumCheck::KeepMajority,
        },
        AdminRequest::Transfer { to: Some("node2".to_owned()) },
        AdminRequest::Transfer { to: None },
        AdminRequest::Transfer { to: None },
    ];
    assert_eq!(world.node.administered, expected);
}

#[test]
fn promote_demote_and_replace_requests_reach_the_node() {
    let mut world = Fixture::new();
    let post = |world: &mut Fixture, path: &str, body: &str| {
        let line = format!("POST /v1/cluster/members{path}");
        assert_eq!(world.post(&line, body).exact(), (204, ""), "{path}");
    };
    post(&mut world, "", r#"{"addr":"h:1","learner":true}"#);
    post(&mut world, "/node%204/promote", "");
    post(&mut world, "/node4/demote?force=true", "");
    post(&mut world, "/h:2/replace", r#"{"addr":"h:3"}"#);
    assert_eq!(world.get("DELETE /v1/cluster/members/n?force=true").exact(), (204, ""));
    let join = |addr: &str, place| AdminRequest::Join { id: None, addr: addr.to_owned(), place };
    let (member, quorum_check) = (|name: &str| name.to_owned(), QuorumCheck::Force);
    let expected = [
        join("h:1", Place::Learner),
        AdminRequest::Promote { member: member("node 4") },
        AdminRequest::Demote { member: member("node4"), quorum_check },
        join("h:3", Place::Of(member("h:2"))),
        AdminRequest::Leave { member: member("n"), quorum_check },
    ];
    assert_eq!(world.node.administered, expected);
    world.get("DELETE /v1/cluster/members/n?force=maybe").problem(400, "bad-request");
}

#[test]
fn members_are_listed_with_their_requested_role() {
    let mut world = Fixture::new();
    let member = &mut world.node.status.members[2];
    (member.wish, member.silent_ms) = (Wish::Replaces(2), 12_000);
    let view = world.get("GET /v1/cluster/members").json();
    assert_eq!(view["members"][2]["replaces"], 2);
    assert_eq!(view["members"][2]["silent_ms"], 12_000);
    assert_eq!(
        (&view["members"][2]["wish"], &view["members"][0]["wish"]),
        (&"replace".into(), &"vote".into())
    );
    assert_eq!(view["members"][0]["replaces"], serde_json::Value::Null);
}

#[test]
fn an_event_stream_resumes_after_the_last_event() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("down"));
    world.get("GET /v1/events").problem(503, "not-applied");
    world.get("GET /v1/events?after=x").problem(400, "bad-request");
    world.get("GET /v1/events?since=x").problem(400, "bad-request");
    world.node.failure = None;
    let text = "n4 has a vote now".to_owned();
    let (kind, member) = (EventKind::MemberPromoted, "n4".to_owned());
    world.node.events =
        vec![Event { number: 8, wall_ms: 5, index: 77, kind, member, text, shards: vec![] }];
    world.node.fails_when_told = true;
    let answer = world.get("GET /v1/events?after=ff-7");
    let text = answer.text();
    assert!(text.starts_with("retry: 1000\n\nid: ff-8\nevent: member-promoted\ndata: {"), "{text}");
    assert!(text.contains(r#""index":77,"member":"n4","text":"n4 has a vote now"}"#), "{text}");
    let asked = |number| AdminRequest::Events { after: Some(EventPlace { run: 0xff, number }) };
    assert_eq!(world.node.administered[world.node.administered.len() - 2..], [asked(7), asked(8)]);
}

#[test]
fn an_event_is_not_lost_while_a_client_connects() {
    let mut world = Fixture::new();
    let (kind, member) = (EventKind::MemberAdded, "n4".to_owned());
    let text = "n4 has come in".to_owned();
    world.node.events =
        vec![Event { number: 2, wall_ms: 5, index: 77, kind, member, text, shards: vec![] }];
    world.node.fails_when_told = true;
    let answer = world.get("GET /v1/events");
    let text = answer.text();
    assert!(text.starts_with("retry: 1000\n\nid: ab-2\nevent: member-added\ndata: {"), "{text}");
    let asked = |after| AdminRequest::Events { after };
    let place = EventPlace { run: 0xab, number: 2 };
    assert_eq!(world.node.administered, [asked(None), asked(Some(place))]);
}

#[test]
fn an_unknown_outcome_of_a_member_change_points_to_the_member_list() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::unknown("no majority confirmed the change in time"));
    let problem = world.get("DELETE /v1/cluster/members/node2").problem(503, "unknown");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("Check the member list"), "{detail}");
    assert!(!detail.contains("Idempotency-Key"), "no change of members takes one: {detail}");
}

#[test]
fn a_refused_member_removal_returns_409_with_the_reason() {
    let mut world = Fixture::new();
    world.node.refusal = Some("the quorum would be lost");
    let problem = world.get("DELETE /v1/cluster/members/node2").problem(409, "refused");
    assert!(problem["detail"].as_str().unwrap().contains("the quorum would be lost"));
    world.post("POST /v1/cluster/transfer", r#"{"too":"x"}"#).problem(400, "bad-request");
}

#[test]
fn put_accepts_the_member_policy_that_get_returns_and_rejects_invalid_policies() {
    let mut world = Fixture::new();
    assert_eq!(world.get("GET /v1/cluster/policy").json(), serde_json::Value::Null);
    let policy = quorate_api::MemberPolicy { vote_in: vec!["a".to_owned()], ..Default::default() };
    world.node.status.policy = Some(policy.clone());
    let shown = world.get("GET /v1/cluster/policy").json();
    assert_eq!(shown["replace_after"], "5m");
    world.node.administered.clear();
    for wrong in [r#"{"voters":2}"#, r#"{"voters":3,"forget_after":"5"}"#, r#"{"voter":3}"#, "{}"] {
        world.post("PUT /v1/cluster/policy", wrong).problem(400, "bad-request");
    }
    assert_eq!(world.post("PUT /v1/cluster/policy", &shown.to_string()).exact(), (204, ""));
    assert_eq!(world.get("DELETE /v1/cluster/policy").exact(), (204, ""));
    assert_eq!(world.node.administered, [Some(policy), None].map(AdminRequest::SetPolicy));
}

#[test]
fn only_valid_shard_operations_reach_the_node() {
    use quorate_api::growth::Order;

    let mut world = Fixture::new();
    for (path, body, is_right) in [
        ("grow", r#"{"shards":0}"#, false),
        ("grow", r#"{"shards":129}"#, false),
        ("split", r#"{"slots":"9-1"}"#, false),
        ("adopt", "", false),
        ("grow", r#"{"shards":2,"prefixes":[]}"#, false),
        ("split", r#"{"prefixes":[{}]}"#, false),
        ("split", r#"{"prefixes":[{"database":16}]}"#, false),
        ("split", r#"{"slots":"7","prefixes":[{"database":3}]}"#, false),
        ("split?dry_run=true", r#"{"prefixes":[{"database":3}]}"#, true),
        ("grow", r#"{"shards":4,"force":true}"#, true),
        ("split", r#"{"slots":"7"}"#, true),
        ("cancel", "", true),
        ("adopt?force=true", "", true),
    ] {
        let answer = world.post(&format!("POST /v1/cluster/shards/{path}"), body);
        assert_eq!(answer.status, if is_right { 204 } else { 400 }, "{path} {body}");
    }
    let grow = Order::Grow { shards: 4, is_forced: true };
    let prefixes = vec![quorate_api::prefix::Prefix::new(3, "").unwrap()];
    let check = Order::Namespace { prefixes, shards: 1, is_forced: false, is_dry_run: true };
    let orders = [check, grow, Order::Split("7".parse().unwrap()), Order::Cancel, Order::Adopt];
    assert_eq!(world.node.administered, orders.map(AdminRequest::Shards));
}

#[test]
fn only_valid_changes_of_quotas_reach_the_node() {
    use quorate_api::growth::Order;

    let mut world = Fixture::new();
    for (path, body, status) in [
        ("set", r#"{"prefixes":[{"database":3}]}"#, 400),
        ("set", r#"{"prefixes":[{"database":3}],"quota_bytes":200}"#, 400),
        ("set", r#"{"prefixes":[],"quota_bytes":2000000}"#, 400),
        ("set?dry_run=true", r#"{"prefixes":[{"database":3}],"quota_bytes":2000000}"#, 400),
        ("remove", r#"{"prefixes":[{"database":3}],"quota_bytes":2000000}"#, 400),
        ("set", r#"{"prefixes":[{"database":3}],"quota_bytes":2000000}"#, 204),
        ("remove", r#"{"prefixes":[{"database":3}]}"#, 204),
    ] {
        let answer = world.post(&format!("POST /v1/cluster/quotas/{path}"), body);
        assert_eq!(answer.status, status, "{path} {body}");
    }
    let prefixes = vec![quorate_api::prefix::Prefix::new(3, "").unwrap()];
    let request = |bytes| AdminRequest::Shards(Order::Quota { prefixes: prefixes.clone(), bytes });
    assert_eq!(world.node.administered, [Some(2_000_000), None].map(request));
}
