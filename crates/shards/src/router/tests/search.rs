//! Tests how the router finds the shard of a search index, and keeps index names unique.

use std::task::Poll;

use quorate_api::scope::search_in_several_shards;
use quorate_api::search::{index_exists, unknown_index};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Error, OwnedCall, Reply, Session as _, Transaction};

use super::changes::{executed, send};
use super::world::{Client, Fixture, Location};
use crate::router::index_locations::CONFIRMATION_INTERVAL;

const SEARCH: &str = "FT.SEARCH books *";
/// With eight shards, the tag `{a}` belongs to shard 8, and the tag `{b}` to shard 2.
const CREATE_A: &str = "FT.CREATE books PREFIX 1 {a} SCHEMA g TAG";
const CREATE_B: &str = "FT.CREATE books PREFIX 1 {b} SCHEMA g TAG";

fn eight_shards(seed: u64) -> Fixture {
    let mut world = Fixture::new(seed, 8);
    world.settle();
    world
}

/// Replaces the indexes named `books`, as the clients of another node could.
fn set_indexes(world: &Fixture, prefixes: &[&str]) {
    let index = |prefix: &&str| (b"books".to_vec(), prefix.as_bytes().to_vec());
    world.cluster.indexes.replace(prefixes.iter().map(index).collect());
}

/// Returns the response to `line`, and the number of requests that the shards have executed.
fn ask(world: &mut Fixture, client: &mut Client, line: &str) -> (Answer, usize) {
    send(client, &[line]);
    (world.answers(client).remove(0), executed(world).len())
}

fn transact(world: &mut Fixture, client: &mut Client, lines: &[&str]) -> Answer {
    let calls = lines.iter().map(|line| OwnedCall::new(line.split(' ')).unwrap()).collect();
    client.session.transact(Transaction { calls, ..Transaction::default() });
    world.answers(client).remove(0)
}

#[test]
fn a_transaction_searches_if_one_shard_has_its_indexes_and_keys() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    set_indexes(world, &["{a}"]);
    world.cluster.indexes.borrow_mut().insert((b"films".to_vec(), b"{b}".to_vec()));
    let found = Reply::bulk(b"{a}");
    // The first round asks all shards, and the second round the remembered shard.
    for _ in 0..2 {
        for (lines, expected) in [
            ([SEARCH, "FT.INFO books"], Reply::Array(vec![found.clone(), found.clone()])),
            (["EXISTS {a}1", SEARCH], Reply::Array(vec![Reply::Int(0), found.clone()])),
            ([SEARCH, "FT.INFO absent"], Reply::Array(vec![found.clone(), unknown_index()])),
            (["FT.INFO absent", "EXISTS {b}1"], Reply::Array(vec![unknown_index(), Reply::Int(0)])),
            ([SEARCH, "EXISTS {b}1"], search_in_several_shards()),
            ([SEARCH, "FT.INFO films"], search_in_several_shards()),
        ] {
            assert_eq!(transact(world, client, &lines), Ok(expected), "{lines:?}");
        }
    }
    assert!(transact(world, client, &[SEARCH, "SET {a}1 x"]).unwrap().is_error());

    world.machine.put(ShardId(4), Location::Unavailable);
    assert_eq!(transact(world, client, &[SEARCH]), Ok(Reply::Array(vec![found])));
}

#[test]
fn a_repeated_search_asks_one_shard_and_does_not_wait_for_the_others() {
    let world = &mut eight_shards(1);
    set_indexes(world, &["{a}"]);
    let found = Ok(Reply::bulk(b"{a}"));
    let client = &mut world.open();
    assert_eq!(ask(world, client, SEARCH), (found.clone(), 8));

    world.cluster.stalled.borrow_mut().insert(ShardId(3));
    world.machine.put(ShardId(4), Location::Unavailable);
    world.advance(2 * CONFIRMATION_INTERVAL);
    let other_client = &mut world.open();
    for line in [SEARCH, "FT.INFO books"] {
        assert_eq!(ask(world, other_client, line), (found.clone(), 1));
    }
}

#[test]
fn a_search_asks_all_shards_again_if_its_shard_has_lost_the_index() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    set_indexes(world, &["{a}"]);
    assert_eq!(ask(world, client, SEARCH).1, 8);

    set_indexes(world, &["{b}"]);
    assert_eq!(ask(world, client, SEARCH), (Ok(Reply::bulk(b"{b}")), 1 + 8));
    assert_eq!(ask(world, client, SEARCH), (Ok(Reply::bulk(b"{b}")), 1));
    set_indexes(world, &[]);
    assert_eq!(ask(world, client, SEARCH), (Ok(unknown_index()), 1 + 8));
    assert_eq!(ask(world, client, SEARCH), (Ok(unknown_index()), 8));
}

#[test]
fn a_search_with_an_outdated_location_never_runs_after_a_later_write() {
    for seed in 0..50 {
        let world = &mut eight_shards(seed);
        let client = &mut world.open();
        set_indexes(world, &["{a}"]);
        assert_eq!(ask(world, client, SEARCH).1, 8);

        set_indexes(world, &["{b}"]);
        send(client, &[SEARCH, "SET {b}1 new"]);
        let answers = world.answers(client);
        assert!(matches!(answers[..], [Err(Error::NotApplied { .. }), Ok(_)]), "seed {seed}");
        assert_eq!(ask(world, client, SEARCH).0, Ok(Reply::bulk(b"{b}")), "seed {seed}");
    }
}

