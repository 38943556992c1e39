//! Tests the health checks, metrics, endpoint index and served documentation.

use quorate_api::placement::{DesiredRole, LayoutStatus};
use quorate_api::shards::{ShardId, ShardStatus, Slots};
use quorate_api::slot::slot;
use quorate_api::status::{MemberStatus, Role};
use quorate_api::{Error, Reply, Status};

use super::world::Fixture;
use crate::Refusal;

#[test]
fn livez_needs_no_quorum() {
    let mut world = Fixture::new();
    world.node.status.leader = 0;
    world.node.status.role = Role::Waiting;
    assert_eq!(world.get("GET /livez").exact(), (200, "ok\n"));
}

#[test]
fn a_loading_node_is_live_but_not_ready() {
    let mut world = Fixture::new();
    (world.node.status.loading, world.refusal) = (true, Some(Refusal::Loading));
    assert_eq!(world.get("GET /livez").exact(), (200, "ok\n"));
    for (request, kind) in [("GET /readyz", "not-ready"), ("GET /v1/kv/k", "not-applied")] {
        let answer = world.get(request);
        let problem = answer.problem(503, kind);
        assert!(problem["detail"].as_str().unwrap().contains("reading its data back"), "{problem}");
        assert_eq!(answer.header("retry-after"), Some("1"));
    }
    assert!(world.node.calls.is_empty());
}

#[test]
fn livez_fails_when_only_a_restart_helps() {
    let mut world = Fixture::new();
    world.node.status.role = Role::Stopped;
    world.node.status.stopped = Some("fsync failed".to_owned());
    let problem = world.get("GET /livez").problem(503, "stopped");
    assert!(problem["detail"].as_str().unwrap().contains("fsync failed"));
}

#[test]
fn readyz_fails_while_a_local_shard_replica_has_no_leader() {
    let mut world = Fixture::new();
    let shard = |number, member| ShardStatus::of_member(ShardId(number), member);
    let ready = world.node.status.clone();
    world.node.status.shards =
        vec![shard(1, ready.clone()), shard(2, Status { leader: 0, ..ready })];
    let problem = world.get("GET /readyz").problem(503, "not-ready");
    assert!(problem["detail"].as_str().unwrap().starts_with("shard 2: no leader"), "{problem}");
    let listed = world.get("GET /v1/cluster/shards").json();
    assert_eq!(listed["shards"][0]["leader"], "node1");
    assert!(listed["shards"][1]["leader"].is_null(), "{listed}");
}

#[test]
fn readyz_ignores_a_leaderless_shard_once_all_its_other_voters_are_unreachable() {
    for (silent_ms, code) in [([100, 100], 503), ([9000, 100], 503), ([9000, 9000], 200)] {
        let mut world = Fixture::new();
        let ready = world.node.status.clone();
        let voter = |(id, silent_ms): (&str, u64)| MemberStatus {
            id: id.to_owned(),
            node: 7,
            voter: true,
            silent_ms,
            ..MemberStatus::default()
        };
        let others = Vec::from_iter(["a", "b"].into_iter().zip(silent_ms).map(voter));
        let own = MemberStatus { node: ready.node, ..voter((&ready.id, 0)) };
        let members = [&others[..], &[own]].concat();
        let unled = Status { leader: 0, members: members.clone(), ..ready.clone() };
        let led = Status { members, ..ready };
        let shard = |(number, member)| ShardStatus::of_member(ShardId(number), member);
        world.node.status.shards = (1..).zip([led, unled]).map(shard).collect();
        world.node.status.members.extend(others);
        world.node.reply = Some(Reply::Int(0));
        assert_eq!(world.get("GET /readyz").status, code, "{silent_ms:?}");
    }
}

#[test]
fn readyz_fails_on_a_voter_that_is_not_yet_a_voter_in_every_shard() {
    let mut world = Fixture::new();
    let mut member = world.node.status.clone();
    member.members.iter_mut().for_each(|it| it.voter = false);
    world.node.status.shards = vec![ShardStatus::of_member(ShardId(1), member)];
    let problem = world.get("GET /readyz").problem(503, "not-ready");
    assert!(problem["detail"].as_str().unwrap().contains("shard 1: this node is not a voter"));
}

