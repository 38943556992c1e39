//! Tests plans and checks with the requests of typical applications.

use std::time::Duration;

use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::shards::ShardMap;
use quorate_api::traffic::{ObservedAccess, Observer as _, Origin, ScriptRun};
use quorate_api::{OwnedCall, Transaction, Watch};

use super::proposals::{SplitThresholds, propose};
use super::recorder::{ClientVisibility, Recorder};
use super::rules::RoutingRules;
use super::summary::Summary;

const ALL: ClientVisibility = ClientVisibility { clients: true, users: true };

/// Parses a command, which may start with a database, as in `3/GET a`.
fn call(line: &str) -> OwnedCall {
    let (db, words) = line.split_once('/').unwrap_or(("0", line));
    OwnedCall { db: db.parse().unwrap(), ..OwnedCall::new(words.split(' ')).unwrap() }
}

/// Sends `lines` in a pipeline. `A; B` is a transaction, and `A -> B` is a script that calls `B` on
/// another node. The line `reconnect` continues on a new connection.
fn watch(rules: &RoutingRules, visibility: ClientVisibility, lines: &[&str]) -> Summary {
    let [mut front, mut leader] = [(); 2].map(|()| Recorder::new(rules.clone(), visibility));
    let mut origin =
        Origin { id: 1, addr: "h:1", name: "web", user: b"ann", library: "py", is_pipelined: true };
    for line in lines {
        if *line == "reconnect" {
            origin.id += 1;
        } else if let Some((script, inner)) = line.split_once(" -> ") {
            let script = call(script);
            let run = ScriptRun::of(script.db, script.spec, script.args.as_args());
            front.observe(ObservedAccess::Command(origin, script.as_call()));
            leader.observe(ObservedAccess::ScriptCall("script x", &run, call(inner).as_call()));
        } else if line.contains("; ") {
            let mut transaction = Transaction::default();
            for part in line.split("; ") {
                match part.strip_prefix("WATCH ").map(|key| key.to_owned().into()) {
                    Some(key) => {
                        transaction.watches.push(Watch { db: 0, key, revision: 0, seen: 0 });
                    }
                    None => transaction.calls.push(call(part)),
                }
            }
            front.observe(ObservedAccess::Transaction(origin, &transaction));
        } else {
            front.observe(ObservedAccess::Command(origin, call(line).as_call()));
        }
    }
    let sent = serde_json::to_vec(&leader.summary).unwrap();
    front.summary.merge(&rules.labels(), serde_json::from_slice(&sent).unwrap());
    front.summary
}

fn rules(map: &ShardMap) -> RoutingRules {
    let caches = ["cache:", "app:cache:"].map(|text| (Prefix::new(0, text).unwrap(), ()));
    RoutingRules::new(map, PrefixSet::new(caches).unwrap())
}

fn plan_for(map: &ShardMap, benefit: SplitThresholds, lines: &[&str]) -> String {
    let rules = rules(map);
    let groups = propose(&mut watch(&rules, ALL, lines), &rules.labels(), map, benefit);
    assert!(groups.iter().all(|group| group.command.is_some() || group.note.is_some()));
    let commands = Vec::from_iter(groups.into_iter().filter_map(|group| group.command));
    commands.join(", ")
}

fn plan(lines: &[&str]) -> String {
    plan_for(&ShardMap::default(), SplitThresholds::ANY, lines)
}

/// Plans the helpful splits for one second, in which each line is sent at its rate.
fn plan_under_load(cores: usize, rates: &[(&str, usize)]) -> String {
    let lines = Vec::from_iter(rates.iter().flat_map(|(line, rate)| vec![*line; *rate]));
    plan_for(
        &ShardMap::default(),
        SplitThresholds::new(Duration::from_secs(1), Some(cores)),
        &lines,
    )
}

fn check(visibility: ClientVisibility, lines: &[&str]) -> Summary {
    let mut rules = rules(&ShardMap::default());
    rules.separate(&[Prefix::new(0, "a:").unwrap()]).unwrap();
    watch(&rules, visibility, lines)
}

