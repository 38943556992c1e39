//! Tests that a drain ends, delays only its own shards, and costs one replay.

use quorate_api::limits::PIPELINE_COMMANDS_MAX;
use quorate_api::shards::ShardId;
use quorate_api::{Error, Reply, Session as _};

use super::changes::{executed, send, split, split_now};
use super::members::REQUEST_TIMEOUT;
use super::world::{Client, Fixture, Location};
use super::{MIB, OF_FIRST, OF_LAST};
use crate::router::retry::UNPAUSED_BYTES_MAX;
use crate::router::shared::RECHECK_INTERVAL;

const PARENT: ShardId = ShardId::FIRST;
const CHILD: ShardId = ShardId(2);

fn visits(world: &Fixture) -> usize {
    world.shared.table.borrow().backlogs().map(|backlog| backlog.visits).sum()
}

fn first_error(world: &mut Fixture, client: &mut Client) -> Option<Error> {
    world.answers(client).into_iter().find_map(Result::err)
}

/// Executes one request at a time, so that the router receives each response in its own iteration.
/// The periodic check runs many times meanwhile.
fn trickle(world: &mut Fixture) {
    for count in 0.. {
        while world.run_task() {}
        if world.cluster.due() == 0 {
            return;
        }
        world.cluster.execute_next(0);
        if count % 100 == 0 {
            world.advance(RECHECK_INTERVAL);
        }
    }
}

/// Returns a client whose router knows the planned split of the key `a`, but not that the split has
/// taken effect. The key `b` stays, and has a value of `bytes` bytes.
fn after_unnoticed_split(bytes: usize) -> (Fixture, Client) {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    send(&mut client, &[&format!("SET b {}", "v".repeat(bytes))]);
    world.answers(&mut client);
    executed(&world);
    split_now(&mut world, Location::Unavailable);
    (world, client)
}

#[test]
fn the_router_examines_a_queued_request_at_most_twice_per_route_change() {
    const COUNT: usize = PIPELINE_COMMANDS_MAX;
    let quarter = ["SET a 1", "SET b 1", "GET a", "GET b"].repeat(COUNT / 16);
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    let split = split(&world);
    let changes: [&dyn Fn(&mut Fixture); 3] = [
        &|world| world.plan(&split),
        &|world| world.machine.put(PARENT, Location::Remote),
        &|world| {
            world.cluster.split(&split);
            trickle(world);
            world.machine.put(CHILD, Location::Local);
        },
    ];
    for change in changes {
        let before = visits(&world);
        send(&mut client, &quarter.repeat(2));
        while world.run_task() {}
        change(&mut world);
        while world.run_task() {}
        send(&mut client, &quarter.repeat(2));
        trickle(&mut world);
        world.run_for(100);
        assert_eq!(first_error(&mut world, &mut client), None);
        let visits = visits(&world) - before;
        assert!((COUNT / 2..=2 * COUNT).contains(&visits), "{visits} visits of {COUNT} requests");
    }
}

#[test]
fn a_pipeline_of_dbsize_during_a_planned_split_is_not_replayed() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    world.plan(&split(&world));
    send(&mut client, &["DBSIZE"; 1000]);
    assert_eq!(world.answers(&mut client), vec![Ok(Reply::Int(0)); 1000]);
    assert_eq!(visits(&world), 999);
}

#[test]
fn a_drain_does_not_count_towards_the_timeout() {
    let (mut world, mut client) = after_unnoticed_split(1);
    send(&mut client, &["SET a 1", "SET b 2"]);
    while world.run_task() {}
    world.cluster.execute_next(0);
    world.cluster.stalled.borrow_mut().insert(PARENT);
    world.settle();
    send(&mut client, &["GET a"]);
    world.settle();
    world.advance(2 * REQUEST_TIMEOUT);
    world.settle();
    world.cluster.stalled.borrow_mut().clear();
    world.run_for(1000);
    world.machine.put(CHILD, Location::Local);
    assert_eq!(world.answers(&mut client), [Reply::Ok, Reply::Ok, Reply::bulk(b"1")].map(Ok));
}

#[test]
fn the_drain_of_a_stalled_shard_does_not_delay_the_other_shards_of_its_client() {
    let mut world = Fixture::new(1, 3);
    let mut client = world.open();
    world.cluster.stalled.borrow_mut().insert(ShardId(3));
    send(&mut client, &[&format!("SET {OF_LAST} 1")]);
    world.settle();
    split_now(&mut world, Location::Local);
    world.settle();
    send(&mut client, &[&format!("SET {OF_LAST} 2"), &format!("SET {OF_FIRST} 3")]);
    world.settle();
    assert_eq!(executed(&world), ["1: SET b 3"]);
    world.cluster.stalled.borrow_mut().clear();
    world.answers(&mut client);
    assert_eq!(executed(&world), ["4: SET a 1", "4: SET a 2"]);
}

