//! Tests wall clock faults. In particular, a node may lead only if its clock is known to be close
//! to the clocks of a majority.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::healing::order;
use crate::sim::{Sim, ok};

const TWO_HOURS_MS: i64 = 7_200_000;

/// Two of three nodes run, one of them with a wrong clock. Only the third node can show which clock
/// is wrong.
#[test]
fn no_leader_is_elected_before_a_majority_of_wall_clocks_agrees() {
    for seed in 0..4 {
        let mut sim = Sim::new(seed, 3);
        assert_eq!(sim.ask(2, &["SET", "k", "v", "EX", "3600"]).0, ok());
        (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
        sim.world.jump_clock(sim.host(1), TWO_HOURS_MS);
        sim.start(1);
        sim.start(2);
        sim.run_for(Duration::from_secs(5));
        assert_eq!(sim.leader(), None, "seed {seed}");
        let why = sim.status(2).trouble.unwrap();
        assert!(why.contains("does not start an election") && why.contains("clock"), "{why}");
        sim.start(3);
        sim.until("a leader", |sim| sim.leader().is_some());
        assert_ne!(sim.leader(), Some(1), "seed {seed}");
        let Frame::Int(ttl) = sim.ask(2, &["TTL", "k"]).0 else { panic!("no number") };
        assert!(ttl > 3_000, "seed {seed}: the key was to live on, but has {ttl} s left");
    }
}

/// Two voters cannot tell which clock is wrong, so both may lead.
#[test]
fn a_leader_whose_clock_is_ahead_of_the_only_other_voter_expires_no_key_early() {
    for seed in 0..4 {
        let mut sim = Sim::new(seed, 2);
        assert_eq!(sim.ask(1, &["SET", "k", "v", "EX", "3600"]).0, ok());
        let ahead = sim.leader().unwrap() % 2 + 1;
        sim.world.jump_clock(sim.host(ahead), TWO_HOURS_MS);
        sim.run_for(Duration::from_secs(2));
        assert_eq!(order(&mut sim, &format!("TRANSFER n{ahead}")), ok());
        sim.until("the node that is ahead leads", |sim| sim.leader() == Some(ahead));
        let Frame::Int(ttl) = sim.ask(ahead, &["TTL", "k"]).0 else { panic!("no number") };
        assert!((3_500..3_600).contains(&ttl), "seed {seed}: {ttl} s are left");
    }
}

/// The other nodes' clock readings were received before the jump, but still reveal it.
#[test]
fn a_node_detects_a_jump_of_its_own_clock_immediately() {
    for seed in 0..4 {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let jumped = leader % 3 + 1;
        // Members exchange clock readings once per second.
        sim.run_for(Duration::from_secs(2));
        sim.world.jump_clock(sim.host(jumped), TWO_HOURS_MS);
        sim.stop(leader, KillMode::Power);
        sim.until("a leader", |sim| sim.leader().is_some());
        assert_eq!(sim.leader(), Some(jumped % 3 + 1), "seed {seed}");
    }
}

/// The whole cluster sleeps, as on a laptop that is closed.
#[test]
fn time_during_which_all_nodes_are_suspended_counts_towards_key_expiry() {
    let mut sim = Sim::new(1, 3);
    assert_eq!(sim.ask(2, &["SET", "session", "alice", "EX", "3600"]).0, ok());
    assert_eq!(sim.ask(2, &["SET", "later", "v", "EX", "36000"]).0, ok());
    for number in 1..=3 {
        sim.world.pause(sim.host(number), Duration::from_secs(8 * 3_600), Pause::Sleep);
    }
    sim.run_for(Duration::from_secs(8 * 3_600));
    sim.until("a leader", |sim| sim.leader().is_some());
    assert_eq!(sim.ask(2, &["GET", "session"]).0, Frame::Nil);
    let Frame::Int(ttl) = sim.ask(2, &["TTL", "later"]).0 else { panic!("no number") };
    assert!((7_100..=7_200).contains(&ttl), "{ttl} s of ten hours are left after eight");
    // A timestamp may be late by a part of a millisecond.
    assert!((0..=1).contains(&sim.status(sim.leader().unwrap()).clock_ahead_ms));
}

fn number(sim: &mut Sim, node: u64, words: &[&str]) -> i64 {
    match sim.ask(node, words).0 {
        Frame::Int(number) => number,
        other => panic!("{words:?}: {other:?}"),
    }
}

/// Returns the first number of a script's reply.
fn by_script(sim: &mut Sim, node: u64, script: &str) -> i64 {
    number(sim, node, &["EVAL", &format!("return tonumber(string.match({script}, '%d+'))"), "0"])
}

/// Asserts that absolute times agree with `TIME`, and returns the deadline of the key `session`.
fn check_absolute_times(sim: &mut Sim, node: u64) -> i64 {
    let now_s = by_script(sim, node, "redis.call('TIME')[1]");
    let wall_ms = sim.world.env(sim.host(node)).unwrap().clock.wall_ms().cast_signed();
    assert!((now_s - wall_ms / 1000).abs() <= 1, "a script's TIME is {now_s}, at {wall_ms}");
    let (deadline, soon) = ((now_s + 1800).to_string(), (now_s + 3).to_string());
    assert_eq!(sim.ask(node, &["SET", "session", "v", "EXAT", &deadline]).0, ok());
    let left = number(sim, node, &["TTL", "session"]);
    assert!((1798..=1800).contains(&left), "node {node}: {left} s are left");
    assert_eq!(number(sim, node, &["EXPIRETIME", "session"]), now_s + 1800);
    sim.ask(node, &["HSET", "h", "f", "v"]);
    sim.ask(node, &["HEXPIREAT", "h", &deadline, "FIELDS", "1", "f"]);
    assert_eq!(
        by_script(sim, node, "redis.call('HEXPIRETIME', 'h', 'FIELDS', 1, 'f')[1]"),
        now_s + 1800
    );
    sim.ask(node, &["DEL", "stream"]);
    let id_ms = by_script(sim, node, "redis.call('XADD', 'stream', '*', 'f', 'v')");
    assert!((id_ms / 1000 - now_s).abs() <= 1, "a new ID is {id_ms} at {now_s}");
    assert_eq!(sim.ask(node, &["SET", "past", "v", "EXAT", &(now_s - 2).to_string()]).0, ok());
    assert_eq!(sim.ask(node, &["SET", "brief", "v", "EXAT", &soon]).0, ok());
    assert_eq!(number(sim, node, &["EXISTS", "past", "brief"]), 1);
    sim.run_for(Duration::from_secs(4));
    assert_eq!(number(sim, node, &["EXISTS", "brief"]), 0);
    now_s + 1800
}

#[test]
fn after_a_clock_step_absolute_times_follow_the_clock_and_existing_ttls_are_kept() {
    for (seed, (nodes, step_ms)) in (0..).zip([
        (1, -TWO_HOURS_MS),
        (1, 4 * TWO_HOURS_MS),
        (3, -TWO_HOURS_MS),
        (3, TWO_HOURS_MS),
    ]) {
        let mut sim = Sim::new(seed, nodes);
        assert_eq!(sim.ask(nodes, &["SET", "old", "v", "EX", "3600"]).0, ok());
        // The wall clock offset must be recorded even if the ACL user `default` has a stored
        // record.
        assert_eq!(sim.ask(nodes, &["ACL", "SETUSER", "default", "-debug"]).0, ok());
        sim.run_for(Duration::from_secs(1));
        by_script(&mut sim, nodes, "redis.call('TIME')[1] .. redis.call('INCR', 'n')");
        (1..=nodes).for_each(|number| sim.world.jump_clock(sim.host(number), step_ms));
        // Several nodes must first exchange their clock readings.
        sim.run_for(Duration::from_secs(if nodes == 1 { 0 } else { 5 }));
        let deadline = check_absolute_times(&mut sim, nodes);
        (1..=nodes).for_each(|number| sim.stop(number, KillMode::Power));
        sim.run_for(Duration::from_secs(60));
        (1..=nodes).for_each(|number| sim.start(number));
        sim.until("a leader", |sim| sim.leader().is_some());
        assert_eq!(number(&mut sim, nodes, &["EXPIRETIME", "session"]), deadline, "seed {seed}");
        let left = number(&mut sim, nodes, &["TTL", "old"]);
        assert!((3_500..=3_540).contains(&left), "seed {seed}: {left} s are left");
        check_absolute_times(&mut sim, nodes);
    }
}
