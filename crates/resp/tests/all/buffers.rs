//! Tests how connections share the node's buffer pool: they wait for memory instead of failing, and
//! only the largest consumer is paused or closed.

use bytes::Bytes;
use quorate_api::buffers::Pool;
use quorate_api::limits::{PIPELINE_BYTES_MAX, UNREAD_PAUSE_MS_MAX, UNREAD_STALL_MS_MAX};
use quorate_resp::Options;

use crate::connection::{encode, write_whole};
use crate::support::{TestHarness, random_below};

const MB: usize = 1_000_000;
const POOL_BYTES: usize = 20 * MB;
/// The size of the reply to `GET big`.
const REPLY_BYTES: usize = "$1000000\r\n\r\n".len() + MB;

fn world() -> (TestHarness, Pool) {
    let pool = Pool::with_limit(POOL_BYTES);
    let world = TestHarness::new(Options { buffers: pool.clone(), ..Options::default() });
    world.fake.put(b"big", Bytes::from(vec![b'v'; MB]));
    (world, pool)
}

fn set(bytes: usize) -> Vec<u8> {
    encode(&[b"SET", b"k", &vec![b'x'; bytes]])
}

fn review_for(world: &mut TestHarness, pool: &Pool, seconds: u32) {
    for _ in 0..10 * seconds {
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
fn the_keys_of_a_watch_are_charged_although_the_client_sends_nothing_more() {
    let (mut world, pool) = world();
    let keys = Vec::from_iter((0..100).map(|byte| vec![byte; 10_000]));
    let mut command: Vec<&[u8]> = vec![b"WATCH"];
    command.extend(keys.iter().map(Vec::as_slice));
    let link = world.connect();
    world.fake.hold();
    assert_eq!(world.send(link, &encode(&command)), b"");
    world.release(usize::MAX);
    assert_eq!(world.receive(link), b"+OK\r\n");
    assert!(pool.used() >= MB, "{} bytes", pool.used());
    assert_eq!(world.send(link, b"UNWATCH\r\n"), b"+OK\r\n");
    assert_eq!(pool.used(), 0);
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
        assert!(pool.used() <= pool.ceiling() + 2 * MB, "{} bytes", pool.used());
        assert!(world.clock_ms() < 3 * UNREAD_STALL_MS_MAX, "the connection stays open");
    }
}

#[test]
fn a_hung_reader_causes_no_error_for_others_and_is_closed_only_when_its_memory_is_needed() {
    let (mut world, pool) = world();
    let (hung, other) = (world.connect(), world.connect());
    world.push(hung, format!("MGET{}\r\n", " big".repeat(8)).as_bytes());
    review_for(&mut world, &pool, 2);
    assert!((MB..POOL_BYTES).contains(&pool.used()), "{} bytes", pool.used());
    assert_eq!(world.send(other, b"GET big\r\n").len(), REPLY_BYTES);
    assert_eq!(world.send(other, &set(MB)), b"+OK\r\n");
    assert_eq!(world.send(other, b"GETDEL k\r\n").len(), REPLY_BYTES);
    review_for(&mut world, &pool, 11);
    assert!(!world.is_gone(hung));

    // The first large command overdraws the pool, so the second must wait.
    let (second, large) = (world.connect(), set(7 * MB));
    world.fake.hold();
    world.push(other, &large);
    let pushed = world.push(second, &large);
    assert!(pushed < large.len());
    review_for(&mut world, &pool, 11);
    assert!(world.is_gone(hung));
    world.release(usize::MAX);
    assert_eq!(world.send(second, &large[pushed..]), b"+OK\r\n");
    assert_eq!(world.receive(other), b"+OK\r\n");
}

#[test]
fn an_admitted_reply_is_sent_even_if_the_buffer_pool_is_far_over_its_limit() {
    let (mut world, pool) = world();
    world.fake.put(b"k", Bytes::from(vec![b'v'; 30 * MB]));
    while pool.used() <= pool.ceiling() {
        let link = world.connect();
        world.push(link, b"GET k\r\n");
    }
    let link = world.connect();
    assert!(world.send(link, b"GET k\r\n").starts_with(b"$30000000\r\n"));
    assert_eq!(world.send(link, b"GET big\r\n").len(), REPLY_BYTES);
}

/// The state of one simulated client in the randomized test.
struct SimulatedClient {
    link: usize,
    requests: Vec<u8>,
    sent: usize,
    /// The size of the replies that the client has yet to read.
    unread: usize,
    /// The client reads only after its last request, as redis-py does.
    writes_first: bool,
}

impl SimulatedClient {
    fn draw(link: usize, below: &mut impl FnMut(usize) -> usize) -> Self {
        let value = vec![b'x'; [2_000, 100_000, 2 * MB][below(3)]];
        let echo_bytes = format!("${}\r\n\r\n", value.len()).len() + value.len();
        let commands = [
            (encode(&[b"SET", b"k", &value]), "+OK\r\n".len()),
            (encode(&[b"ECHO", &value]), echo_bytes),
            (encode(&[b"GET", b"big"]), REPLY_BYTES),
        ];
        let (kinds, bytes) = (1 + below(commands.len()), below(POOL_BYTES * 3 / 2));
        let (mut requests, mut unread) = (Vec::new(), 0);
        while requests.len() + unread < bytes {
            let (request, reply_bytes) = &commands[below(kinds)];
            requests.extend_from_slice(request);
            unread += reply_bytes;
        }
        Self { link, requests, sent: 0, unread, writes_first: below(3) > 0 }
    }

    /// Sends and reads up to a megabyte.
    fn step(&mut self, world: &mut TestHarness) {
        let end = self.requests.len().min(self.sent + MB);
        self.sent += world.push(self.link, &self.requests[self.sent..end]);
        if self.sent == self.requests.len() || !self.writes_first {
            for _ in 0..16 {
                self.unread -= world.receive_some(self.link, MB / 16).len();
            }
        }
    }
}

#[test]
fn random_pipelines_finish_within_the_buffer_pool_despite_hung_clients_and_stalls() {
    for seed in 1..=30_u64 {
        let mut below = random_below(seed);
        let (mut world, pool) = world();
        let hung = Vec::from_iter((0..below(4)).map(|_| world.connect()));
        for link in &hung {
            world.push(*link, &b"GET big\r\n".repeat(20_000));
        }
        let mut clients = Vec::from_iter(
            (0..2 + below(8)).map(|_| SimulatedClient::draw(world.connect(), &mut below)),
        );
        let mut stall_rounds = 0;
        while !clients.is_empty() {
            if stall_rounds == 0 && below(50) == 0 {
                stall_rounds = 1 + below(30);
                world.fake.hold();
            }
            for client in &mut clients {
                client.step(&mut world);
                assert!(!world.is_closed(client.link), "seed {seed}: a client was closed");
                assert!(pool.used() <= pool.ceiling(), "seed {seed}: {} bytes", pool.used());
            }
            clients.retain(|client| client.unread > 0);
            if stall_rounds == 1 {
                world.release(usize::MAX);
            }
            stall_rounds = stall_rounds.saturating_sub(1);
            pool.review();
            world.advance_ms(100);
            assert!(world.clock_ms() < 300_000, "seed {seed}: the clients are deadlocked");
        }
        world.release(usize::MAX);
        hung.into_iter().for_each(|link| world.hang_up(link));
        assert_eq!(pool.used(), 0, "seed {seed}");
    }
}

#[test]
fn bulk_loads_that_read_replies_last_stay_within_the_pool_and_survive_a_node_stall() {
    const COMMANDS: usize = 300_000;
    let (mut world, pool) = world();
    let input = set(100).repeat(COMMANDS);
    let mut links = Vec::from_iter((0..4).map(|_| (world.connect(), 0)));
    for round in 0.. {
        assert!(round < 1000, "the connections are deadlocked: {links:?}");
        match round {
            15 => world.fake.hold(),
            45 => world.release(usize::MAX),
            _ => {}
        }
        for (link, sent) in &mut links {
            *sent += world.push(*link, &input[*sent..input.len().min(*sent + MB)]);
        }
        pool.review();
        world.advance_ms(100);
        assert!(pool.used() <= POOL_BYTES + 2 * MB, "{} bytes", pool.used());
        if links.iter().all(|(_, sent)| *sent == input.len()) {
            break;
        }
    }
    for (link, _) in links {
        assert!(world.receive(link) == b"+OK\r\n".repeat(COMMANDS));
    }
}