#[test]
fn the_plan_proposes_one_split_per_application_prefix_with_the_busiest_first() {
    assert_eq!(
        plan(&["GET a:1", "GET b:1", "GET b:2"]),
        "quorate shard split --prefix b:, quorate shard split --prefix a:"
    );
    assert_eq!(
        plan(&["GET rq:job:1; GET rq:queues", "GET rq:worker:w"]),
        "quorate shard split --prefix rq:"
    );
    assert_eq!(plan(&["GET rq:worker:w"]), "quorate shard split --prefix rq:");
    assert_eq!(plan(&["GET :1:page", "GET :1:views:home"]), "quorate shard split --prefix :1:");
    assert_eq!(
        plan(&["3/GET queues", "3/GET queue:default", "GET x"]),
        "quorate shard split --database 3"
    );
}

#[test]
fn the_queues_of_bullmq_stay_together_although_no_request_combined_them() {
    let mail = "EVAL s 1 bull:mail: -> GET bull:mail:7:lock";
    let report = "EVAL s 1 bull:report:wait -> GET bull:report:1";
    assert_eq!(plan(&[mail, "reconnect", report]), "quorate shard split --prefix bull:");
}

#[test]
fn the_keys_that_one_connection_writes_stay_together_except_for_a_listed_cache() {
    let sidekiq = ["SADD queues default", "LPUSH queue:default job"];
    assert_eq!(plan(&sidekiq), "");
    assert_eq!(plan(&["SET a:1 1", "SET b:1 1"]), "quorate shard split --prefix a: --prefix b:");
    assert_eq!(
        plan(&["SET a:1 1", "SET cache:1 1", "reconnect", "SET b:1 1"]),
        "quorate shard split --prefix a:, quorate shard grow 4 --prefix cache:, \
         quorate shard split --prefix b:"
    );
}

