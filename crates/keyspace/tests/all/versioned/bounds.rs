//! Tests that commands on versioned keys use bounded work and memory, regardless of the number of
//! keys.

use quorate_api::versioned::{
    Import, ImportStep, KeyRange, KeyValue, Put, RangeRequest, RangeResponse, Request as _,
};
use quorate_keyspace::{EntryContext, ReadBudget, ReadOutcome};

use crate::versioned::node::{Node, call};

const PAGE: i64 = 100;

fn name(number: i64) -> String {
    format!("/pods/{number:07}")
}

fn with_keys(mut node: Node, count: i64) -> Node {
    let kv = |number| KeyValue {
        key: name(number).into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        ..KeyValue::default()
    };
    let piece = |first: i64| (first..count.min(first + 5000)).map(kv).collect();
    let add = |first| ImportStep::Add { leases: Vec::new(), kvs: piece(first) };
    let pieces = (0..count).step_by(5000).map(add);
    for step in [ImportStep::Begin].into_iter().chain(pieces).chain([ImportStep::End]) {
        node.run(&Import { revision: 2, step }).unwrap();
    }
    node.say("VKV.PUT /other v");
    node.flush();
    node
}

fn page(first: i64, revision: i64) -> RangeRequest {
    let range = KeyRange { key: name(first).into(), ..KeyRange::prefix("/pods/") };
    RangeRequest { limit: PAGE, revision, ..RangeRequest::new(range) }
}

/// Returns the response, if the read fits into the budget of one event loop iteration.
fn within_a_turn(node: &Node, request: &RangeRequest) -> Option<RangeResponse> {
    let call = request.call();
    let frozen = node.keyspace.freeze();
    let read = frozen.read(&ReadBudget::of_a_turn(), 0, 0, call.spec, call.args.as_args());
    let ReadOutcome::Reply(reply) = read.ok()? else { panic!("nothing expires") };
    Some(RangeRequest::parse(reply).unwrap())
}

/// After the first page, each page reads at most 4,096 records, even while keys are created and
/// deleted.
fn later_pages_do_not_walk_the_range(mut node: Node, count: i64) {
    let first = node.run(&page(0, 0)).unwrap();
    assert_eq!((first.count, first.more), (count, true));
    // Other nodes serve the pages in between.
    for number in [1, 2, 5, 8].map(|page| page * PAGE) {
        node.say(&format!("VKV.DEL {}", name(number + 1)));
        node.say(&format!("VKV.PUT {}x v", name(number)));
        node.say(&format!("VKV.PUT {}x v", name(count - number)));
        let next = within_a_turn(&node, &page(number, first.revision)).unwrap();
        assert_eq!(next.count, count - number);
        assert!(next.kvs.iter().zip(number..).all(|(kv, number)| kv.key == name(number)));
    }
    assert_eq!(within_a_turn(&node, &page(0, 0)).unwrap().count, count + 4, "the next list");
}

#[test]
fn a_paginated_range_in_memory_does_not_scan_all_keys() {
    let is_long = std::env::var_os("QUORATE_TEST_ALL").is_some();
    let count = if is_long { 1_000_000 } else { 40_000 };
    let node = with_keys(Node::in_memory(), count);
    let (first, before) = (page(0, 0).call(), node.keyspace.spent().records);
    node.keyspace.read(&ReadBudget::of_an_entry(), 0, 0, first.spec, first.args.as_args()).unwrap();
    let records = node.keyspace.spent().records - before;
    assert!(records < count.cast_unsigned() / 12, "the first page took {records} records");
    later_pages_do_not_walk_the_range(node, count);
}

#[test]
fn a_paginated_range_on_disk_scans_all_keys_only_once_and_off_the_event_loop() {
    let node = with_keys(Node::on_disk(), 10_000);
    assert_eq!(within_a_turn(&node, &page(0, 0)), None);
    later_pages_do_not_walk_the_range(node, 10_000);
}

#[test]
fn a_range_at_an_old_revision_scans_neither_a_long_history_nor_all_deleted_keys() {
    let mut node = with_keys(Node::in_memory(), 10_000);
    let revision = node.run(&page(0, 0)).unwrap().revision;
    (0..5000).for_each(|_| drop(node.run(&Put::new(name(3), "v"))));
    node.say("VKV.DEL /pods/ PREFIX");
    let old = within_a_turn(&node, &page(0, revision)).unwrap();
    assert_eq!((old.count, old.kvs.len(), old.kvs[3].version), (10_000, 100, 1));
}

#[test]
fn a_large_prefix_delete_is_deferred_off_the_event_loop_and_cleaned_up_in_rounds() {
    let mut node = with_keys(Node::in_memory(), 10_000);
    node.say("VKV.PUT /other w");
    let (before, digest) = (node.keyspace.versioned(), node.keyspace.digest());
    assert!(node.keyspace.set_savepoint());
    node.keyspace.begin(EntryContext {
        index: node.keyspace.applied() + 1,
        timestamp_ms: 0,
        seed: 0,
    });
    let results = ["VKV.PUT /more v", "VKV.DEL /pods/ PREFIX"]
        .map(call)
        .map(|call| node.keyspace.apply(0, call.spec, call.args.as_args()).is_ok());
    assert_eq!(results, [true, false]);
    node.keyspace.roll_back();
    assert_eq!((node.keyspace.versioned(), node.keyspace.digest()), (before, digest));
    for line in ["VKV.DEL /pods/ PREFIX", "VKV.PUT /other x", "VKV.COMPACT 6"] {
        assert!(!node.say(line).is_error(), "{line}");
    }
    let rounds = std::iter::from_fn(|| node.housekeep(1000).then_some(())).count();
    assert_eq!((rounds, node.records(7, 10)), (20, 3));
}
