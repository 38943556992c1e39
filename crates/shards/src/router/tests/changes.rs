//! Tests how the router behaves at specific stages of shard splits and moves.

use std::rc::Rc;
use std::task::Poll;

use quorate_api::scope::several_slots;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_api::slot::slot;
use quorate_api::tracking::{Invalidation, Invalidations};
use quorate_api::{Consistency, Error, OwnedCall, Reply, Session, Transaction, Watch};

use super::members::REQUEST_TIMEOUT;
use super::world::{Client, Fixture, Location};
use super::{MIB, call};

const ONE: ShardId = ShardId::FIRST;

/// Builds a split that moves the slot of the key `a` to a new shard. In an unsharded cluster, the
/// split moves all slots to the first shard.
pub(super) fn split(world: &Fixture) -> Split {
    let map = world.cluster.map.borrow();
    let slot = slot(b"a");
    let slots =
        map.slots(map.shard_of(slot)).map_or_else(Slots::all, |all| all.filter(|it| it == slot));
    world.split_of(map.shard_of(slot), slots)
}

/// Plans and applies a split that moves the key `a`, and puts the new shard at `location`. The
/// published layout still shows the split as planned.
pub(super) fn split_now(world: &mut Fixture, location: Location) {
    let split = split(world);
    world.plan(&split);
    world.settle();
    world.cluster.split(&split);
    world.machine.put(split.child, location);
}

pub(super) fn send(client: &mut Client, lines: &[&str]) {
    lines.iter().for_each(|line| client.session.submit(call(line).as_call()));
}

/// Returns the commands executed since the previous call, each formatted as `shard: command`.
pub(super) fn executed(world: &Fixture) -> Vec<String> {
    let line = |(shard, call): (ShardId, OwnedCall)| {
        let words = Vec::from_iter(call.args.as_args().iter_from(0)).join(&b' ');
        format!("{shard}: {}", String::from_utf8(words).unwrap())
    };
    world.cluster.log.take().into_iter().map(line).collect()
}

/// Advances the clock by `ms` milliseconds, and asserts that `client` receives no response in the
/// meantime.
fn wait(world: &mut Fixture, client: &mut Client, ms: u64) {
    for _ in 0..3 {
        assert!(client.poll().is_pending());
        world.run_for(ms / 3);
    }
}

#[test]
fn only_the_moved_keys_of_a_connection_fail_if_the_child_never_serves() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    split_now(&mut world, Location::Unavailable);
    send(&mut client, &["SET a 1"]);
    world.settle();
    send(&mut client, &["GET a", "SET b 1"]);
    world.settle();
    world.run_for(5000);
    assert!(world.machine.attempts.get() < 60, "{}", world.machine.attempts.get());
    world.advance(REQUEST_TIMEOUT);
    assert_eq!(
        world.answers(&mut client),
        [Err(Error::moved()), Err(Error::moved()), Ok(Reply::Ok)]
    );
    assert_eq!(executed(&world), ["1: SET b 1"]);
}

#[test]
fn flushall_rejected_by_a_split_is_not_retried_after_a_later_write_has_applied() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    world.cluster.split(&split(&world));
    send(&mut client, &["FLUSHALL", "SET b 1"]);
    world.settle();
    world.machine.put(ShardId(2), Location::Local);
    world.end_plan();
    assert!(matches!(
        world.answers(&mut client)[..],
        [Err(Error::NotApplied { .. }), Ok(Reply::Ok)]
    ));
    assert_eq!(executed(&world), ["1: SET b 1"]);
}

#[test]
fn a_read_that_overtook_a_rejected_write_is_repeated_after_the_write() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    send(&mut client, &["SET b 1"]);
    world.answers(&mut client);
    world.cluster.split(&split(&world));
    send(&mut client, &["DEL a b", "EXISTS b"]);
    world.settle();
    world.machine.put(ShardId(2), Location::Local);
    world.end_plan();
    assert_eq!(world.answers(&mut client), [Ok(Reply::Int(1)), Ok(Reply::Int(0))]);
}

#[test]
fn a_blocked_read_follows_the_first_split_a_move_and_a_broken_link() {
    let mut world = Fixture::new(1, 0);
    let mut client = world.open();
    send(&mut client, &["XREAD BLOCK 9000 STREAMS a $"]);
    wait(&mut world, &mut client, 900);
    assert_eq!(executed(&world), ["0: XREAD BLOCK 9000 STREAMS a $"]);
    let first = split(&world);
    world.plan(&first);
    wait(&mut world, &mut client, 0);
    world.cluster.split(&first);
    world.machine.put(ONE, Location::Local);
    wait(&mut world, &mut client, 900);
    world.machine.put(ONE, Location::Remote);
    wait(&mut world, &mut client, 900);
    world.machine.break_upstreams(ONE);
    wait(&mut world, &mut client, 900);
    let repeated = [8100, 7200, 6300].map(|ms| format!("1: XREAD BLOCK {ms} STREAMS a 7-0"));
    assert_eq!(executed(&world), repeated);
    assert_eq!(world.machine.relays(), 1);
    world.machine.put(ONE, Location::Unavailable);
    wait(&mut world, &mut client, 900);
    assert!(client.session.is_waiting() && !client.session.may_be_served());
    client.session.cut_short();
    assert_eq!(world.answers(&mut client), [Ok(Reply::NilArray)]);
}

