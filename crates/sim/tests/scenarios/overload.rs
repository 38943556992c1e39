//! Tests admission by counting writes: a bulk load is slowed instead of rejected, other clients
//! wait for a bounded part of it, and the writes of a client that has left are not started.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use quorate_api::buffers::Charge;
use quorate_api::placement::Move;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_sim::resp::Frame;
use tokio::io::AsyncWriteExt as _;

use crate::deliveries::start;
use crate::growing::{layout, three};
use crate::healing::{join, order};
use crate::queues::Connection;
use crate::random::check_seeds;
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
/// The value size, such that the smallest admission window holds 13 values.
const VALUE_BYTES: usize = 20_000;
/// The bandwidth between members, which is the bottleneck.
const BYTES_PER_SECOND: u64 = 5_000_000;

/// The replies that a loader has received, or `None` for each reply lost with its connection.
type Replies = Rc<RefCell<Vec<Option<Frame>>>>;

fn cluster(seed: u64, engine: EngineKind, shards: u16) -> Sim {
    let mut sim = Sim::of_three(seed, engine, shards, |_, config| make_log_large(config));
    sim.look_at("k");
    limit_bandwidth(&sim);
    sim
}

fn make_log_large(config: &mut Config) {
    config.segment_bytes = 4 << 20;
    config.snapshot_log_bytes = 1 << 30;
}

fn limit_bandwidth(sim: &Sim) {
    for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        sim.world.wire().set_rate(sim.host(from), sim.host(to), Some(BYTES_PER_SECOND));
    }
}

/// Starts one pipeline of `count` rounds. Each round writes a value, increments the counter
/// `{k}name`, and reads that counter.
fn load(sim: &mut Sim, node: u64, name: &str, count: usize) -> Replies {
    let replies = Replies::default();
    let (received, counter) = (Rc::clone(&replies), format!("{{k}}{name}"));
    start(sim, node, move |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        let value = "v".repeat(VALUE_BYTES);
        for _ in 0..count {
            for words in [&["SET", "k", &value][..], &["INCR", &counter], &["GET", &counter]] {
                connection.send(words).await;
            }
        }
        for _ in 0..3 * count {
            let reply = connection.hear().await;
            received.borrow_mut().push(reply);
        }
    });
    replies
}

