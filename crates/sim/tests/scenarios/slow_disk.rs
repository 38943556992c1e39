//! Tests that leadership moves away from a node with a slow disk and does not return while the disk
//! is slow. A slow disk must not cause any request to be rejected.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{LONG, PendingReplies, Sim, ok};

/// The factor by which jobs on worker threads are slowed down.
const SLOW: u32 = 4_000;

fn keep_writing(sim: &mut Sim, through: u64, rounds: u32) {
    for _ in 0..rounds {
        // The answer does not matter: this only gives the disk something to do.
        sim.ask(through, &["SET", "k", "v"]);
    }
}

#[test]
fn leadership_leaves_a_slow_disk_and_does_not_come_back_while_it_is_slow() {
    for seed in 1..4 {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let other = leader % 3 + 1;
        sim.world.disk(sim.host(leader)).slow(SLOW);
        let began = sim.world.now();
        while sim.leader() == Some(leader) || sim.leader().is_none() {
            assert!(sim.world.now() - began < LONG, "seed {seed}: node {leader} keeps the lead");
            keep_writing(&mut sim, other, 1);
        }
        // A write is fast again, because a majority has fast disks.
        let (answer, took) = sim.ask(other, &["SET", "k", "w"]);
        assert_eq!(answer, ok(), "seed {seed}");
        assert!(took < Duration::from_millis(300), "seed {seed}: {took:?}");
        assert!(sim.status(leader).disk_slow.is_some(), "seed {seed}");
        let until = sim.world.now() + Duration::from_secs(15);
        while sim.world.now() < until {
            keep_writing(&mut sim, other, 1);
            sim.run_for(Duration::from_millis(200));
            assert_ne!(sim.leader(), Some(leader), "seed {seed}");
        }
    }
}

/// The node begins as a follower or as the leader. A leader has already proposed the first renewal
/// when it notices the stall.
#[test]
fn a_node_with_a_stalled_disk_forwards_lease_keepalives_to_the_leader() {
    for seed in 1..9 {
        let engine = if seed > 4 { EngineKind::Disk } else { EngineKind::Memory };
        let mut sim = Sim::with(seed, 3, move |spec| spec.engine = engine, |_, _| (), |_| ());
        let leader = sim.leader().unwrap();
        let stalled = if seed % 2 == 0 { leader } else { leader % 3 + 1 };
        let granted = sim.ask(stalled, &["VKV.LEASE", "GRANT", "5", "ID", "7"]).0;
        sim.world.disk(sim.host(stalled)).set_latency(Duration::from_secs(40));
        for _ in 0..20 {
            let (renewed, took) = sim.ask(stalled, &["VKV.LEASE", "KEEPALIVE", "7"]);
            assert_eq!(renewed, granted, "seed {seed}");
            assert!(took < Duration::from_secs(2), "seed {seed}: {took:?}");
            sim.run_for(Duration::from_secs(1));
        }
    }
}

#[test]
fn a_disk_stall_during_an_election_delays_commands_and_fails_none() {
    const STALL: Duration = Duration::from_secs(5);
    for (seed, stalled_disks) in [(1, 1), (2, 2), (3, 1), (4, 2)] {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let survivors = [leader % 3 + 1, (leader + 1) % 3 + 1];
        for node in &survivors[..stalled_disks] {
            sim.world.disk(sim.host(*node)).set_latency(STALL);
        }
        sim.stop(leader, KillMode::Process);
        let mut asked = Vec::new();
        for _ in 0..8 {
            sim.run_for(STALL / 10);
            asked.extend(
                survivors.map(|node| sim.begin(node, &[&["SET", "k", "v"], &["GET", "k"]])),
            );
        }
        assert!(!asked.iter().any(PendingReplies::is_answered), "seed {seed}");
        for node in survivors {
            sim.world.disk(sim.host(node)).set_latency(Duration::ZERO);
        }
        for asked in asked {
            let replies = Vec::from_iter(sim.answers(asked).into_iter().map(|(reply, _)| reply));
            assert_eq!(replies, [ok(), Frame::Bulk("v".to_owned())], "seed {seed}");
        }
    }
}

/// A latency that is too low for an immediate leadership transfer.
const DEGRADED: Duration = Duration::from_millis(100);

/// Writes through node 1 for `seconds`, and returns how often the term has changed.
fn elections_within(sim: &mut Sim, seconds: u64) -> u64 {
    let term = sim.status(1).term;
    let until = sim.world.now() + Duration::from_secs(seconds);
    while sim.world.now() < until {
        keep_writing(sim, 1, 1);
        sim.run_for(Duration::from_millis(100));
    }
    sim.status(1).term - term
}

#[test]
fn leadership_leaves_a_degraded_disk_and_the_balancer_does_not_move_it_back() {
    for (seed, shards) in [(1, 0), (2, 0), (3, 3)] {
        let mut sim = Sim::of_three(seed, EngineKind::Memory, shards, |_, _| ());
        sim.look_at("k");
        elections_within(&mut sim, 10);
        let leader = sim.leader().unwrap();
        sim.world.disk(sim.host(leader)).set_latency(DEGRADED);
        assert_eq!(elections_within(&mut sim, 4), 0, "seed {seed}");
        assert_ne!(elections_within(&mut sim, 8), 0, "seed {seed}");
        for _ in 0..30 {
            elections_within(&mut sim, 1);
            assert_ne!(sim.leader(), Some(leader), "seed {seed}");
        }
        let trouble = sim.status(leader).disk_slow.unwrap();
        assert!(trouble.contains("longer than on another voter"), "seed {seed}: {trouble}");
        sim.world.disk(sim.host(leader)).set_latency(Duration::ZERO);
        elections_within(&mut sim, 12);
        assert_eq!(sim.status(leader).disk_slow, None, "seed {seed}");
    }
}

#[test]
fn leadership_stays_if_all_disks_are_equally_slow() {
    let mut sim = Sim::new(1, 3);
    for node in 1..=3 {
        sim.world.disk(sim.host(node)).set_latency(DEGRADED);
    }
    assert_eq!(elections_within(&mut sim, 30), 0);
    assert!(sim.statuses().iter().all(|status| status.disk_slow.is_none()));
}

#[test]
fn leadership_does_not_circulate_if_the_disk_of_every_leader_degrades() {
    let mut sim = Sim::new(1, 3);
    let mut elections = 0;
    for _ in 0..90 {
        for node in 1..=3 {
            let latency = if sim.leader() == Some(node) { DEGRADED } else { Duration::ZERO };
            sim.world.disk(sim.host(node)).set_latency(latency);
        }
        elections += elections_within(&mut sim, 1);
    }
    assert!((1..=3).contains(&elections), "{elections}");
}

/// After a start, the log begins with a small segment while the next one is still being created.
#[test]
fn a_large_write_right_after_startup_waits_for_a_large_enough_log_segment() {
    for seed in 1..4 {
        let mut sim =
            Sim::with(seed, 1, |_| (), |_, config| config.segment_bytes = 64 * 1024, |_| ());
        sim.stop(1, KillMode::Process);
        sim.world.disk(sim.host(1)).slow(80);
        sim.start(1);
        sim.until("it leads", |sim| sim.leader() == Some(1));
        let (answer, took) = sim.ask(1, &["SET", "large", &"v".repeat(40_000)]);
        assert_eq!(answer, ok(), "seed {seed}, after {took:?}");
        assert!(took > Duration::from_millis(30), "seed {seed}: the segment was there already");
    }
}
