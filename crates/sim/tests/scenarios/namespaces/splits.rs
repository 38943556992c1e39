//! Tests that keys, cursors and the order of pipelines survive the split of a namespace.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_api::{Error, OwnedCall};
#[cfg(feature = "planted-bugs")]
use quorate_consensus::planted::PlantedBug;
use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;

use super::{
    administer, assert_filled, assert_reply, await_split_entry, fill, keys, replies, settle,
    split_and_adopt, split_off, unsharded,
};
use crate::growth_faults::cut_group;
use crate::sim::Sim;
use crate::splits::{answer, layout, members};

/// Returns a cluster with keys, in which `c:` is namespace 2.
pub(super) fn with_two_shards(seed: u64) -> Sim {
    let mut sim = unsharded(seed, EngineKind::Memory);
    fill(&mut sim);
    split_off(&mut sim, "0/c:");
    sim
}

/// Splits off a prefix, then a shorter prefix, and then a longer prefix.
fn split_nested(seed: u64, engine: EngineKind) {
    let sim = &mut unsharded(seed, engine);
    fill(sim);
    for prefixes in ["0/a:b: 3/", "0/a:", "0/a:b:c: 3/a:"] {
        split_off(sim, prefixes);
        assert_filled(sim, 3, &format!("{engine:?}, after the split of {prefixes}"));
    }
}

#[test]
fn a_split_assigns_each_key_to_the_namespace_with_the_longest_matching_prefix() {
    split_nested(1, EngineKind::Memory);
    split_nested(2, EngineKind::Disk);
}

#[test]
fn the_parent_shard_takes_back_an_aborted_splits_keys_and_can_split_again() {
    let sim = &mut with_two_shards(1);
    split_and_adopt(sim, "NAMESPACE 1 0/a: 3/");
    assert_filled(sim, 2, "after the adoption");
    split_off(sim, "0/a: 3/");
    assert_filled(sim, 2, "after the repeated split");
}

/// Sends the parent the requests of a router that has not heard of the split.
fn use_old_version(seed: u64) {
    let sim = &mut with_two_shards(seed);
    for words in [&["GET", "c:0"][..], &["SET", "c:0", "lost"], &["FLUSHDB"]] {
        let mut session = members(sim, ShardId::FIRST)[0].open_scoped();
        session.act_in(Scope::Whole);
        session.submit(OwnedCall::new(words.iter().copied()).unwrap().as_call());
        assert_eq!(answer(sim, session), Err(Error::moved()), "{words:?} with version 0");
    }
    assert_filled(sim, 2, "after the outdated requests");
}

#[test]
fn the_parent_shard_refuses_requests_from_a_router_that_missed_the_split() {
    use_old_version(1);
}

#[test]
fn flushdb_on_a_node_that_missed_a_split_also_flushes_the_new_shard() {
    let sim = &mut with_two_shards(1);
    let lagging = sim.leader().unwrap() % 3 + 1;
    administer(sim, "NAMESPACE 1 0/a:");
    await_split_entry(sim);
    cut_group(sim, 0, &[lagging]);
    sim.until("the map has the child", |sim| layout(sim).map.count() == 3);
    let flush = sim.begin(lagging, &[&["FLUSHDB"]]);
    sim.run_for(Duration::from_millis(50));
    sim.world.wire().heal_all();
    assert_eq!(sim.answers(flush)[0].0, crate::sim::ok(), "FLUSHDB on the lagging node");
    assert_reply(sim, "DBSIZE", "0");
    settle(sim, 3);
}

fn scan_across_split(seed: u64) {
    let sim = &mut with_two_shards(seed);
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for page in 0..200 {
        let reply = replies(sim, page % 3 + 1, &format!("SCAN {cursor} COUNT 2")).remove(0);
        assert!(!reply.starts_with('-'), "SCAN {cursor}: {reply}");
        let mut words = reply.split_whitespace().map(str::to_owned);
        cursor = words.next().unwrap();
        found.extend(words);
        if cursor == "0" {
            break;
        }
        if page == 1 {
            split_off(sim, "0/a:b:");
        }
    }
    found.sort();
    assert_eq!((cursor.as_str(), found), ("0", keys()), "SCAN must return each key once, and end");
    assert_eq!(layout(sim).map.count(), 3, "the scan has ended before the split");
}

