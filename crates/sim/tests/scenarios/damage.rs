//! Tests that the cluster recovers safely when a running node's Raft log is corrupted or loses a
//! segment.

use std::path::{Path, PathBuf};

use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::{DiskControl, KillMode};

use crate::sim::{LONG, Sim, ok};

/// Seed 522: a leader with corrupt old entries remained leader, and a member that needed those
/// entries requested them forever.
#[test]
fn a_leader_that_finds_its_old_entries_damaged_is_replaced_by_another() {
    is_replaced_by_another(|disk, path| {
        let flipped = (0..100).filter_map(|_| disk.flip_bit(path)).count();
        assert!(flipped > 0, "{}", path.display());
    });
}

/// Seed 200821: a leader remained leader although a segment with old entries was missing.
#[test]
fn a_leader_whose_old_entries_have_vanished_is_replaced_by_another() {
    is_replaced_by_another(|disk, path| {
        disk.vanish(path);
    });
}

fn is_replaced_by_another(harm: impl Fn(DiskControl<'_>, &Path)) {
    let adjust = |_: &NodeSpec, config: &mut Config| {
        config.entries_kept = 10_000;
        config.snapshot_log_bytes = 1 << 30;
    };
    let mut sim = Sim::with(1, 3, |_| (), adjust, |_| ());
    let first = sim.leader().unwrap();
    let (second, behind) = (first % 3 + 1, (first + 1) % 3 + 1);
    sim.stop(behind, KillMode::Process);
    let value = "v".repeat(10_000);
    for _ in 0..40 {
        assert_eq!(sim.ask(first, &["SET", "k", &value]).0, ok());
    }
    // After a restart, old entries are only on the disk.
    for number in [first, second] {
        sim.stop(number, KillMode::Process);
    }
    for number in [first, second] {
        sim.start(number);
    }
    sim.until("somebody leads", |sim| sim.leader().is_some());
    let damaged = sim.leader().unwrap();
    let sound = if damaged == first { second } else { first };
    assert_eq!(sim.ask(damaged, &["SET", "k", "last"]).0, ok());
    let disk = || sim.world.disk(sim.host(damaged));
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "log");
    for path in disk().paths().into_iter().filter(is_segment) {
        harm(disk(), &path);
    }
    sim.start(behind);
    sim.until("who was behind has caught up with who is sound", |sim| {
        sim.leader() == Some(sound)
            && sim.status(behind).applied == sim.status(sound).applied
            && sim.status(behind).applied > sim.status(damaged).applied
    });
    assert!(!sim.world.is_up(sim.host(damaged)), "it has stopped");
    sim.start(damaged);
    sim.until("the damaged one has fetched the state", |sim| {
        sim.status(damaged).applied == sim.status(sound).applied
    });
    assert_eq!(sim.ask(damaged, &["GET", "k"]).0, Frame::Bulk("last".into()));
}

/// Seed 321: recovery writes the tail of the log to a new segment and removes the old segments.
/// That write was misdirected. The next start mistook it for a write torn by a power failure, and
/// voted without the missing entries.
#[test]
fn a_misdirected_disk_write_during_log_recovery_loses_no_acknowledged_write() {
    let mut served = 0;
    for seed in 1..=8 {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let (strays, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        assert_eq!(sim.ask(leader, &["SET", "k", "old"]).0, ok());
        for number in [leader, strays] {
            sim.cut_both_ways(other, number);
        }
        assert_eq!(sim.ask(leader, &["SET", "k", "new"]).0, ok());
        sim.stop(leader, KillMode::Power);
        sim.stop(strays, KillMode::Power);
        let log = Path::new("/data/log");
        sim.world.disk(sim.host(strays)).stray_writes(2, log, &[log]);
        sim.world.wire().heal_all();
        // Restarts nodes that have ended, as a supervisor would.
        let until = sim.world.now() + LONG;
        while sim.world.now() < until && sim.leader().is_none_or(|it| it == leader) {
            sim.start(strays);
            sim.run_for(std::time::Duration::from_millis(500));
        }
        if let Some(serving) = sim.leader() {
            served += 1;
            assert_eq!(sim.ask(serving, &["GET", "k"]).0, Frame::Bulk("new".into()), "seed {seed}");
        }
    }
    assert!(served > 0, "nobody ever served: nothing was proved");
}
