//! Tests how connections share the node's buffer pool: they wait for memory instead of failing, and
//! only the largest consumer is paused or closed.

use bytes::Bytes;
use quorate_api::buffers::Pool;
use quorate_api::limits::{PIPELINE_BYTES_MAX, UNREAD_PAUSE_MS_MAX, UNREAD_STALL_MS_MAX};
use quorate_resp::Options;

use crate::connection::{encode, write_whole};
use crate::support::World;

const MB: usize = 1_000_000;
const POOL_BYTES: usize = 20 * MB;
/// The size of the reply to `GET big`.
const REPLY_BYTES: usize = "$1000000\r\n\r\n".len() + MB;

fn world() -> (World, Pool) {
    let pool = Pool::with_limit(POOL_BYTES);
    let world = World::new(Options { buffers: pool.clone(), ..Options::default() });
    world.fake.put(b"big", Bytes::from(vec![b'v'; MB]));
    (world, pool)
}

fn set(bytes: usize) -> Vec<u8> {
    encode(&[b"SET", b"k", &vec![b'x'; bytes]])
}

fn review_for_two_seconds(world: &mut World, pool: &Pool) {
    for _ in 0..20 {
        pool.review();
        world.advance_ms(100);
    }
}

#[test]
fn a_connection_stops_reading_while_too_many_bytes_of_its_commands_are_unanswered() {
    let (mut world, pool) = world();
    let (link, input) = (world.connect(), set(10_000).repeat(2000));
    world.fake.hold();
    let pushed = world.push(link, &input);
    assert!(pushed.abs_diff(PIPELINE_BYTES_MAX) < MB, "{pushed} bytes");
    world.release(usize::MAX);
    assert_eq!(world.send(link, &input[pushed..]), b"+OK\r\n".repeat(2000));
    assert_eq!(pool.used(), 0);
}

#[test]
fn commands_and_transactions_that_together_exceed_the_pool_all_succeed() {
    let transaction = [b"MULTI\r\n", &set(10_000).repeat(800)[..], b"EXEC\r\n"].concat();
    for input in [set(8 * MB), transaction] {
        let (mut world, pool) = world();
        let mut links = Vec::from_iter((0..8).map(|_| (world.connect(), 0)));
        for round in 0.. {
            assert!(round < 1000, "the connections are deadlocked: {links:?}");
            for (link, sent) in &mut links {
                *sent += world.push(*link, &input[*sent..input.len().min(*sent + MB / 2)]);
                assert!(pool.used() <= POOL_BYTES + 9 * MB, "{} bytes", pool.used());
            }
            if links.iter().all(|(_, sent)| *sent == input.len()) {
                break;
            }
        }
        for (link, _) in links {
            let replies = world.receive(link);
            assert!(replies.ends_with(b"+OK\r\n") && !replies.contains(&b'-'));
        }
        assert_eq!(pool.used(), 0);
    }
}

#[test]
fn a_pipeline_whose_replies_exceed_the_pool_is_answered_although_it_is_written_whole() {
    let (mut world, pool) = world();
    world.fake.put(b"k", Bytes::from(vec![b'v'; 2_000]));
    let link = world.connect();
    write_whole(&mut world, link, &encode(&[b"GET", b"k"]).repeat(50_000));
    assert!(pool.used() <= POOL_BYTES, "{} bytes", pool.used());
    assert_eq!(world.receive(link).len(), 50_000 * ("$2000\r\n\r\n".len() + 2_000));
    assert_eq!(pool.used(), 0);
}

#[test]
fn a_client_that_writes_without_end_and_never_reads_is_closed() {
    let (mut world, pool) = world();
    let (link, input) = (world.connect(), b"GET big\r\n".repeat(500_000));
    while !world.is_gone(link) {
        if world.push(link, &input) == 0 {
            world.advance_ms(UNREAD_PAUSE_MS_MAX);
        }
        assert!(pool.used() <= POOL_BYTES + 70 * MB, "{} bytes", pool.used());
        assert!(world.clock_ms() < 3 * UNREAD_STALL_MS_MAX, "the connection stays open");
    }
}

#[test]
fn a_hung_reader_causes_no_error_for_others_and_is_closed_only_when_its_memory_is_needed() {
    let (mut world, pool) = world();
    let (hung, other) = (world.connect(), world.connect());
    world.push(hung, &b"GET big\r\n".repeat(300));
    review_for_two_seconds(&mut world, &pool);
    assert!(pool.is_tight() && pool.used() <= POOL_BYTES, "{} bytes", pool.used());
    assert_eq!(world.send(other, b"GET big\r\n").len(), REPLY_BYTES);
    assert_eq!(world.send(other, &set(MB)), b"+OK\r\n");
    assert_eq!(world.send(other, b"GETDEL k\r\n").len(), REPLY_BYTES);
    review_for_two_seconds(&mut world, &pool);
    assert!(!world.is_gone(hung));

    // The first large command overdraws the pool, so the second must wait.
    let (second, large) = (world.connect(), set(7 * MB));
    world.fake.hold();
    world.push(other, &large);
    let pushed = world.push(second, &large);
    assert!(pushed < large.len());
    review_for_two_seconds(&mut world, &pool);
    assert!(world.is_gone(hung));
    world.release(usize::MAX);
    assert_eq!(world.send(second, &large[pushed..]), b"+OK\r\n");
    assert_eq!(world.receive(other), b"+OK\r\n");
}

#[test]
fn far_beyond_the_pool_large_reads_fail_but_writes_and_small_reads_are_answered() {
    let (mut world, pool) = world();
    let get = format!("MGET{}\r\n", " big".repeat(50));
    for _ in 0..pool.ceiling() / (50 * MB) {
        let link = world.connect();
        world.push(link, get.as_bytes());
    }
    let link = world.connect();
    assert!(world.send(link, get.as_bytes()).starts_with(b"-OVERLOADED nothing was changed"));
    world.fake.put(b"k", Bytes::from(vec![b'v'; 30 * MB]));
    assert!(world.send(link, b"GETDEL k\r\n").starts_with(b"$30000000\r\n"));
    assert_eq!(world.send(link, b"GET big\r\n").len(), REPLY_BYTES);
}
