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
fn keys_expire_by_the_time_that_passed_in_sleep() {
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
