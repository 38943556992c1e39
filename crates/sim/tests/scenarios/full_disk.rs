//! Tests that a node with a full disk keeps serving reads, rejects writes, and recovers as soon as
//! space is available.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{LONG, Sim, is_not_applied, ok};

/// The number of concurrent writers, which keep entries in flight when the engine stops accepting
/// more.
const WRITERS: usize = 8;

#[test]
fn a_leader_whose_engine_is_out_of_space_still_serves_reads() {
    for seed in 1..6 {
        let mut sim = Sim::with(
            seed,
            1,
            |spec| {
                spec.engine = EngineKind::Disk;
                // The engine runs out of space long before the log.
                spec.sizes.segment_bytes = 1024 * 1024;
            },
            |_, _| (),
            |_| (),
        );
        assert_eq!(sim.ask(1, &["SET", "before", "v"]).0, ok());
        sim.world.disk(sim.host(1)).fill(0);
        for writer in 0..WRITERS {
            sim.write_on(1, &format!("k{writer}"));
        }
        sim.until("the node takes no more", |sim| sim.status(1).read_only.is_some());
        let (refused, _) = sim.ask(1, &["SET", "refused", "v"]);
        assert!(is_not_applied(&refused), "seed {seed}: {refused:?}");
        let (answer, took) = sim.ask(1, &["GET", "before"]);
        assert_eq!(answer, Frame::Bulk("v".to_owned()), "seed {seed}");
        assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");

        sim.world.disk(sim.host(1)).repair();
        let repaired = sim.world.now();
        while sim.ask(1, &["SET", "after", "v"]).0 != ok() {
            assert!(sim.world.now() - repaired < LONG, "seed {seed}");
            sim.run_for(Duration::from_millis(100));
        }
    }
}

#[test]
fn the_largest_write_that_a_full_disk_accepts_leaves_space_for_deletions() {
    // A rejection affects later writes, so each step of the binary search uses a new node.
    let (mut accepted, mut rejected) = (0, 256 * 1024);
    while rejected - accepted > 64 {
        let mut sim = Sim::with(1, 1, |_| (), |_, _| (), |_| ());
        sim.world.disk(sim.host(1)).fill(0);
        while sim.status(1).read_only.is_none() {
            assert_eq!(sim.ask(1, &["SET", "k", &"v".repeat(10_000)]).0, ok());
        }
        let bytes = usize::midpoint(accepted, rejected);
        if sim.ask(1, &["SET", "k", &"v".repeat(bytes)]).0 != ok() {
            rejected = bytes;
            continue;
        }
        accepted = bytes;
        let (answer, _) = sim.ask(1, &["DEL", "k", &"absent".repeat(100)]);
        assert_eq!(answer, Frame::Int(1), "after {bytes} bytes");
    }
    assert!(accepted > 100_000, "{accepted}");
}

/// The member needs a snapshot, but has no space for one. It behaves as if it had no space for
/// another entry.
#[test]
fn a_member_without_space_for_a_snapshot_forwards_reads_and_refuses_writes_and_backups() {
    for seed in 1..4 {
        let (mut sim, leader, away) = with_member_without_space(seed);
        let (answer, took) = sim.ask(away, &["GET", "last"]);
        assert_eq!(answer, Frame::Bulk("acknowledged".to_owned()), "seed {seed}");
        assert!(took < Duration::from_secs(2), "seed {seed}: {took:?}");
        let (refused, _) = sim.ask(away, &["SET", "refused", "v"]);
        assert!(is_not_applied(&refused), "seed {seed}: {refused:?}");
        let backup = sim.back_up(away);
        assert!(backup.is_err(), "seed {seed}: it would hold what was there before");

        sim.world.disk(sim.host(away)).repair();
        sim.until("it has caught up", |sim| sim.status(away).applied >= sim.status(leader).applied);
        assert_eq!(sim.ask(away, &["SET", "after", "v"]).0, ok(), "seed {seed}");
        assert!(sim.back_up(away).is_ok(), "seed {seed}");
    }
}

