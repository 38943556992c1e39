//! Tests connections whose next command is stalled: they notice a disconnect behind buffered
//! input, and the buffer pool counts everything that they hold.

use quorate_api::buffers::Pool;
use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_resp::Options;

use crate::connection::encode;
use crate::support::{TestHarness, random_below};

const MB: usize = 1_000_000;
const POOL_BYTES: usize = 20 * MB;
const OK: &[u8] = b"+OK\r\n";

/// Returns a harness whose writes are paused, its buffer pool, and an administrator's connection.
fn paused_world() -> (TestHarness, Pool, usize) {
    let pool = Pool::with_limit(POOL_BYTES);
    let mut world = TestHarness::new(Options { buffers: pool.clone(), ..Options::default() });
    let admin = world.connect();
    assert_eq!(world.send(admin, b"CLIENT PAUSE 1000000 WRITE\r\n"), OK);
    (world, pool, admin)
}

/// Returns the size of the input, transactions and watched keys that the pool must count,
/// according to `CLIENT LIST`.
fn listed_bytes(world: &mut TestHarness, admin: usize) -> usize {
    let list = String::from_utf8(world.send(admin, b"CLIENT LIST\r\n")).unwrap();
    let bytes_of = |line: &str| -> usize {
        let fields = line.split(' ').filter_map(|field| field.split_once('='));
        let buffers = fields.filter(|(name, _)| matches!(*name, "qbuf" | "multi-mem"));
        buffers.map(|(_, bytes)| bytes.parse::<usize>().unwrap()).sum()
    };
    list.lines().map(bytes_of).filter(|bytes| *bytes > UNREAD_BYTES_FREE).sum()
}

/// One client of the randomized test, whose writes are stalled by `CLIENT PAUSE` or `WAIT`.
struct StalledClient {
    link: usize,
    /// The requests in the fragments in which the client sends them, last fragment first.
    fragments: Vec<Vec<u8>>,
    /// The number of `SET` commands among the requests.
    writes: usize,
    /// The client disconnects after its last request, while its writes are still stalled.
    leaves: bool,
}

impl StalledClient {
    fn draw(link: usize, below: &mut impl FnMut(usize) -> usize) -> Self {
        let mut requests = Vec::new();
        if below(2) == 0 {
            let keys = Vec::from_iter((0..20).map(|byte| vec![byte; 1 + below(20_000)]));
            let mut watch: Vec<&[u8]> = vec![b"WATCH"];
            watch.extend(keys.iter().map(Vec::as_slice));
            requests.push(encode(&watch));
        }
        let leaves = below(2) == 0;
        if leaves && below(2) == 0 {
            // The fake node has only two replicas, so this command never returns.
            requests.push(b"WAIT 3 0\r\n".to_vec());
        }
        let (value_bytes, writes_max) = [(10, 5000), (20_000, 10), (300_000, 2)][below(3)];
        let writes = 1 + below(writes_max);
        requests.push(encode(&[b"SET", b"k", &vec![b'x'; value_bytes]]).repeat(writes));
        let mut fragments = Vec::new();
        for request in requests {
            let (start, end) = request.split_at(below(request.len()));
            fragments.extend([start.to_vec(), end.to_vec()]);
        }
        fragments.reverse();
        Self { link, fragments, writes, leaves }
    }
}

#[test]
fn paused_clients_count_against_the_pool_and_their_writes_run_only_if_connected() {
    for seed in 1..=100_u64 {
        let mut below = random_below(seed);
        let (mut world, pool, admin) = paused_world();
        let mut clients = Vec::from_iter(
            (0..=below(4)).map(|_| StalledClient::draw(world.connect(), &mut below)),
        );
        while clients.iter().any(|client| !client.fragments.is_empty()) {
            let at = below(clients.len());
            let client = &mut clients[at];
            let Some(fragment) = client.fragments.pop() else { continue };
            if below(2) == 0 {
                world.fake.hold();
            }
            let mut sent = world.push(client.link, &fragment);
            world.release(usize::MAX);
            sent += world.push(client.link, &fragment[sent..]);
            assert_eq!(sent, fragment.len(), "seed {seed}: the connection has stopped reading");
            world.receive(client.link);
            assert!(listed_bytes(&mut world, admin) <= pool.used(), "seed {seed}: uncounted bytes");
            if client.fragments.is_empty() && client.leaves {
                world.hang_up(client.link);
                assert!(world.is_gone(client.link), "seed {seed}: a disconnect was not noticed");
            }
        }

        let submitted = world.fake.submitted.get();
        assert_eq!(world.send(admin, b"CLIENT UNPAUSE\r\n"), OK);
        let mut writes = 0;
        for client in clients.iter().filter(|client| !client.leaves) {
            assert!(world.receive(client.link) == OK.repeat(client.writes), "seed {seed}");
            world.hang_up(client.link);
            writes += client.writes;
        }
        assert_eq!(world.fake.submitted.get() - submitted, writes, "seed {seed}");
        assert_eq!(pool.used(), 0, "seed {seed}");
    }
}

#[test]
fn the_received_writes_of_a_closed_client_run_but_its_remaining_reads_do_not() {
    const WRITES: usize = 20_000;
    let mut world = TestHarness::new(Options::default());
    let link = world.connect_with(MB);
    let reads = b"GET n\r\n".repeat(1000);
    let transaction = b"MULTI\r\nGET n\r\nINCR n\r\nEXEC\r\n";
    let pipeline = [&b"INCR n\r\n".repeat(WRITES)[..], &reads, transaction].concat();
    world.push_unsettled(link, &pipeline);
    world.hang_up(link);
    assert!(world.is_gone(link));
    assert_eq!(world.fake.submitted.get(), WRITES);
    let other = world.connect();
    assert_eq!(world.send(other, b"GET n\r\n"), b"$5\r\n20001\r\n");
}

#[test]
fn a_closed_client_is_charged_until_its_writes_are_answered() {
    let pool = Pool::with_limit(POOL_BYTES);
    let mut world = TestHarness::new(Options { buffers: pool.clone(), ..Options::default() });
    let link = world.connect();
    world.fake.hold();
    world.push(link, &encode(&[b"SET", b"k", &vec![b'x'; MB]]).repeat(3));
    world.hang_up(link);
    world.release(1);
    assert!(!world.is_gone(link) && pool.used() >= MB, "{} bytes", pool.used());
    world.release(usize::MAX);
    assert!(world.is_gone(link) && pool.used() == 0);
}

#[test]
fn paused_bulk_loads_leave_half_of_the_pool_to_others_and_complete_afterwards() {
    const WRITES: usize = 2000;
    let (mut world, pool, admin) = paused_world();
    let load = encode(&[b"SET", b"k", &vec![b'x'; 10_000]]).repeat(WRITES);
    let mut loaders = Vec::new();
    for _ in 0..10 {
        let link = world.connect();
        loaders.push((link, world.push(link, &load)));
    }
    assert!((POOL_BYTES / 4..=POOL_BYTES / 2).contains(&pool.used()), "{} bytes", pool.used());
    let echo = world.send(admin, &encode(&[b"ECHO", &vec![b'x'; 4 * MB]]));
    assert_eq!(echo.len(), "$4000000\r\n\r\n".len() + 4 * MB);
    for _ in 0..200 {
        pool.review();
        world.advance_ms(100);
    }

    assert_eq!(world.send(admin, b"CLIENT UNPAUSE\r\n"), OK);
    for (link, sent) in loaders {
        assert!(world.send(link, &load[sent..]) == OK.repeat(WRITES));
    }
    assert_eq!(pool.used(), 0);
}
