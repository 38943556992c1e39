//! Tests admission by counting writes: a bulk load is slowed instead of rejected, other clients
//! wait for a bounded part of it, and the writes of a client that has left are not started.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_api::versioned::first;
use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;

use crate::deliveries::start;
use crate::queues::Connection;
use crate::random::check_seeds;
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
/// The smallest window holds 13 values of this size.
const VALUE_BYTES: usize = 20_000;
/// The bandwidth between members, which is the bottleneck.
const BYTES_PER_SECOND: u64 = 5_000_000;

/// The replies that a loader has received, or `None` for each reply lost with its connection.
type Replies = Rc<RefCell<Vec<Option<Frame>>>>;

fn cluster(seed: u64, engine: EngineKind, shards: u16) -> Sim {
    let mut sim = Sim::of_three(seed, engine, shards, |_, config| {
        config.segment_bytes = 4 << 20;
        config.snapshot_log_bytes = 1 << 30;
    });
    sim.look_at("k");
    for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        sim.world.wire().set_rate(sim.host(from), sim.host(to), Some(BYTES_PER_SECOND));
    }
    sim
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

/// Returns the counter of a loader as a write of `bytes` sees it.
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
fn a_light_client_waits_for_a_bounded_part_of_a_bulk_load_that_sees_no_error() {
    const ROUNDS: usize = 600;
    for (seed, engine, shards) in [(1, EngineKind::Memory, 0), (2, EngineKind::Disk, 2)] {
        let mut sim = cluster(seed, engine, shards);
        let node = (sim.leader().unwrap() + seed + 1) % 3 + 1;
        let replies = load(&mut sim, node, "n", ROUNDS);
        let mut seen = 0;
        // The larger write cannot bypass the window, and needs a turn.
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
fn a_second_load_gets_half_of_the_writes_although_the_first_load_has_queued_all_of_its_own() {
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

#[test]
fn in_a_retry_storm_requests_keep_succeeding_and_most_abandoned_writes_never_start() {
    const CLIENTS: u32 = 120;
    for shards in [0, 2] {
        let mut sim = cluster(5, EngineKind::Memory, shards);
        let (succeeded, abandoned) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        for client in 0..CLIENTS {
            let (succeeded, abandoned) = (Rc::clone(&succeeded), Rc::clone(&abandoned));
            start(&mut sim, 1, move |env, addr| async move {
                env.clock.sleep(SECOND * client / CLIENTS).await;
                let mut connection = Connection::open(&env, &addr).await;
                let value = "v".repeat(10 * VALUE_BYTES);
                let timeout = async {
                    env.clock.sleep(SECOND / 2).await;
                    None
                };
                let reply = first(connection.ask(&["RPUSH", "k", &value]), timeout).await;
                let count =
                    if matches!(reply, Some(Frame::Int(_))) { succeeded } else { abandoned };
                count.update(|count| count + 1);
            });
        }
        sim.run_for(10 * SECOND);
        let (Frame::Int(applied), _) = sim.ask(1, &["LLEN", "k"]) else { panic!() };
        let (succeeded, abandoned) = (succeeded.get(), abandoned.get());
        let counts = format!("{succeeded} succeeded, {abandoned} abandoned, {applied} applied");
        assert!(abandoned >= 30 && succeeded >= 10, "{counts}");
        assert!(applied - succeeded <= abandoned / 2, "{counts}");
    }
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
fn after_an_election_under_load_all_commands_were_in_order_and_all_accounts_are_zero() {
    check_seeds("overload::after", 4, load_through_an_election);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_leaked_permit_and_a_read_that_overtakes_its_waiting_write_are_found() {
    use quorate_consensus::planted::{Planted, plant};

    for (bug, evidence) in [
        (Planted::PermitLeaksAtElection, "has leaked"),
        (Planted::ReadOvertakesWaitingWrite, "has seen"),
    ] {
        plant(Some(bug));
        let outcome = load_through_an_election(1);
        plant(None);
        assert!(outcome.as_ref().is_err_and(|it| it.contains(evidence)), "{bug:?}: {outcome:?}");
    }
}