/// Pipelines a write of `bytes` bytes and a read of the counter of the loader `name`, and returns
/// the counter's value.
fn counter_at_write(sim: &mut Sim, node: u64, name: &str, bytes: usize) -> i64 {
    let (value, counter) = ("v".repeat(bytes), format!("{{k}}{name}"));
    let replies = sim.ask_all(node, &[&["SET", "{k}own", &value], &["INCRBY", &counter, "0"]]);
    let [(first, _), (Frame::Int(count), _)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(*first, ok());
    *count
}

/// Checks that each successful read has seen exactly the increment before it.
fn check_order(replies: &Replies) -> Result<(), String> {
    for round in replies.borrow().chunks(3) {
        if let [_, Some(Frame::Int(written)), Some(read)] = round
            && !matches!(read, Frame::Error(_))
            && *read != Frame::Bulk(written.to_string())
        {
            return Err(format!("a read after increment {written} has seen {read:?}"));
        }
    }
    Ok(())
}

fn assert_no_errors(replies: &Replies) {
    let replies = replies.borrow();
    let failed = replies.iter().find(|reply| matches!(reply, None | Some(Frame::Error(_))));
    assert_eq!(failed, None);
}

#[test]
fn a_bulk_load_gets_no_error_and_delays_another_client_by_a_bounded_amount() {
    const ROUNDS: usize = 600;
    for (seed, engine, shards) in [(1, EngineKind::Memory, 0), (2, EngineKind::Disk, 2)] {
        let mut sim = cluster(seed, engine, shards);
        let node = (sim.leader().unwrap() + seed + 1) % 3 + 1;
        let replies = load(&mut sim, node, "n", ROUNDS);
        let mut seen = 0;
        // The larger write cannot bypass the admission window, and must wait for its turn.
        for bytes in [10, VALUE_BYTES].into_iter().cycle() {
            let previous =
                std::mem::replace(&mut seen, counter_at_write(&mut sim, node, "n", bytes));
            assert!(seen - previous <= 80, "seed {seed}: waited from round {previous} to {seen}");
            if replies.borrow().len() == 3 * ROUNDS {
                break;
            }
        }
        assert_no_errors(&replies);
        check_order(&replies).unwrap();
    }
}

#[test]
fn a_second_bulk_load_gets_a_fair_share_although_the_first_is_already_queued() {
    let mut sim = cluster(3, EngineKind::Memory, 0);
    let early = load(&mut sim, 1, "early", 390);
    sim.until("the first load has been sent", |_| !early.borrow().is_empty());
    let before = counter_at_write(&mut sim, 1, "early", 1);
    let late = load(&mut sim, 1, "late", 80);
    sim.until("the second load is done", |_| late.borrow().len() == 3 * 80);
    let meanwhile = i64::try_from(early.borrow().len() / 3).unwrap() - before;
    assert!((60..=200).contains(&meanwhile), "{meanwhile} rounds after round {before}");
}

#[test]
fn a_bulk_load_uses_the_full_bandwidth_of_high_latency_links_to_the_followers() {
    const ROUNDS: usize = 1000;
    for hops in [0, 1] {
        let mut sim = cluster(6, EngineKind::Memory, 0);
        for (one, two) in [(1, 2), (1, 3), (2, 3)] {
            sim.world.wire().set_distance(sim.host(one), sim.host(two), SECOND / 50);
        }
        let node = (sim.leader().unwrap() + hops - 1) % 3 + 1;
        let began = sim.world.now();
        let replies = load(&mut sim, node, "n", ROUNDS);
        sim.until("the load is done", |_| replies.borrow().len() == 3 * ROUNDS);
        let link_time =
            Duration::from_millis(1000 * (ROUNDS * VALUE_BYTES) as u64 / BYTES_PER_SECOND);
        let took = sim.world.now() - began;
        assert!(took < link_time * 5 / 4, "{took:?} instead of {link_time:?}, {hops} hops");
        assert_no_errors(&replies);
    }
}

/// A pipeline that always has as many commands outstanding as its node accepts.
struct EndlessLoad {
    is_stopped: Rc<Cell<bool>>,
    /// The number of rounds, once all their replies have arrived.
    rounds: Rc<Cell<Option<usize>>>,
    replies: Replies,
}

impl EndlessLoad {
    /// The rounds rotate over this many counters in different slots.
    const COUNTERS: usize = 8;

    fn start(sim: &mut Sim, node: u64) -> Self {
        let load =
            Self { is_stopped: Rc::default(), rounds: Rc::default(), replies: Rc::default() };
        let is_stopped = Rc::clone(&load.is_stopped);
        let rounds = Rc::clone(&load.rounds);
        let replies = Rc::clone(&load.replies);
        start(sim, node, move |env, addr| async move {
            let mut connection = Connection::open(&env, &addr).await;
            let value = "v".repeat(VALUE_BYTES);
            let mut sent = 0;
            while !is_stopped.get() {
                let counter = format!("{node}:{}", sent % Self::COUNTERS);
                let key = format!("{{{counter}}}value");
                for words in [&["SET", &key, &value][..], &["INCR", &counter], &["GET", &counter]] {
                    connection.send(words).await.expect("the connection stays open");
                }
                sent += 1;
            }
            for _ in 0..3 * sent {
                let reply = connection.hear().await;
                replies.borrow_mut().push(reply);
            }
            rounds.set(Some(sent));
        });
        load
    }

    /// Ends the load, and checks that every command has run exactly once and in order.
    fn check(self, sim: &mut Sim) {
        self.is_stopped.set(true);
        sim.until("the load is done", |_| self.rounds.get().is_some());
        assert_no_errors(&self.replies);
        check_order(&self.replies).unwrap();
        for (round, replies) in self.replies.borrow().chunks(3).enumerate() {
            let expected = i64::try_from(round / Self::COUNTERS + 1).unwrap();
            assert_eq!(replies[1], Some(Frame::Int(expected)), "round {round}");
        }
    }
}

#[test]
fn bulk_loads_see_no_error_during_the_first_split() {
    let sim = &mut three(1, 0, |_, config| make_log_large(config));
    limit_bandwidth(sim);
    let leader = sim.leader().unwrap();
    let loads = [leader, leader % 3 + 1].map(|node| EndlessLoad::start(sim, node));
    sim.run_for(SECOND / 2);
    assert_eq!(order(sim, "GROW 2"), ok());
    sim.until("the next split has begun", |sim| {
        layout(sim).map.count() > 0 && layout(sim).split.is_some()
    });
    loads.iter().for_each(|load| load.is_stopped.set(true));
    loads.into_iter().for_each(|load| load.check(sim));
    sim.until("there are two shards", |sim| layout(sim).map.count() == 2);
}

#[test]
fn bulk_loads_see_no_error_during_the_split_of_a_shard() {
    let sim = &mut three(1, 2, |_, config| make_log_large(config));
    limit_bandwidth(sim);
    let leader = sim.leader().unwrap();
    // The split starts first, because its learners cannot catch up over saturated links.
    assert_eq!(order(sim, "GROW 3"), ok());
    sim.group = ShardId::FIRST;
    sim.until("all learners have joined", |sim| {
        (1..=3).any(|it| sim.node(it).split_report().is_some_and(|split| split.learners.len() == 3))
    });
    sim.group = ShardId::ROOT;
    assert_eq!(layout(sim).map.count(), 2, "the split has ended before the loads");
    let loads = [leader, leader % 3 + 1].map(|node| EndlessLoad::start(sim, node));
    sim.until("there are three shards", |sim| layout(sim).map.count() == 3);
    loads.iter().for_each(|load| load.is_stopped.set(true));
    loads.into_iter().for_each(|load| load.check(sim));
}

#[test]
fn a_bulk_load_sees_no_error_while_a_shard_moves_away_from_its_node() {
    let sim = &mut three(1, 2, |_, config| make_log_large(config));
    (4..=6).for_each(|number| join(sim, number));
    sim.until("the new nodes report", |sim| sim.node(2).table().loads.len() == 6);
    // A new replica catches up only if its link is faster than the load.
    for from in 1..=6 {
        for to in (1..=6).filter(|to| *to != from) {
            sim.world.wire().set_rate(sim.host(from), sim.host(to), Some(2 * BYTES_PER_SECOND));
        }
    }
    limit_bandwidth(sim);
    assert!(matches!(order(sim, "BALANCE"), Frame::Array(moves) if !moves.is_empty()));
    let first_move = layout(sim).moves[0].clone();
    let node = first_move.from.as_ref().unwrap().trim_start_matches('n').parse().unwrap();
    let load = EndlessLoad::start(sim, node);
    sim.until("the shard has moved", |sim| {
        let is_same = |it: &Move| it.shard == first_move.shard && it.from == first_move.from;
        !layout(sim).moves.iter().any(is_same)
    });
    load.check(sim);
}

/// Takes all memory that the pool of node 1 grants to the default user, except for `free` bytes.
fn fill_pool(sim: &Sim, free: usize) -> Vec<Charge> {
    const BYTES: usize = 100_000;
    let pool = sim.node(1).buffers();
    pool.set_max_memory(0);
    let grow = || {
        let mut charge = pool.account().charge(0);
        let is_granted =
            charge.poll_grow(&mut Context::from_waker(Waker::noop()), BYTES).is_ready();
        (is_granted && !charge.is_overdrawn()).then_some(charge)
    };
    let mut charges = Vec::from_iter(std::iter::from_fn(grow));
    charges.truncate(charges.len() - free / BYTES);
    charges
}

#[test]
fn clients_that_half_close_on_a_busy_node_get_all_their_writes_executed() {
    const CLIENTS: usize = 40;
    for has_memory in [true, false] {
        let mut sim = cluster(7, EngineKind::Memory, 0);
        let _charges = (!has_memory).then(|| fill_pool(&sim, 1 << 20));
        let replies = Replies::default();
        for _ in 0..CLIENTS {
            let replies = Rc::clone(&replies);
            start(&mut sim, 1, move |env, addr| async move {
                let mut connection = Connection::open(&env, &addr).await;
                connection.send(&["SET", "k", &"v".repeat(15 * VALUE_BYTES)]).await;
                connection.stream.shutdown().await.unwrap();
                let reply = connection.hear().await;
                replies.borrow_mut().push(reply);
            });
        }
        let began = sim.world.now();
        sim.until("all are answered", |_| replies.borrow().len() == CLIENTS);
        assert_no_errors(&replies);
        assert!(sim.world.now() - began > 2 * SECOND, "the node was not busy");
    }
}

#[test]
fn clients_that_write_and_close_beside_a_bulk_load_get_all_their_writes_executed() {
    const CLIENTS: u32 = 12;
    const WRITES: u32 = 40;
    for (shards, reply_mode) in [(0, "ON"), (0, "OFF"), (2, "ON")] {
        let mut sim = cluster(7, EngineKind::Memory, shards);
        let loaded = load(&mut sim, 1, "n", 500);
        sim.until("the load has begun", |_| loaded.borrow().len() >= 30);
        for client in 0..CLIENTS {
            let host = start(&mut sim, 1, move |env, addr| async move {
                env.clock.sleep(SECOND / 10 * (client + 1)).await;
                let mut connection = Connection::open(&env, &addr).await;
                // An unread reply turns the close into a reset. The other clients close first, and
                // the replies to their writes then cause the reset.
                let has_unread_reply = client % 2 == 1;
                if has_unread_reply {
                    connection.send(&["PING"]).await;
                }
                if reply_mode == "OFF" {
                    connection.send(&["CLIENT", "REPLY", "OFF"]).await;
                }
                for _ in 0..WRITES {
                    let log = format!("{{k}}log{client}");
                    connection.send(&["RPUSH", &log, &"v".repeat(1000)]).await;
                }
                if has_unread_reply {
                    env.clock.sleep(SECOND / 100).await;
                }
            });
            // A reset must not overtake a late packet, which the node would then never receive.
            sim.world.wire().set_distance(host, sim.host(1), Duration::from_millis(1));
        }
        sim.run_for(10 * SECOND);
        let length = |client| sim.ask(1, &["LLEN", &format!("{{k}}log{client}")]).0;
        let expected = vec![Frame::Int(WRITES.into()); CLIENTS as usize];
        let lengths = Vec::from_iter((0..CLIENTS).map(length));
        assert_eq!(lengths, expected, "{shards} shards, CLIENT REPLY {reply_mode}");
    }
}

#[test]
fn a_killed_connection_starts_no_more_writes_although_no_other_client_waits() {
    const ROUNDS: usize = 600;
    for (shards, node) in [(0, 1), (2, 1), (2, 2)] {
        let mut sim = cluster(7, EngineKind::Memory, shards);
        let replies = load(&mut sim, node, "killed", ROUNDS);
        sim.until("the load has begun", |_| replies.borrow().len() >= 30);
        let killed = sim.ask(node, &["CLIENT", "KILL", "TYPE", "normal"]).0;
        assert!(matches!(killed, Frame::Int(1..)), "{killed:?}");
        // This write follows all writes that had started.
        let at_kill = counter_at_write(&mut sim, node, "killed", 1);
        sim.run_for(10 * SECOND);
        assert_eq!(counter_at_write(&mut sim, node, "killed", 1), at_kill, "{shards} shards");
    }
}

/// An entry is slightly larger than its writes. Some of these sizes leave enough space in the
/// current segment for the next write, but not for its entry.
#[test]
fn a_write_at_the_end_of_a_log_segment_waits_for_the_next_segment() {
    for seed in 1..4 {
        let mut sim = Sim::with(seed, 1, |_| (), |_, _| (), |_| ());
        // The next segment is missing only now and then, so each size is written many times.
        let sizes = (99_960..100_040).step_by(4).flat_map(|bytes| [bytes; 30]);
        for bytes in sizes {
            let (reply, _) = sim.ask(1, &["SET", "k", &"v".repeat(bytes)]);
            assert_eq!(reply, ok(), "seed {seed}, {bytes} bytes");
        }
    }
}

#[test]
fn a_stall_of_all_disks_delays_writes_and_fails_none() {
    let mut sim = Sim::new(4, 3);
    (1..=3).for_each(|node| sim.world.disk(sim.host(node)).slow(30_000));
    let writes = [1, 2, 3].map(|node| sim.begin(node, &[&["SET", "k", "v"]]));
    sim.run_for(SECOND);
    (1..=3).for_each(|node| sim.world.disk(sim.host(node)).repair());
    for write in writes {
        let (reply, took) = sim.answers(write).remove(0);
        assert_eq!(reply, ok());
        assert!(took > 3 * SECOND, "the stall took only {took:?}");
    }
}

/// Starts `per_second` clients in each of `seconds`. Each client sends one large write, and closes
/// its connection after `timeout`. Returns when each successful client has started.
fn storm(sim: &mut Sim, per_second: u32, seconds: u32, timeout: Duration) -> Vec<Duration> {
    let succeeded = Rc::<RefCell<Vec<Duration>>>::default();
    for client in 0..per_second * seconds {
        let succeeded = Rc::clone(&succeeded);
        start(sim, 1, move |env, addr| async move {
            let delay = SECOND * client / per_second;
            env.clock.sleep(delay).await;
            let mut connection = Connection::open(&env, &addr).await;
            let value = "v".repeat(10 * VALUE_BYTES);
            let timeout = async {
                env.clock.sleep(timeout).await;
                None
            };
            let reply = first(connection.ask(&["RPUSH", "k", &value]), timeout).await;
            if matches!(reply, Some(Frame::Int(_))) {
                succeeded.borrow_mut().push(delay);
            }
        });
    }
    sim.run_for(10 * SECOND);
    succeeded.take()
}

#[test]
fn in_a_retry_storm_requests_keep_succeeding_and_most_abandoned_writes_never_start() {
    const CLIENTS: u32 = 120;
    for shards in [0, 2] {
        let mut sim = cluster(5, EngineKind::Memory, shards);
        let succeeded = i64::try_from(storm(&mut sim, CLIENTS, 1, SECOND / 2).len()).unwrap();
        let (Frame::Int(applied), _) = sim.ask(1, &["LLEN", "k"]) else { panic!() };
        let abandoned = i64::from(CLIENTS) - succeeded;
        let counts = format!("{succeeded} succeeded, {abandoned} abandoned, {applied} applied");
        assert!(abandoned >= 30 && succeeded >= 10, "{counts}");
        assert!(applied - succeeded <= abandoned / 2, "{counts}");
    }
}

#[test]
fn requests_keep_succeeding_at_twentyfold_overload_with_a_full_buffer_pool() {
    /// The writes per second that the links can carry.
    const CAPACITY: u32 = 25;
    let mut sim = cluster(8, EngineKind::Memory, 0);
    let _charges = fill_pool(&sim, 8 << 20);
    let succeeded = storm(&mut sim, 20 * CAPACITY, 3, SECOND / 2);
    let in_last_two_seconds = succeeded.iter().filter(|at| at.as_secs() >= 1).count();
    assert!(in_last_two_seconds >= 2 * CAPACITY as usize * 2 / 5, "{succeeded:?}");
}

/// Cuts off the leader during loads on all nodes.
fn load_through_an_election(seed: u64) -> Result<(), String> {
    const ROUNDS: usize = 100;
    let mut sim = cluster(seed, EngineKind::Memory, if seed.is_multiple_of(2) { 2 } else { 0 });
    let leader = sim.leader().unwrap();
    let loads = [1, 2, 3].map(|node| load(&mut sim, node, &node.to_string(), ROUNDS));
    sim.run_for(Duration::from_millis(100 + 37 * seed % 200));
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    others.iter().for_each(|other| sim.cut_both_ways(leader, *other));
    sim.run_for(if seed.is_multiple_of(3) { SECOND } else { 5 * SECOND });
    others.iter().for_each(|other| sim.heal_both_ways(leader, *other));
    sim.until("all is answered", |_| loads.iter().all(|it| it.borrow().len() == 3 * ROUNDS));
    sim.run_for(5 * SECOND);
    loads.iter().try_for_each(check_order)?;
    for number in 1..=3 {
        let node = sim.node(number);
        let left = (node.admitted_cost(), node.buffers().used());
        if left != (0, 0) {
            return Err(format!("node {number} has leaked {left:?} of its window and buffers"));
        }
    }
    Ok(())
}

#[test]
fn an_election_under_load_reorders_no_command_and_leaks_no_permit_or_buffer() {
    check_seeds(4, load_through_an_election);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_leaked_permit_and_a_read_that_overtakes_its_waiting_write_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for (bug, evidence) in [
        (PlantedBug::PermitLeaksAtElection, "has leaked"),
        (PlantedBug::ReadOvertakesWaitingWrite, "has seen"),
    ] {
        plant(Some(bug));
        let outcome = load_through_an_election(1);
        plant(None);
        assert!(outcome.as_ref().is_err_and(|it| it.contains(evidence)), "{bug:?}: {outcome:?}");
    }
}