#[test]
fn a_search_that_is_pipelined_before_a_drop_leaves_no_outdated_location() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    set_indexes(world, &["{a}"]);
    send(client, &[SEARCH, "FT.DROPINDEX books", CREATE_B]);
    assert_eq!(world.answers(client), [Reply::bulk(b"{a}"), Reply::Ok, Reply::Ok].map(Ok));

    send(client, &[SEARCH, "SET {b}1 new"]);
    assert_eq!(world.answers(client)[0], Ok(Reply::bulk(b"{b}")));
}

#[test]
fn a_search_follows_its_index_through_a_split() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    set_indexes(world, &["{a}"]);
    let found = Ok(Reply::bulk(b"{a}"));
    assert_eq!(ask(world, client, SEARCH).1, 8);

    let split = world.split_of(ShardId(8), "15000-16383".parse().unwrap());
    world.plan(&split);
    world.cluster.split(&split);
    send(client, &[SEARCH]);
    world.settle();
    world.machine.put(split.child, Location::Local);
    world.end_plan();
    world.run_for(1000);
    assert_eq!(world.answers(client), std::slice::from_ref(&found));
    assert_eq!(executed(world).len(), 2, "only the parent and the child can have the index");
    assert_eq!(ask(world, client, SEARCH), (found.clone(), 9));
    assert_eq!(ask(world, client, SEARCH), (found, 1));
}

#[test]
fn an_index_location_cached_in_an_outage_is_used_until_a_second_shard_has_the_index() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    set_indexes(world, &["{a}", "{b}"]);
    world.cluster.failures.borrow_mut().insert(ShardId(2), Error::not_applied("no leader"));
    assert_eq!(ask(world, client, SEARCH), (Ok(Reply::bulk(b"{a}")), 7));
    assert_eq!(ask(world, client, SEARCH), (Ok(Reply::bulk(b"{a}")), 1));

    world.cluster.failures.borrow_mut().clear();
    world.advance(CONFIRMATION_INTERVAL);
    for _ in 0..2 {
        assert!(matches!(ask(world, client, SEARCH), (Ok(Reply::Error(_)), 8)));
    }
    assert_eq!(ask(world, client, "FT.DROPINDEX books"), (Ok(Reply::Ok), 8));
    assert!(world.cluster.indexes.borrow().is_empty());
}

#[test]
fn ft_create_waits_for_earlier_requests_and_refuses_a_name_used_on_another_shard() {
    let world = &mut eight_shards(1);
    let client = &mut world.open();
    send(client, &[CREATE_A, CREATE_B]);
    assert_eq!(world.answers(client), [Ok(Reply::Ok), Ok(index_exists())]);
    send(client, &[SEARCH, "FT.DROPINDEX books", CREATE_B]);
    assert_eq!(world.answers(client), [Reply::bulk(b"{a}"), Reply::Ok, Reply::Ok].map(Ok));
    assert_eq!(ask(world, client, SEARCH).0, Ok(Reply::bulk(b"{b}")));
}

#[test]
fn concurrent_creations_of_one_name_leave_at_most_one_index() {
    let mut withdrawals = 0;
    for seed in 0..100 {
        let world = &mut eight_shards(seed);
        let [mut one, mut other] = [world.open(), world.open()];
        send(&mut one, &[CREATE_A]);
        assert_eq!(one.poll(), Poll::Pending);
        for _ in 0..seed {
            world.step();
        }
        send(&mut other, &[CREATE_B]);
        assert_eq!(other.poll(), Poll::Pending);
        let answers = [world.answers(&mut one).remove(0), world.answers(&mut other).remove(0)];

        let mut acknowledged = Vec::new();
        for (prefix, answer) in [b"{a}", b"{b}"].into_iter().zip(answers) {
            match answer.unwrap() {
                Reply::Ok => acknowledged.push((b"books".to_vec(), prefix.to_vec())),
                reply => withdrawals += usize::from(reply != index_exists()),
            }
        }
        assert!(acknowledged.len() <= 1, "seed {seed}");
        assert_eq!(Vec::from_iter(world.cluster.indexes.take()), acknowledged, "seed {seed}");
    }
    assert!(withdrawals > 0, "no creations have raced");
}

#[test]
fn a_creation_is_withdrawn_even_if_its_client_has_disconnected() {
    let world = &mut eight_shards(1);
    let mut client = world.open();
    send(&mut client, &[CREATE_A]);
    assert_eq!(client.poll(), Poll::Pending);
    while world.cluster.indexes.borrow().is_empty() {
        assert!(world.step());
    }
    drop(client);
    set_indexes(world, &["{a}", "{b}"]);
    world.run_for(100);
    assert_eq!(world.cluster.indexes.take(), [(b"books".to_vec(), b"{b}".to_vec())].into());
}