#[test]
fn with_shard_placement_readyz_waits_only_for_shards_that_need_this_nodes_vote() {
    let (own, others) = (Fixture::new().node.status.id, ["a", "b", "c"].map(str::to_owned));
    for (wanted, voters, status) in [
        (DesiredRole::Voter, &others[..], 200),
        (DesiredRole::Nothing, &others[..2], 200),
        (DesiredRole::Voter, &others[..2], 503),
        (DesiredRole::Nothing, &[own][..], 503),
    ] {
        let mut world = Fixture::new();
        let voter = |id: &String| MemberStatus { id: id.clone(), voter: true, ..<_>::default() };
        let known = Status { members: voters.iter().map(voter).collect(), ..Status::default() };
        let fetched = Status { role: Role::Waiting, ..Status::default() };
        let shard = ShardStatus::of_member(ShardId(1), fetched);
        world.node.status.shards = vec![ShardStatus { known: known.into(), wanted, ..shard }];
        let placement = vec![others.to_vec()];
        world.node.status.layout = Some(LayoutStatus { placement, ..LayoutStatus::default() });
        assert_eq!(world.get("GET /readyz").status, status, "{wanted:?} {voters:?}");
    }
}

#[test]
fn a_leaderless_shard_on_other_nodes_does_not_fail_readiness() {
    for (leaders, read) in [([1, 1], "DBSIZE"), ([0, 1], "EXISTS 0a"), ([0, 0], "DBSIZE")] {
        let mut world = Fixture::new();
        let shard = |(number, leader)| ShardStatus {
            shard: ShardId(number),
            slots: Slots::all().filter(|it| (it == slot(b"0a")) == (number == 2)),
            known: Status { leader, ..Status::default() }.into(),
            wanted: DesiredRole::Nothing,
            ..ShardStatus::default()
        };
        world.node.status.shards = (1..).zip(leaders).map(shard).collect();
        let placement = vec![vec!["other".to_owned()]; 2];
        world.node.status.layout = Some(LayoutStatus { placement, ..LayoutStatus::default() });
        world.node.reply = Some(Reply::Int(0));
        assert_eq!(world.get("GET /readyz").status, 200);
        assert_eq!(world.node.calls, [read]);
    }
}

#[test]
fn readiness_reads_a_key_in_the_namespace_that_has_a_leader() {
    use quorate_api::prefix::Prefix;
    use quorate_api::shards::{Ownership, ShardMap};

    let map = ShardMap::even(1);
    let map = map.after(&map.plan_namespace(&[Prefix::new(0, "q:").unwrap()]).unwrap()).unwrap();
    let shard = |(owner, leader): (&Ownership, u64)| ShardStatus {
        shard: owner.shard,
        slots: Slots::all(),
        namespace: owner.namespace,
        prefixes: owner.namespaces.prefixes_of(owner.namespace),
        known: Status { leader, ..Status::default() }.into(),
        wanted: DesiredRole::Nothing,
        ..ShardStatus::default()
    };
    let mut world = Fixture::new();
    world.node.status.shards = map.owners().iter().zip([0, 1]).map(shard).collect();
    let placement = vec![vec!["other".to_owned()]; 2];
    world.node.status.layout =
        Some(LayoutStatus { map: map.into(), placement, ..LayoutStatus::default() });
    world.node.reply = Some(Reply::Int(0));
    assert_eq!(world.get("GET /readyz").status, 200);
    assert!(world.node.calls[0].starts_with("EXISTS q:"), "{:?}", world.node.calls);
}

#[test]
fn verbose_readyz_lists_each_check() {
    let mut world = Fixture::new();
    assert_eq!(world.get("GET /readyz").exact(), (200, "ok\n"));
    world.node.status.read_only = Some("the disk is full".to_owned());
    let lines = "[+] running: running\n[+] member: leader\n[+] leader: node1\n\
                 [+] caught-up: 0 entries to apply\n[+] writable: reads only: the disk is full\n\
                 [+] current: reads see every write\nok\n";
    assert_eq!(world.get("GET /readyz?verbose").exact(), (200, lines));
}

#[test]
fn readyz_does_not_say_that_writes_are_accepted_when_memory_is_full() {
    let mut world = Fixture::new();
    let status = &mut world.node.status;
    (status.engine_memory_bytes, status.max_memory_bytes) = (1001, 1000);
    let answer = world.get("GET /readyz?verbose");
    let told = answer.text();
    assert!(told.contains("[+] writable: writes that add data are refused"), "{told}");
    assert!(!told.contains("writes are accepted"), "{told}");
    // Memory that only waits to be freed is no reason to refuse writes.
    world.node.status.engine_waiting_bytes = 1;
    let answer = world.get("GET /readyz?verbose");
    assert!(answer.text().contains("writes are accepted"), "{}", answer.text());
}

#[test]
fn readyz_fails_if_its_consistent_read_cannot_reach_a_majority() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("no majority"));
    let problem = world.get("GET /readyz").problem(503, "not-ready");
    let checks = problem["checks"].as_array().unwrap();
    let failed = checks.iter().filter(|it| it["ok"] == false).map(|it| &it["name"]);
    assert_eq!(failed.collect::<Vec<_>>(), ["writable", "current"]);
    assert!(!problem.to_string().contains("writes are accepted"), "{problem}");
}