#[test]
fn a_cursor_stays_valid_across_a_split() {
    scan_across_split(1);
}

/// Clients on all nodes push without waiting for replies, sometimes with a script that declares a
/// key in another slot. At SPLIT, one member of the parent is cut off, so its rejections are late.
fn push_across_split(seed: u64) {
    const SCRIPT: &str = "return redis.call('RPUSH', ARGV[1], ARGV[2])";
    let sim = &mut with_two_shards(seed);
    let elements = Vec::from_iter((0..2_400).map(|number: u32| number.to_string()));
    sim.group = ShardId::FIRST;
    let follower = sim.leader().unwrap() % 3 + 1;
    sim.group = ShardId::ROOT;
    administer(sim, "NAMESPACE 1 0/a:");
    sim.until("the split is planned", |sim| layout(sim).split.is_some());
    let clients = [1, 2, 3].map(|node| {
        let (list, mut pushes) = (format!("a:list{node}"), Vec::new());
        for element in &elements {
            let mut words = vec!["RPUSH"];
            if element.ends_with("00") {
                words = vec!["EVAL", SCRIPT, "1", "a:other"];
            }
            words.extend([list.as_str(), element.as_str()]);
            pushes.push(words);
        }
        let pushes = Vec::from_iter(pushes.iter().map(Vec::as_slice));
        (sim.begin_in_parts(node, &pushes, Duration::from_millis(1)), node)
    });
    await_split_entry(sim);
    assert!(!clients[0].0.is_answered(), "the clients have finished before SPLIT");
    cut_group(sim, 1, &[follower]);
    sim.run_for(Duration::from_millis(100 * (1 + seed % 3)));
    sim.world.wire().heal_all();
    for (asked, node) in clients {
        let answers = sim.answers(asked).into_iter().zip(0_u32..);
        let done = answers.filter(|((reply, _), _)| matches!(reply, Frame::Int(_)));
        let done = BTreeSet::from_iter(done.map(|(_, element)| element));
        assert!(done.len() > elements.len() / 2, "n{node} acknowledged only {}", done.len());
        let list = replies(sim, 1, &format!("LRANGE a:list{node} 0 -1")).remove(0);
        let stored = list.split(' ').map(|element| element.parse::<u32>().expect(&list));
        let stored = Vec::from_iter(stored.filter(|element| done.contains(element)));
        let swapped = stored.windows(2).find(|pair| pair[0] >= pair[1]);
        assert_eq!(swapped, None, "n{node} has reordered or repeated these pushes");
        assert_eq!(stored.len(), done.len(), "n{node} has lost acknowledged pushes");
    }
}

#[test]
fn a_pipeline_keeps_its_order_across_slots_while_its_namespace_moves() {
    (1..=3).for_each(push_across_split);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_router_that_reorders_retried_requests_in_a_namespace_is_found() {
    super::assert_found(PlantedBug::RetryOvertakesInNamespace, 20, push_across_split);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_parent_shard_that_accepts_requests_from_an_outdated_router_is_found() {
    super::assert_found(PlantedBug::OldVersionAccepted, 1, use_old_version);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_planted_bug_that_resumes_scan_from_the_highest_shard_cursor_is_found() {
    super::assert_found(PlantedBug::ScanTakesHighestCursor, 1, scan_across_split);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_shard_that_deletes_moved_keys_by_the_shortest_matching_prefix_is_found() {
    super::assert_found(PlantedBug::RemovalByShortestPrefix, 1, |seed| {
        split_nested(seed, EngineKind::Memory);
    });
}