#[test]
fn a_blocked_command_is_recalled_for_a_drain_and_blocks_again() {
    let (mut world, mut client) = after_unnoticed_split(1);
    send(&mut client, &["SET a 1", "BLPOP {b}list 0"]);
    world.settle();
    world.machine.put(CHILD, Location::Local);
    world.settle();
    assert_eq!(client.poll(), Ok(Reply::Ok).into());
    assert!(client.poll().is_pending() && client.session.is_waiting());
    let mut log = executed(&world);
    log.sort();
    assert_eq!(log, ["1: BLPOP {b}list 0", "1: BLPOP {b}list 0", "2: SET a 1"]);
}

#[test]
fn large_responses_behind_a_rejected_write_do_not_stall_the_drain() {
    let (mut world, mut client) = after_unnoticed_split(MIB);
    send(&mut client, &["SET a 1", "GET b", "GET b", "GET b", "SET b 2", "SET a 2"]);
    world.settle();
    world.machine.put(CHILD, Location::Local);
    assert_eq!(first_error(&mut world, &mut client), None);
    assert_eq!(executed(&world)[3..], ["1: SET b 2", "2: SET a 1", "2: SET a 2"]);
}

#[test]
fn a_drain_keeps_a_bounded_size_of_responses_and_repeats_the_other_reads() {
    let (mut world, mut client) = after_unnoticed_split(MIB);
    send(&mut client, &["SET a 1"]);
    send(&mut client, &vec!["GET b"; 3 * UNPAUSED_BYTES_MAX / MIB]);
    world.settle();
    let unread = world.shared.unread_bytes.bytes();
    assert!(unread <= UNPAUSED_BYTES_MAX + 2 * MIB, "{unread} unread bytes");
    world.machine.put(CHILD, Location::Local);
    assert_eq!(first_error(&mut world, &mut client), None);
}

#[test]
fn a_large_part_of_a_response_does_not_stall_the_next_part_from_its_shard() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    world.plan(&split(&world));
    let value = "v".repeat(2 * MIB);
    send(&mut client, &[&format!("SET a {value}"), &format!("SET b {value}"), "MGET a b"]);
    assert_eq!(first_error(&mut world, &mut client), None);
}

#[test]
fn a_rejected_write_is_not_retried_after_a_later_write_when_a_split_is_abandoned() {
    let mut world = Fixture::new(1, 1);
    let mut client = world.open();
    let whole = world.cluster.map.borrow().clone();
    split_now(&mut world, Location::Unavailable);
    send(&mut client, &["SET a 1", "SET a 2"]);
    while world.run_task() {}
    world.cluster.execute_next(0);
    world.cluster.map.replace(whole);
    world.end_plan();
    world.settle();
    world.advance(REQUEST_TIMEOUT);
    assert_eq!(world.answers(&mut client), [Err(Error::moved()), Ok(Reply::Ok)]);
    assert_eq!(executed(&world), ["1: SET a 2"]);
}

#[test]
fn a_session_that_was_idle_during_the_first_split_drains_the_root_group() {
    let mut world = Fixture::new(1, 0);
    let mut client = world.open();
    let first = split(&world);
    world.cluster.stalled.borrow_mut().insert(ShardId::ROOT);
    send(&mut client, &["SET a 1"]);
    world.plan(&first);
    world.cluster.split(&first);
    world.machine.put(first.child, Location::Local);
    world.settle();
    send(&mut client, &["SET a 2"]);
    world.settle();
    assert!(executed(&world).is_empty());
    world.cluster.stalled.borrow_mut().clear();
    world.answers(&mut client);
    assert_eq!(executed(&world), ["1: SET a 2"]);
}

#[test]
fn an_acl_change_overtaken_by_the_first_split_waits_for_the_new_shard() {
    let mut world = Fixture::new(1, 0);
    let mut client = world.open();
    let first = split(&world);
    world.cluster.stalled.borrow_mut().insert(ShardId::ROOT);
    send(&mut client, &["ACL.DELETE ann", "VKV.PUT k v"]);
    world.cluster.shared_revision.set(1);
    world.plan(&first);
    world.cluster.split(&first);
    world.machine.put(first.child, Location::Local);
    world.cluster.stalled.borrow_mut().clear();
    world.settle();
    assert!(client.poll().is_pending());
    world.run_for(6_000);
    let answers = world.answers(&mut client);
    assert!(matches!(*answers, [Err(Error::Unknown { .. }), Ok(Reply::Int(_))]), "{answers:?}");
}

#[test]
fn an_acl_change_applied_before_the_router_starts_waits_for_the_new_shard() {
    let mut world = Fixture::new(1, 0);
    let mut client = world.open();
    let first = split(&world);
    send(&mut client, &["ACL.DELETE ann"]);
    world.cluster.shared_revision.set(1);
    world.cluster.has_shards.set(true);
    world.settle();
    assert!(client.poll().is_pending());
    world.plan(&first);
    world.cluster.split(&first);
    world.machine.put(first.child, Location::Local);
    world.settle();
    assert!(client.poll().is_pending());
    world.run_for(6_000);
    assert!(matches!(first_error(&mut world, &mut client), Some(Error::Unknown { .. })));
}
