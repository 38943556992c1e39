//! Tests the order of requests while a namespace is created, and the division of cache writes.

use quorate_api::namespace::Namespaces;
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::scope::{DERIVED_KEYS_FORMAT, several_slots};
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::{Error, Reply, Session, Transaction};

use super::call;
use super::changes::{executed, send};
use super::world::{Fixture, Location};

/// Returns a cluster whose whole default namespace has just given the prefix `q:` to shard 2. The
/// router knows the plan, but cannot reach shard 2 yet.
fn after_split() -> Fixture {
    let mut world = Fixture::new(1, 0);
    let namespaces = Namespaces::whole().into();
    let first = Split { namespaces, ..world.split_of(ShardId::ROOT, Slots::all()) };
    world.plan(&first);
    world.cluster.split(&first);
    world.machine.put(first.child, Location::Local);

    let plan = world.cluster.map.borrow().plan_namespace(&[Prefix::new(0, "q:").unwrap()]);
    let plan = Split { number: world.next_version(), ..plan.unwrap() };
    world.plan(&plan);
    world.settle();
    world.cluster.split(&plan);
    world
}

#[test]
fn keys_that_stay_do_not_wait_and_keys_that_move_keep_their_order() {
    let mut world = after_split();
    let mut client = world.open();
    send(&mut client, &["SET q:1 x", "MSET a 1 b 2", "SET q:2 x"]);
    world.settle();
    assert_eq!(executed(&world), ["1: MSET a 1 b 2"]);
    send(&mut client, &["SET q:3 x"]);
    world.machine.put(ShardId(2), Location::Local);
    assert_eq!(world.answers(&mut client), vec![Ok(Reply::Ok); 4]);
    assert_eq!(executed(&world), ["2: SET q:1 x", "2: SET q:2 x", "2: SET q:3 x"]);
}

#[test]
fn a_request_for_both_sides_of_a_split_holds_later_requests_back() {
    let mut world = after_split();
    let mut client = world.open();
    send(&mut client, &["DEL a q:1", "SET a 1", "MSET a 2 q:1 2", "GET a"]);
    world.settle();
    assert!(executed(&world).is_empty());
    world.machine.put(ShardId(2), Location::Local);
    let replies = Vec::from_iter(world.answers(&mut client).into_iter().map(Result::unwrap));
    let [Reply::Int(0), Reply::Ok, Reply::Error(error), value] = &replies[..] else {
        panic!("{replies:?}");
    };
    assert_eq!(*value, Reply::bulk(b"1"));
    let names = r#"key "a" of the default namespace and key "q:1" of namespace 2 (prefix "q:")"#;
    assert!(error.message.contains(names), "{error:?}");
}

#[test]
fn only_unconditional_cache_writes_span_shards_and_partial_failure_reports_unknown() {
    let mut world = Fixture::new(1, 2);
    let caches = PrefixSet::new([(Prefix::new(0, "c").unwrap(), ())]).unwrap();
    world.cluster.caches.replace(caches.into());
    let mut client = world.open();
    for last in ["SET c{a} 3 NX", "SET other 3", "DEL c{a} c{b} c{b}2"] {
        let calls = ["MSET c{a} 1 c{b} 2", "SET c{b}2 3", last].map(call).into();
        client.session.transact(Transaction { calls, ..Transaction::default() });
    }
    let merged = Reply::Array(vec![Reply::Ok, Reply::Ok, Reply::Int(3)]);
    assert_eq!(world.answers(&mut client), [several_slots(), several_slots(), merged].map(Ok));
    let mut log = executed(&world);
    log.sort_by_key(|line| line.starts_with('2'));
    let expected =
        ["1: MSET c{b} 2", "1: SET c{b}2 3", "1: DEL c{b} c{b}2", "2: MSET c{a} 1", "2: DEL c{a}"];
    assert_eq!(log, expected);

    world.cluster.failures.borrow_mut().insert(ShardId(2), Error::not_applied("no leader"));
    send(&mut client, &["MSET c{a} 1 c{b} 2"]);
    assert!(matches!(world.answers(&mut client)[..], [Err(Error::Unknown { .. })]));
}

#[test]
fn a_sort_that_can_leave_its_namespace_is_sent_only_if_every_member_checks_its_keys() {
    let mut world = after_split();
    world.machine.put(ShardId(2), Location::Local);
    let mut client = world.open();
    send(&mut client, &["SORT notes BY *->stars"]);
    world.end_plan();
    assert!(matches!(world.answers(&mut client)[..], [Ok(Reply::Error(_))]));
    assert!(executed(&world).is_empty());

    world.cluster.format.set(Some(DERIVED_KEYS_FORMAT));
    send(&mut client, &["SORT notes BY *->stars"]);
    world.answers(&mut client);
    assert_eq!(executed(&world), ["1: SORT notes BY *->stars"]);
}