/// After the restart, the log's size limit is computed from the full disk, so the log attempts no
/// allocation that could fail.
#[test]
fn a_follower_that_restarts_with_a_full_disk_forwards_reads() {
    for (seed, engine) in (1..7).zip([EngineKind::Memory, EngineKind::Disk].into_iter().cycle()) {
        // The leader keeps its log, so the follower is sent entries instead of a snapshot.
        let keep_log = |_: &NodeSpec, config: &mut Config| config.snapshot_log_bytes = 64 << 20;
        let mut sim = Sim::with(seed, 3, move |spec| spec.engine = engine, keep_log, |_| ());
        let leader = sim.leader().unwrap();
        let follower = leader % 3 + 1;
        sim.world.disk(sim.host(follower)).fill(0);
        let value = "v".repeat(100_000);
        for _ in 0..30 {
            assert_eq!(sim.ask(leader, &["SET", "large", &value]).0, ok());
        }
        sim.stop(follower, KillMode::Process);
        sim.world.disk(sim.host(follower)).fill(0);
        sim.start(follower);
        sim.until("it knows the leader", |sim| {
            sim.statuses().iter().filter(|status| status.leader != 0).count() == 3
        });
        for round in 0..5 {
            let value = round.to_string();
            assert_eq!(sim.ask(leader, &["SET", "last", &value]).0, ok());
            let (answer, took) = sim.ask(follower, &["GET", "last"]);
            assert_eq!(answer, Frame::Bulk(value), "seed {seed}");
            assert!(took < Duration::from_secs(3), "seed {seed}: {took:?}");
        }

        sim.world.disk(sim.host(follower)).repair();
        let applied = sim.status(leader).applied;
        sim.until("it has caught up", |sim| sim.status(follower).applied >= applied);
    }
}

/// The remaining voter wins the election with the full member's vote, but can commit nothing.
#[test]
fn commands_fail_promptly_if_one_voter_is_down_and_another_is_full() {
    for seed in 1..4 {
        let (mut sim, leader, full) = with_member_without_space(seed);
        let healthy = 6 - leader - full;
        sim.stop(leader, KillMode::Process);
        sim.until("the healthy voter is elected", |sim| sim.leader() == Some(healthy));
        sim.run_for(Duration::from_secs(5));
        for command in [&["GET", "last"][..], &["DEL", "last"]] {
            let (answer, took) = sim.ask(healthy, command);
            assert!(is_not_applied(&answer), "seed {seed}: {answer:?}");
            assert!(format!("{answer:?}").contains("full disk"), "seed {seed}: {answer:?}");
            assert!(took < Duration::from_secs(4), "seed {seed}: {took:?}");
        }

        sim.world.disk(sim.host(full)).repair();
        let repaired = sim.world.now();
        while sim.ask(healthy, &["SET", "after", "v"]).0 != ok() {
            assert!(sim.world.now() - repaired < LONG, "seed {seed}");
            sim.run_for(Duration::from_millis(100));
        }
    }
}

#[test]
fn lease_keepalives_through_a_follower_with_a_full_disk_survive_a_leader_change() {
    for seed in 1..4 {
        let (mut sim, leader, full) = with_member_without_space(seed);
        let granted = sim.ask(leader, &["VKV.LEASE", "GRANT", "5", "ID", "7"]).0;
        for round in 0..10 {
            if round == 5 {
                // Restart the old leader at once, because the remaining members cannot commit while
                // one of them has a full disk.
                sim.stop(leader, KillMode::Process);
                sim.start(leader);
            }
            let (renewed, _) = sim.ask(full, &["VKV.LEASE", "KEEPALIVE", "7"]);
            assert!(renewed == granted || round == 5, "seed {seed}, round {round}: {renewed:?}");
            sim.run_for(Duration::from_secs(1));
        }
    }
}