#[test]
fn readyz_fails_if_the_node_is_leaderless_not_a_member_stopped_or_lagging() {
    type Spoil = fn(&mut Status);
    let spoilers: [(Spoil, &str); 4] = [
        (|status| status.leader = 0, "leader"),
        (|status| status.role = Role::Waiting, "member"),
        (|status| status.role = Role::Stopped, "running"),
        (|status| status.commit = 1_000_000, "caught-up"),
    ];
    for (spoil, name) in spoilers {
        let mut world = Fixture::new();
        spoil(&mut world.node.status);
        let answer = world.get("GET /readyz");
        let problem = answer.problem(503, "not-ready");
        let failed = problem["checks"].as_array().unwrap().iter().find(|it| it["ok"] == false);
        assert_eq!(failed.unwrap()["name"], name);
        assert_eq!(problem.to_string().contains("writes are accepted"), name == "caught-up");
        assert_eq!(answer.header("retry-after"), Some("1"));
    }
}

#[test]
fn metrics_are_in_the_text_format_with_help_and_type() {
    let answer = Fixture::new().get("GET /metrics");
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let text = answer.text();
    for line in [
        "# HELP quorate_applied_index Highest applied log index.",
        "# TYPE quorate_applied_index gauge",
        "quorate_applied_index 42",
        "# TYPE quorate_writes_total counter",
        "quorate_info{version=\"1.2.3\",id=\"node1\",cluster=\"c0ffee\",engine=\"memory\"} 1",
        "quorate_role{role=\"leader\"} 1",
        "quorate_role{role=\"follower\"} 0",
        "quorate_member_lag_entries{member=\"node3\"} 0",
        "quorate_keys{db=\"0\"} 7",
        "quorate_keys_with_expiry{db=\"0\"} 2",
        "quorate_log_fsync_p99_seconds 0.001500",
        "quorate_uptime_seconds 61.005",
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
}

#[test]
fn every_sample_belongs_to_the_family_before_it_and_no_family_comes_twice() {
    let text = Fixture::new().get("GET /metrics").text().to_owned();
    let mut families: Vec<&str> = Vec::new();
    for line in text.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            let name = family.split(' ').next().unwrap();
            assert!(!families.contains(&name), "{name}");
            families.push(name);
        } else if !line.starts_with("# HELP ") {
            let name = line.split(['{', ' ']).next().unwrap();
            assert_eq!(families.last(), Some(&name));
            assert!(line.rsplit(' ').next().unwrap().parse::<f64>().is_ok(), "{line}");
        }
    }
}

#[test]
fn a_follower_reports_no_member_lag_metrics() {
    let mut world = Fixture::new();
    world.node.status.role = Role::Follower;
    assert!(!world.get("GET /metrics").text().contains("member_lag"));
}

#[test]
fn the_index_has_the_name_the_version_and_working_links() {
    let mut world = Fixture::new();
    let index = world.get("GET /").json();
    assert_eq!((&index["name"], &index["version"]), (&"quorate".into(), &"1.2.3".into()));
    for (_, link) in index["links"].as_object().unwrap() {
        let path = link.as_str().unwrap().replace("{key}", "k");
        world.send(&format!("PUT {path}"), &[], b"v");
        assert_eq!(world.get(&format!("GET {path}")).status, 200, "{path}");
    }
}

#[test]
fn the_openapi_document_describes_paths_that_exist() {
    let mut world = Fixture::new();
    let document = world.get("GET /openapi.json").json();
    assert_eq!(document["info"]["version"], "1.2.3");
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 15);
    for (path, methods) in paths {
        let methods: Vec<String> = methods
            .as_object()
            .unwrap()
            .keys()
            .filter(|it| *it != "parameters")
            .map(|it| it.to_uppercase())
            .collect();
        let concrete = path.replace(['{', '}'], "").replace("index", "1");
        let answer = world.get(&format!("PATCH {concrete}"));
        answer.problem(405, "method-not-allowed");
        let mut allowed: Vec<&str> =
            answer.header("allow").unwrap().split(',').filter(|it| *it != "HEAD").collect();
        allowed.sort_unstable();
        let mut methods: Vec<&str> = methods.iter().map(String::as_str).collect();
        methods.sort_unstable();
        assert_eq!(allowed, methods, "{path}");
    }
}

#[test]
fn the_http_api_reference_is_served_as_markdown() {
    let answer = Fixture::new().get("GET /docs/HTTP.md");
    assert_eq!(answer.header("content-type"), Some("text/markdown; charset=utf-8"));
    assert!(answer.text().starts_with("# "));
}
