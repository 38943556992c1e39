//! Tests two replication optimizations, neither of which may noticeably delay a client. The leader
//! defers sending entries to the follower that it does not need for a quorum, and the other
//! follower writes its entries directly on its event loop.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::sim::{Sim, ok};

const HEARTBEAT: Duration = Duration::from_millis(90);

/// Sends `count` writes to the leader from one client, which pauses after each reply.
fn write_alone(sim: &mut Sim, leader: u64, count: u64) {
    for _ in 0..count {
        assert_eq!(sim.ask(leader, &["SET", "k", "v"]).0, ok());
        sim.run_for(Duration::from_millis(5));
    }
}

/// Creates three members and sends some writes. Also returns the leader and the followers.
fn busy(seed: u64) -> (Sim, u64, [u64; 2]) {
    let mut sim = Sim::new(seed, 3);
    sim.run_for(Duration::from_secs(3));
    let leader = sim.leader().unwrap();
    write_alone(&mut sim, leader, 40);
    (sim, leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[test]
fn a_sequential_write_needs_about_two_syncs_in_a_cluster_of_three() {
    // A slow sync on the follower that receives entries first causes additional syncs, so the count
    // varies by seed.
    let syncs = [1, 2, 3, 4, 5].map(syncs_of_200_lone_writes);
    eprintln!("syncs with the seeds 1 to 5: {syncs:?}");
    assert!(syncs.iter().sum::<u64>() <= 5 * 470);
}

/// Counts the syncs of 200 sequential writes. Also checks that both followers have applied the last
/// write after one heartbeat.
fn syncs_of_200_lone_writes(seed: u64) -> u64 {
    let (mut sim, leader, followers) = busy(seed);
    let syncs = |sim: &Sim| sim.statuses().iter().map(|status| status.fsyncs).sum::<u64>();
    let before = syncs(&sim);
    write_alone(&mut sim, leader, 200);
    let count = syncs(&sim) - before;
    // By default, the network delays a few messages by up to two heartbeats.
    for follower in followers {
        let latency = Duration::from_micros(500);
        sim.world.wire().set_distance(sim.host(leader), sim.host(follower), latency);
    }
    sim.run_for(3 * HEARTBEAT);
    write_alone(&mut sim, leader, 10);
    let applied = sim.status(leader).applied;
    sim.run_for(HEARTBEAT + Duration::from_millis(25));
    assert!(followers.iter().all(|follower| sim.status(*follower).applied >= applied));
    count
}

/// Returns the median latency of a write when the follower that receives entries first has just
/// stopped.
fn write_without_the_prompt_follower() -> Duration {
    let (mut sim, leader, followers) = busy(2);
    // After one follower was paused, the other one receives entries first.
    let times = followers.iter().cycle().take(11).map(|follower| {
        sim.world.pause(sim.host(*follower), 2 * HEARTBEAT, Pause::Process);
        let (reply, took) = sim.ask(leader, &["SET", "k", "v"]);
        assert_eq!(reply, ok());
        sim.run_for(2 * HEARTBEAT);
        write_alone(&mut sim, leader, 3);
        took
    });
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times[times.len() / 2]
}

const MOMENT: Duration = Duration::from_millis(12);

#[test]
fn a_commit_does_not_wait_for_a_heartbeat_if_the_faster_follower_stops() {
    let took = write_without_the_prompt_follower();
    assert!(took < MOMENT, "{took:?}");
}

#[test]
fn the_wait_command_and_user_changes_do_not_wait_for_a_heartbeat() {
    let (mut sim, leader, _) = busy(3);
    let pipelines: [&[&[&str]]; 2] =
        [&[&["SET", "k", "v"], &["WAIT", "2", "0"]], &[&["ACL", "SETUSER", "someone", "on"]]];
    for commands in pipelines {
        let mut times = [0, 1, 2, 3, 4, 5, 6].map(|nth| {
            // Wait until the leader no longer treats any follower as having clients.
            sim.run_for(Duration::from_millis(1200 + 13 * nth));
            write_alone(&mut sim, leader, 3);
            let asked = sim.begin(leader, commands);
            sim.answers(asked).pop().unwrap().1
        });
        times.sort_unstable();
        assert!(times[3] < MOMENT, "{commands:?}: {times:?}");
    }
}

/// Returns true if the leader keeps its term and serves a read while all disks hang for seconds.
fn reads_go_on_while_all_disks_hang(seed: u64) -> bool {
    let (sim, leader, _) = busy(seed);
    reads_go_on_while_disks_hang(sim, leader)
}

fn reads_go_on_while_disks_hang(mut sim: Sim, leader: u64) -> bool {
    let term = sim.status(leader).term;
    (1..=3).for_each(|node| sim.world.disk(sim.host(node)).slow(200_000));
    let _write = sim.begin(leader, &[&["SET", "other", "v"]]);
    sim.run_for(Duration::from_secs(2));
    let read = sim.begin(leader, &[&["GET", "k"]]);
    sim.run_for(Duration::from_millis(200));
    read.so_far() == [Frame::Bulk("v".to_owned())] && sim.status(leader).term == term
}

#[test]
fn the_leader_stays_and_answers_reads_while_all_disks_hang() {
    (1..6).for_each(|seed| assert!(reads_go_on_while_all_disks_hang(seed), "seed {seed}"));
}

#[test]
fn the_last_follower_answers_heartbeats_while_its_disk_hangs() {
    let (mut sim, leader, [stopped, _]) = busy(1);
    sim.stop(stopped, KillMode::Process);
    write_alone(&mut sim, leader, 40);
    assert!(reads_go_on_while_disks_hang(sim, leader));
}

#[test]
fn subscribers_of_both_followers_hear_of_a_write_without_waiting_for_a_heartbeat() {
    let (mut sim, leader, followers) = busy(4);
    assert_eq!(sim.ask(leader, &["CONFIG", "SET", "notify-keyspace-events", "KA"]).0, ok());
    let listening = followers.map(|node| sim.begin(node, &[&["SUBSCRIBE", "__keyspace@0__:k"]]));
    sim.run_for(Duration::from_secs(2));
    let is_late = |written: &usize| {
        write_alone(&mut sim, leader, 1);
        listening.iter().any(|heard| heard.so_far().len() <= *written)
    };
    let late = (1..=40).filter(is_late).count();
    assert!(late < 10, "{late} of 40");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_in_deferred_replication_and_event_loop_log_writes_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    plant(Some(PlantedBug::OverdueBundleWaits));
    assert!(write_without_the_prompt_follower() >= MOMENT);
    plant(Some(PlantedBug::SpareWritesOnLoop));
    assert!(!(1..6).all(reads_go_on_while_all_disks_hang));
    plant(None);
}