#[test]
fn a_leader_rejects_writes_at_once_if_one_follower_is_down_and_the_other_is_full() {
    for seed in 1..4 {
        let (mut sim, leader, full) = with_member_without_space(seed);
        let healthy = 6 - leader - full;
        sim.stop(healthy, KillMode::Process);
        let first = sim.begin(leader, &[&["SET", "first", "v"]]);
        sim.run_for(Duration::from_secs(2));
        let (answer, took) = sim.ask(leader, &["SET", "second", "v"]);
        assert!(is_not_applied(&answer), "seed {seed}: {answer:?}");
        let names_the_cause = format!("{answer:?}").contains("a follower whose disk is full");
        assert!(names_the_cause, "seed {seed}: {answer:?}");
        assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");
        let deletion = sim.begin(leader, &[&["DEL", "last"]]);
        for (command, outcome) in [(first, "UNKNOWN"), (deletion, "nothing was changed")] {
            let (answer, took) = sim.answers(command).remove(0);
            assert!(format!("{answer:?}").contains(outcome), "seed {seed}: {answer:?}");
            assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
        }

        sim.start(healthy);
        let applied = sim.status(leader).applied;
        sim.until("commits resume", |sim| sim.status(leader).applied > applied);
        assert_eq!(sim.ask(leader, &["SET", "third", "v"]).0, ok(), "seed {seed}");
    }
}

#[test]
fn no_write_through_a_follower_fails_while_a_full_leader_hands_over() {
    for (seed, engine) in (1..7).zip([EngineKind::Memory, EngineKind::Disk].into_iter().cycle()) {
        let mut sim = Sim::with(seed, 3, move |spec| spec.engine = engine, |_, _| (), |_| ());
        let leader = sim.leader().unwrap();
        sim.world.disk(sim.host(leader)).fill(0);
        let (value, began) = ("v".repeat(10_000), sim.world.now());
        while sim.leader() == Some(leader) {
            assert!(sim.world.now() - began < LONG, "seed {seed}");
            assert_eq!(sim.ask(leader % 3 + 1, &["SET", "k", &value]).0, ok(), "seed {seed}");
        }
    }
}

/// The follower can't store the entry that deletes the data.
#[test]
fn a_follower_whose_state_has_filled_its_disk_recovers_after_the_data_is_deleted() {
    for (seed, leader_engine) in [(1, EngineKind::Memory), (2, EngineKind::Disk)] {
        // The follower's disk is too full to store the log entry that deletes the data.
        let keep_log = |_: &NodeSpec, config: &mut Config| config.snapshot_log_bytes = 256 << 20;
        let (leader, follower) = (1, 2);
        let set_engine = move |spec: &mut NodeSpec| {
            spec.engine = if spec.number == leader { leader_engine } else { EngineKind::Memory };
        };
        let mut sim = Sim::with(seed, 3, set_engine, keep_log, |_| ());
        assert_eq!(sim.leader(), Some(leader));
        sim.world.disk(sim.host(follower)).fill(8 << 20);
        sim.run_for(Duration::from_secs(45));
        let value = "v".repeat(100_000);
        for key in 0..150 {
            assert_eq!(sim.ask(leader, &["SET", &key.to_string(), &value]).0, ok());
        }
        sim.run_for(Duration::from_secs(20));
        assert!(sim.status(follower).applied < sim.status(leader).applied, "seed {seed}");

        assert_eq!(sim.ask(leader, &["FLUSHALL"]).0, ok());
        let applied = sim.status(leader).applied;
        sim.until("it has caught up", |sim| sim.status(follower).applied >= applied);
        sim.until("it accepts writes", |sim| sim.status(follower).read_only.is_none());
        assert_eq!(sim.ask(follower, &["SET", "after", "v"]).0, ok(), "seed {seed}");
    }
}