#[test]
fn checking_a_split_reports_a_connection_that_would_write_to_both_shards() {
    let apart = ["SET a:1 1", "GET b", "SET a:2 1", "reconnect", "SET b 1"];
    assert!(check(ALL, &apart).divided_writer.is_none());
    let example = check(ALL, &["SET a:1 1", "SET b 1"]).divided_writer.unwrap();
    assert_eq!(example.keys, [r#""a:1""#, r#""b""#]);
}

#[test]
fn a_split_is_proposed_only_if_both_sides_are_busy() {
    assert_eq!(plan_under_load(8, &[("GET a:1", 2), ("GET b:1", 2), ("GET cache:1", 2)]), "");
    assert_eq!(plan_under_load(8, &[("GET a:1", 3000), ("GET b:1", 999)]), "");
    assert_eq!(
        plan_under_load(8, &[("GET a:1", 3000), ("GET b:1", 1000), ("GET c:1", 10)]),
        "quorate shard split --prefix a:"
    );
}

#[test]
fn the_planned_shard_count_is_limited_by_cpu_cores_and_by_the_request_rate() {
    let applications = [("GET a:1", 1002), ("GET b:1", 1001), ("GET c:1", 1000)];
    assert_eq!(plan_under_load(1, &applications), "");
    assert_eq!(plan_under_load(2, &applications), "quorate shard split --prefix a:");
    for (cores, rate, shards) in [(8, 2500, 2), (8, 5000, 4), (4, 5000, 3)] {
        let expected = format!("quorate shard grow {shards} --prefix cache:");
        assert_eq!(plan_under_load(cores, &[("GET cache:1", rate)]), expected);
    }
    assert_eq!(plan_under_load(2, &[("GET cache:1", 5000)]), "");
}

#[test]
fn a_traffic_summary_from_version_0_5_without_a_core_count_is_parsed() {
    let sent = r#"{"rows":[],"has_overflowed":false,"broken":{},"callers":{},"reordered":null}"#;
    assert_eq!(serde_json::from_str::<Summary>(sent).unwrap().cores, None);
}

#[test]
fn prefixes_stay_in_one_shard_only_if_a_request_needs_them_together() {
    let divided = ["MGET a:1 b:1", "EXISTS a:1 b:1", "SCAN 0", "FLUSHDB"];
    assert_eq!(plan(&divided), "quorate shard split --prefix a:, quorate shard split --prefix b:");
    for line in ["RENAME a:1 b:1", "WATCH a:1; GET b:1", "EVAL s 1 a:1 -> KEYS b:*"] {
        assert_eq!(plan(&[line]), "quorate shard split --prefix a: --prefix b:", "{line}");
    }
    assert_eq!(
        plan(&["EVAL s 2  a:1 -> GET a:2"]),
        "quorate shard split --prefix a:",
        "an empty declared key"
    );
    assert_eq!(plan(&["SWAPDB 1 2"]), "quorate shard split --database 1 --database 2");
    for line in ["EVAL s 0 -> GET a:1", "EVAL s 1 b:1 -> KEYS *", "GET a:1; EVAL s 0"] {
        assert_eq!(plan(&["GET a:1", line]), "", "{line}");
    }
    assert_eq!(plan(&["GET app:1", "RENAME app:cache:1 plain"]), "");
}

#[test]
fn the_plan_spreads_a_cache_prefix_over_shards_despite_mset_but_not_with_rename() {
    let django = "MSET cache:1:a 1 cache:1:b 2; EXPIRE cache:1:a 9";
    assert_eq!(plan(&[django]), "quorate shard grow 4 --prefix cache:");
    assert_eq!(plan(&[django, "RENAME cache:a cache:b"]), "quorate shard split --prefix cache:");
}

#[test]
fn the_plan_proposes_no_split_for_keys_that_are_already_sharded_by_slot() {
    assert_eq!(
        plan_for(&ShardMap::even(2), SplitThresholds::ANY, &["GET a:1", "2/GET a"]),
        "quorate shard split --database 2"
    );
}

#[test]
fn ids_in_keys_are_not_prefixes_and_too_many_prefixes_leave_only_database_splits() {
    for (pattern, expected) in [
        (
            "GET session:#",
            "quorate shard split --prefix session:, quorate shard split --database 1",
        ),
        (
            "GET user:u#:name",
            "quorate shard split --prefix user:, quorate shard split --database 1",
        ),
        ("GET t#:name", "quorate shard split --database 1"),
    ] {
        let lines = Vec::from_iter((0..1100).map(|n| pattern.replace('#', &n.to_string())));
        let lines = Vec::from_iter(lines.iter().map(String::as_str).chain(["1/GET a"]));
        assert_eq!(plan(&lines), expected);
    }
}

#[test]
fn prefixes_are_shell_quoted_in_suggested_commands() {
    assert_eq!(plan(&["GET -$a'b:1", "GET \x1b\n:1"]), r"quorate shard split --prefix='-$a'\''b:'");
}

#[test]
fn a_script_that_a_split_would_break_is_reported_with_its_client_if_permitted() {
    let hidden = ClientVisibility { clients: false, users: false };
    for (visibility, client) in [(ALL, "h:1 name=web user=ann library=py"), (hidden, "?:0")] {
        let broken = check(visibility, &["MGET a:1 b", "EVAL s 1 a:1 -> GET b"]).broken_requests();
        assert_eq!(
            Vec::from_iter(broken.iter().map(ToString::to_string)),
            [format!(r#"client {client} sent script x (GET) with "a:1" and "b""#)]
        );
    }
}

#[test]
fn flushall_in_a_transaction_prevents_only_the_first_split() {
    for (map, count) in [(ShardMap::default(), 1), (ShardMap::even(2), 0)] {
        assert_eq!(watch(&rules(&map), ALL, &["FLUSHALL; SET a 1"]).broken.len(), count);
    }
}

#[test]
fn pipelined_writes_across_the_new_boundary_are_reported() {
    assert!(check(ALL, &["SET a:1 1", "GET b", "SET a:2 1"]).reordered.is_none());
    assert!(check(ALL, &["SET a:1 1", "SET b 1"]).reordered.is_some());
}

#[test]
fn a_sort_is_reported_if_its_pattern_can_name_keys_that_move() {
    assert_eq!(check(ALL, &["SORT notes BY *->stars"]).broken.len(), 1);
    assert!(check(ALL, &["SORT notes BY note:*->stars"]).broken.is_empty());
}