#[test]
fn a_client_cache_is_invalidated_at_each_route_change_and_tracking_continues() {
    let mut world = Fixture::new(1, 0);
    let mut client = world.open();
    let mut writer = world.open();
    let queue = Rc::new(Invalidations::new(&quorate_api::buffers::Pool::default()));
    let mut tracker = client.session.track(Rc::clone(&queue)).unwrap();
    tracker.add_prefixes(&["a".into()]).unwrap();
    tracker.hear_own_writes(false);
    let changes: [fn(&mut Fixture); 5] = [
        |world| {
            split_now(world, Location::Local);
            world.end_plan();
        },
        |world| split_now(world, Location::Remote),
        |world| world.machine.break_upstreams(ShardId(2)),
        |world| world.machine.put(ShardId(2), Location::Local),
        |world| world.machine.put(ShardId(2), Location::Remote),
    ];
    for change in changes {
        change(&mut world);
        world.run_for(200);
        assert_eq!([queue.take(), queue.take()], [Some(Invalidation::All), None]);
        for client in [&mut writer, &mut client] {
            send(client, &["SET a 1", "SET b 1"]);
            assert_eq!(world.answers(client), [Ok(Reply::Ok), Ok(Reply::Ok)]);
        }
        assert_eq!([queue.take(), queue.take()], [Some(["a".into()].into_iter().collect()), None]);
    }
}

#[test]
fn the_first_stale_read_after_a_switch_to_another_replica_is_made_linearizable() {
    let mut world = Fixture::new(1, 1);
    let stale = Consistency::Stale { max_staleness: None };
    let mut client = world.open();
    for moves in [false, true, false] {
        if moves {
            world.machine.put(ONE, Location::Remote);
            world.run_for(200);
        }
        client.session.submit(OwnedCall { consistency: stale, ..call("GET a") }.as_call());
        world.answers(&mut client);
    }
    let asked = Vec::from_iter(world.cluster.log.take().iter().map(|(_, call)| call.consistency));
    assert_eq!(asked, [stale, Consistency::Linearizable, stale]);
}

#[test]
fn when_a_link_breaks_only_the_sent_writes_have_an_unknown_outcome() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    world.machine.put(ONE, Location::Remote);
    world.run_for(200);
    send(&mut client, &["EXISTS b", "SET a 1", "EXISTS b"]);
    while world.run_task() {}
    world.machine.break_upstreams(ONE);
    send(&mut client, &["SET a 2"]);
    let answers = world.answers(&mut client);
    let [overtaken, sent, read, unsent] = &answers[..] else { panic!("{answers:?}") };
    assert!(matches!(overtaken, Err(Error::NotApplied { .. })), "{overtaken:?}");
    assert!(matches!(sent, Err(Error::Unknown { .. })), "{sent:?}");
    assert_eq!([read, unsent], [&Ok(Reply::Int(0)), &Ok(Reply::Ok)]);
    assert_eq!(executed(&world).last().unwrap(), "1: SET a 2");
}

#[test]
fn requests_for_an_unavailable_shard_wait_while_other_shards_serve() {
    let mut world = Fixture::new(1, 3);
    let mut flooding = world.open();
    let mut other = world.open();
    world.machine.put(ShardId(3), Location::Unavailable);
    world.settle();
    let set = call(&format!("SET a {}", "v".repeat(MIB)));
    (0..8).for_each(|_| flooding.session.submit(set.as_call()));
    send(&mut other, &["SET b 1"]);
    assert_eq!(world.answers(&mut other), [Ok(Reply::Ok)]);
    world.machine.put(ShardId(3), Location::Local);
    world.run_for(100);
    let answers = world.answers(&mut flooding);
    assert_eq!(answers, vec![Ok(Reply::Ok); 8]);
}

#[test]
fn a_node_serves_as_soon_as_it_can_route_and_never_reports_loading_again() {
    let mut world = Fixture::new(1, 0);
    world.cluster.map.replace(ShardMap::even(1));
    world.machine.is_loading.set(true);
    world.end_plan();
    world.start();
    let mut client = world.open();
    send(&mut client, &["EXISTS a"]);
    assert_eq!(client.poll(), Poll::Ready(Err(Error::loading())));
    world.machine.put(ONE, Location::Remote);
    world.run_for(100);
    assert!(!world.shared.is_loading());
    split_now(&mut world, Location::Unavailable);
    world.end_plan();
    world.run_for(100);
    assert!(!world.shared.is_loading());
}

#[test]
fn a_watch_in_another_slot_is_accepted_until_a_split_takes_that_slot_away() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    let watching_a = |line| Transaction {
        watches: vec![Watch { db: 0, key: "a".into(), revision: 0, seen: 0 }],
        calls: vec![call(line)],
        idempotency: None,
    };
    client.session.transact(watching_a("SET b 1"));
    assert_eq!(world.answers(&mut client), [Ok(Reply::Array(vec![Reply::Ok]))]);
    split_now(&mut world, Location::Local);
    client.session.transact(watching_a("SET b 2"));
    assert_eq!(world.answers(&mut client), [Ok(several_slots())]);
    assert_eq!(executed(&world), ["1: SET b 1"]);
}