/// The entry that no longer fits on the follower's disk pops a job for the follower's client.
#[test]
fn a_full_disk_follower_loses_no_popped_element_and_its_blpop_clients_are_skipped() {
    let (leader, follower) = (1, 2);
    // Only the follower never compacts its log.
    let size_logs = move |spec: &NodeSpec, config: &mut Config| {
        config.snapshot_log_bytes = if spec.number == follower { 256 << 20 } else { 1 << 20 };
    };
    let mut sim = Sim::with(1, 3, |spec| spec.engine = EngineKind::Memory, size_logs, |_| ());
    assert_eq!(sim.leader(), Some(leader));
    sim.world.disk(sim.host(follower)).fill(8 << 20);
    sim.run_for(Duration::from_secs(45));
    let first_in_line = sim.begin(follower, &[&["BLPOP", "later", "0"]]);
    let value = "v".repeat(100_000);
    let undelivered = (0..150).find_map(|key| {
        let worker = sim.begin(follower, &[&["BLPOP", "jobs", "0"]]);
        sim.run_for(Duration::from_millis(200));
        let set = ["SET", &key.to_string(), &value];
        sim.ask_all(leader, &[&["MULTI"], &set, &["RPUSH", "jobs", "job"], &["EXEC"]]);
        sim.run_for(Duration::from_secs(2));
        (!worker.is_answered()).then_some(worker)
    });
    let undelivered = undelivered.expect("the disk fills up");
    assert_eq!(sim.ask(leader, &["LLEN", "jobs"]).0, Frame::Int(0));

    sim.run_for(Duration::from_secs(5));
    let second_in_line = sim.begin(leader, &[&["BLPOP", "later", "10"]]);
    sim.run_for(Duration::from_millis(200));
    sim.ask(leader, &["RPUSH", "later", "job"]);
    assert!(format!("{:?}", sim.answers(second_in_line)).contains("job"));

    assert_eq!(sim.ask(leader, &["FLUSHALL"]).0, ok());
    for _ in 0..150 {
        assert_eq!(sim.ask(leader, &["SET", "other", &value]).0, ok());
        sim.run_for(Duration::from_secs(1));
    }
    sim.world.disk(sim.host(follower)).repair();
    sim.until("the job is delivered", |_| undelivered.is_answered());
    assert!(format!("{:?}", sim.answers(undelivered)).contains("\"job\""));
    assert!(!first_in_line.is_answered());
}

/// Returns a cluster, its leader, and a member that is far behind and has no space for a snapshot.
fn with_member_without_space(seed: u64) -> (Sim, u64, u64) {
    let mut sim = Sim::with(
        seed,
        3,
        |spec| spec.sizes.snapshot_log_bytes = 8 * 1024,
        |_, config| config.segment_bytes = 64 * 1024,
        |_| (),
    );
    let leader = sim.leader().unwrap();
    let away = leader % 3 + 1;
    sim.stop(away, KillMode::Process);
    let have = sim.status(leader).applied;
    let value = "v".repeat(4_000);
    while sim.status(leader).log_first <= have + 1 {
        for n in 0..20 {
            assert_eq!(sim.ask(leader, &["SET", &format!("k{n}"), &value]).0, ok());
        }
    }
    assert_eq!(sim.ask(leader, &["SET", "last", "acknowledged"]).0, ok());
    let others = [leader, 6 - leader - away];
    others.iter().for_each(|other| sim.cut_both_ways(*other, away));
    sim.start(away);
    sim.run_for(Duration::from_secs(1));
    // Fill the disk after the start, when the log has already allocated the space that it needs.
    sim.world.disk(sim.host(away)).fill(20_000);
    others.iter().for_each(|other| sim.heal_both_ways(*other, away));
    sim.until("it knows that it has no space", |sim| sim.status(away).read_only.is_some());
    (sim, leader, away)
}

/// The first read finds a key that has just expired, so the leader executes that read again later.
#[test]
fn forwarded_reads_of_one_connection_are_monotonic() {
    let (mut sim, leader, away) = with_member_without_space(1);
    assert_eq!(sim.ask(leader, &["INCR", "count"]).0, Frame::Int(1));
    for step in 0..100 {
        assert_eq!(sim.ask(leader, &["SET", "short", "v", "PX", "20"]).0, ok());
        sim.run_for(Duration::from_millis(20));
        let reads = sim.begin(away, &[&["MGET", "short", "count"], &["MGET", "count"]]);
        sim.run_for(Duration::from_micros(50 * step));
        sim.ask(leader, &["INCR", "count"]);
        let count = |frame: &Frame| match frame {
            Frame::Array(values) if let Some(Frame::Bulk(count)) = values.last() => {
                count.parse::<u64>().unwrap()
            }
            other => panic!("{other:?}"),
        };
        let counts: Vec<_> = sim.answers(reads).iter().map(|answer| count(&answer.0)).collect();
        assert!(counts.is_sorted(), "step {step}: {counts:?}");
    }
}
