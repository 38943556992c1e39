//! Tests the router against fake shard members, with a seeded scheduler that varies the order of
//! tasks.

mod changes;
mod drains;
mod members;
mod namespaces;
mod random;
mod search;
mod world;

use std::task::{Context, Waker};

use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_MAX};
use quorate_api::shards::ShardId;
use quorate_api::{Error, OwnedCall, Reply, Session};

use self::world::{Client, Fixture};
use super::read_pipeline::{READS_MAX, WAIT_MAX};

const MIB: usize = 1024 * 1024;

/// With three shards, the key `b` belongs to the first shard and the key `a` to the last shard.
const OF_FIRST: &str = "b";
const OF_LAST: &str = "a";

fn call(line: &str) -> OwnedCall {
    OwnedCall::new(line.split(' ')).unwrap()
}

#[test]
fn the_router_buffers_a_limited_size_of_responses_that_a_client_has_not_read() {
    let mut world = Fixture::new(1, 3);
    let mut slow = world.open();
    slow.session.submit(call(&format!("SET k {}", "v".repeat(MIB / 4))).as_call());
    (0..100).for_each(|_| slow.session.submit(call("GET k").as_call()));
    world.settle();
    assert_eq!(
        world.machine.relay_handles.borrow()[0].exchange.unread_bytes.bytes(),
        OUTPUT_BYTES_PAUSE
    );
    assert!(world.answers(&mut slow).iter().filter(|answer| answer.is_ok()).count() == 101);
}

#[test]
fn unread_responses_of_other_clients_do_not_fail_a_response_from_a_local_member() {
    let mut world = Fixture::new(1, 3);
    let mut client = world.open();
    client.session.submit(call(&format!("SET k {}", "v".repeat(8 * MIB))).as_call());
    world.answers(&mut client);
    let mut slow = Vec::from_iter((0..UNREAD_BYTES_MAX / (8 * MIB)).map(|_| world.open()));
    slow.iter_mut().for_each(|slow| slow.session.submit(call("GET k").as_call()));
    world.settle();
    client.session.submit(call("GET k").as_call());
    client.session.submit(call("GETSET k small").as_call());
    let answers = world.answers(&mut client);
    assert!(matches!(answers[..], [Ok(Reply::Bulk(_)), Ok(Reply::Bulk(_))]));
}

/// Submits `commands` together while the last shard is stalled, and polls once as a front-end does.
fn submit_while_the_last_shard_stalls(world: &mut Fixture, commands: &[String]) -> Client {
    let mut client = world.open();
    // Open the upstreams first, because the router holds requests until it is connected.
    client.session.submit(call(&format!("MGET {OF_FIRST} {OF_LAST}")).as_call());
    world.answers(&mut client);
    world.cluster.stalled.borrow_mut().insert(ShardId(3));
    for command in commands {
        client.session.submit(call(command).as_call());
    }
    assert!(client.poll().is_pending());
    world.settle();
    client
}

fn reads_of_two_shards() -> [String; 2] {
    [format!("GET {OF_FIRST}"), format!("GET {OF_LAST}")]
}

#[test]
fn the_responses_to_a_pipeline_of_reads_become_available_together() {
    let mut world = Fixture::new(1, 3);
    let mut client = submit_while_the_last_shard_stalls(&mut world, &reads_of_two_shards());
    assert!(client.poll().is_pending());
    world.cluster.stalled.borrow_mut().clear();
    world.settle();
    assert!(client.poll().is_ready() && client.poll().is_ready());
}

#[test]
fn a_stalled_shard_delays_the_earlier_reads_of_a_pipeline_only_briefly() {
    let mut world = Fixture::new(1, 3);
    let mut client = submit_while_the_last_shard_stalls(&mut world, &reads_of_two_shards());
    assert!(client.poll().is_pending());
    world.advance(WAIT_MAX);
    assert!(client.poll().is_ready());
}

#[test]
fn a_read_does_not_wait_for_a_write_a_later_read_or_the_end_of_a_long_pipeline() {
    let [healthy, stalled] = reads_of_two_shards();
    let write = vec![healthy.clone(), format!("SET {OF_LAST} v")];
    let mut long = Vec::from_iter((0..READS_MAX).map(|_| healthy.clone()));
    long.push(stalled.clone());
    for commands in [write, long] {
        let mut world = Fixture::new(1, 3);
        assert!(submit_while_the_last_shard_stalls(&mut world, &commands).poll().is_ready());
    }
    let mut world = Fixture::new(1, 3);
    let mut client = submit_while_the_last_shard_stalls(&mut world, &[]);
    client.session.submit(call(&healthy).as_call());
    assert!(client.session.poll_answer(&mut Context::from_waker(Waker::noop())).is_pending());
    client.session.submit(call(&stalled).as_call());
    world.settle();
    assert!(client.session.poll_answer(&mut Context::from_waker(Waker::noop())).is_ready());
}

#[test]
fn a_large_response_does_not_wait_for_the_other_reads_of_its_pipeline() {
    let mut world = Fixture::new(1, 3);
    let mut writer = world.open();
    writer.session.submit(call(&format!("SET {OF_FIRST} {}", "v".repeat(MIB))).as_call());
    world.answers(&mut writer);
    let mut client = submit_while_the_last_shard_stalls(&mut world, &reads_of_two_shards());
    assert!(client.poll().is_ready());
}

#[test]
fn a_multi_shard_del_that_fails_on_only_some_shards_has_an_unknown_outcome() {
    let mut world = Fixture::new(1, 3);
    let mut client = world.open();
    let mut ask = |world: &mut Fixture, name: &str| {
        client.session.submit(call(&format!("{name} {OF_FIRST} {OF_LAST}")).as_call());
        world.answers(&mut client).remove(0)
    };
    let rejection = Error::not_applied("no leader");
    world.cluster.failures.borrow_mut().insert(ShardId(3), rejection.clone());
    assert_eq!(ask(&mut world, "MGET"), Err(rejection.clone()));
    let Err(Error::Unknown { reason }) = ask(&mut world, "DEL") else { panic!() };
    assert!(reason.contains("in shard 3: not applied: no leader"), "{reason}");
    world.cluster.failures.borrow_mut().insert(ShardId(1), rejection.clone());
    assert_eq!(ask(&mut world, "DEL"), Err(rejection));
}

#[test]
fn a_write_held_for_group_commit_is_sent_when_its_client_reads_or_after_a_timeout() {
    let mut world = Fixture::new(1, 3);
    let mut client = world.open();
    let mut others = Vec::from_iter((0..16).map(|_| world.open()));
    client.session.submit(call("GET k").as_call());
    world.answers(&mut client);
    for value in ["read", "timeout"] {
        others.iter_mut().for_each(|other| other.session.submit(call("SET k old").as_call()));
        while world.run_task() {}
        client.session.submit(call(&format!("SET k {value}")).as_call());
        while world.run_task() {}
        for other in &mut others {
            world.answers(other);
        }
        assert!(client.poll().is_pending(), "the write waits for the other clients");
        if value == "read" {
            client.session.submit(call("GET k").as_call());
            assert_eq!(world.answers(&mut client), [Ok(Reply::Ok), Ok(Reply::Bulk(value.into()))]);
        } else {
            world.run_for(10);
            assert_eq!(world.answers(&mut client), [Ok(Reply::Ok)]);
        }
    }
}
