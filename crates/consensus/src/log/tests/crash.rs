//! Injects a power failure at every disk operation of a run, and after some of those failures
//! at every operation of the recovery.

use super::disk::{CrashMode, FaultyDisk, Random};
use super::model::{Oracle, open, random_batch, submit, take};
use super::world::{Fixture, GROUP, entries, write};
use crate::id::Index;
use crate::log::{LogError, TruncationReason};

const CRASHES: [CrashMode; 9] = [
    CrashMode::Kill,
    CrashMode::Power,
    CrashMode::Torn(0),
    CrashMode::Torn(200),
    CrashMode::Torn(500),
    CrashMode::Torn(990),
    CrashMode::Torn(1000),
    CrashMode::Blocks(1),
    CrashMode::Blocks(2),
];

/// Submits random batches from `seed` until the power fails or all are done.
fn run(fixture: &Fixture, seed: u64, batches: usize, oracle: &mut Oracle) {
    let Ok((mut log, found, _)) = open(fixture) else { return };
    oracle.check(&found);
    let mut random = Random(seed);
    for _ in 0..batches {
        let batch = random_batch(&mut random, &oracle.now());
        if !submit(&mut log, oracle, batch) {
            return;
        }
    }
    log.flush();
    take(&mut log, oracle);
}

/// Recovers from `crash` on a copy of `disk`, and checks the result; returns the copy.
fn recover(disk: &FaultyDisk, crash: CrashMode, oracle: &mut Oracle) -> Fixture {
    recover_again(disk, crash, crash, oracle)
}

/// As `recover`, but for a disk that has already been through the crash `first`.
fn recover_again(
    disk: &FaultyDisk,
    first: CrashMode,
    crash: CrashMode,
    oracle: &mut Oracle,
) -> Fixture {
    let fixture = Fixture::on(disk.image());
    fixture.disk.crash(crash);
    if disk.is_limited() {
        fixture.disk.set_capacity(fixture.disk.used());
    }
    let (log, found, recovered) =
        open(&fixture).unwrap_or_else(|error| panic!("{crash:?}: {error}"));
    // Either this recovery or the previous one may have truncated acknowledged entries.
    let cut = recovered.cuts.iter().any(|cut| cut.reason == TruncationReason::InDoubt);
    match cut || recovered.groups.values().any(|group| group.doubt.is_some()) {
        false => oracle.check(&found),
        true => oracle.check_with_later_votes(&found),
    }
    for cut in &recovered.cuts {
        let blocks = [first, crash].iter().any(|crash| matches!(crash, CrashMode::Blocks(_)));
        assert!(cut.reason == TruncationReason::Torn || blocks, "{crash:?}: {cut:?}");
    }
    drop(log);
    fixture
}

/// Checks that a restart without writes recovers the same content, because the node may already
/// have acted on the first recovery's result.
fn stays(fixture: &Fixture, oracle: &mut Oracle) {
    fixture.disk.crash(CrashMode::Power);
    let (_, found, recovered) = open(fixture).unwrap();
    assert_eq!(found, oracle.now());
    assert!(recovered.cuts.is_empty());
    oracle.check(&found);
}

#[test]
fn power_lost_at_any_operation_loses_nothing_acknowledged() {
    for seed in 1..=3 {
        let fixture = Fixture::new();
        run(&fixture, seed, 40, &mut Oracle::default());
        let operations = fixture.disk.operations();
        assert!(operations > 100, "{operations}");
        for operation in 1..=operations {
            let fixture = Fixture::new();
            fixture.disk.cut_power_at(operation);
            let mut oracle = Oracle::default();
            run(&fixture, seed, 40, &mut oracle);
            for crash in CRASHES {
                let mut oracle = oracle.clone();
                let fixture = recover(&fixture.disk, crash, &mut oracle);
                stays(&fixture, &mut oracle);
            }
        }
    }
}

#[test]
fn power_lost_during_recovery_loses_nothing_acknowledged() {
    for seed in 1..=12 {
        let fixture = Fixture::new();
        fixture.disk.cut_power_at(60 + 7 * seed);
        let mut oracle = Oracle::default();
        run(&fixture, seed, 60, &mut oracle);
        for first in CRASHES {
            let broken = fixture.disk.image();
            broken.crash(first);
            for operation in 1.. {
                let fixture = Fixture::on(broken.image());
                fixture.disk.cut_power_at(operation);
                let finished = fixture.open().is_ok() && fixture.disk.operations() < operation;
                for second in [
                    CrashMode::Kill,
                    CrashMode::Power,
                    CrashMode::Torn(500),
                    CrashMode::Blocks(operation),
                ] {
                    recover_again(&fixture.disk, first, second, &mut oracle.clone());
                }
                if finished {
                    break;
                }
            }
        }
    }
}

/// The manifest must survive every combination of crashes. It has two slots, and the first write
/// must not go to the only intact slot.
#[test]
fn two_crashes_in_a_row_never_damage_the_manifest() {
    let ended = Fixture::new();
    run(&ended, 1, 8, &mut Oracle::default());
    for first in 1..=ended.disk.operations() {
        let broken = Fixture::new();
        broken.disk.cut_power_at(first);
        let mut oracle = Oracle::default();
        run(&broken, 1, 8, &mut oracle);
        broken.disk.crash(CrashMode::Torn(500));
        for operation in 1.. {
            let fixture = Fixture::on(broken.disk.image());
            fixture.disk.cut_power_at(operation);
            let finished = fixture.open().is_ok() && fixture.disk.operations() < operation;
            recover(&fixture.disk, CrashMode::Torn(500), &mut oracle.clone());
            if finished {
                break;
            }
        }
    }
}

#[test]
fn power_lost_on_a_full_disk_loses_nothing_acknowledged() {
    for seed in 1..=6 {
        let filled = Fixture::new();
        let mut oracle = Oracle::default();
        run(&filled, seed, 20, &mut oracle);
        filled.disk.set_capacity(filled.disk.used());
        filled.disk.cut_power_at(filled.disk.operations() + 30 + seed);
        run(&filled, 100 + seed, 30, &mut oracle);
        // Skip the crashes that lose arbitrary blocks. On a full disk, blocks that are lost twice
        // may look like corruption, which the node then reports.
        let prefixes = CRASHES.into_iter().filter(|crash| !matches!(crash, CrashMode::Blocks(_)));
        for first in prefixes {
            let broken = filled.disk.image();
            broken.crash(first);
            for operation in 1.. {
                let fixture = Fixture::on(broken.image());
                fixture.disk.set_capacity(fixture.disk.used());
                fixture.disk.cut_power_at(operation);
                let finished = fixture.open().is_ok() && fixture.disk.operations() < operation;
                for second in [CrashMode::Kill, CrashMode::Power, CrashMode::Torn(500)] {
                    let mut oracle = oracle.clone();
                    let fixture = recover_again(&fixture.disk, first, second, &mut oracle);
                    stays(&fixture, &mut oracle);
                }
                if finished {
                    break;
                }
            }
        }
    }
}

#[test]
fn many_crashes_in_a_row_lose_nothing_acknowledged() {
    for seed in 0..60 {
        let mut random = Random(seed);
        let mut oracle = Oracle::default();
        let mut fixture = Fixture::new();
        for _ in 0..8 {
            fixture.disk.cut_power_at(fixture.disk.operations() + 20 + random.below(150));
            run(&fixture, random.next(), 30, &mut oracle);
            let crash = match random.below(4) {
                0 => CrashMode::Kill,
                1 => CrashMode::Power,
                2 => CrashMode::Torn(usize::try_from(random.below(1001)).unwrap()),
                _ => CrashMode::Blocks(random.next()),
            };
            fixture = recover(&fixture.disk, crash, &mut oracle);
        }
    }
}

#[test]
fn a_failed_fsync_closes_the_log_until_a_restart() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 3, 1));
    fixture.disk.fail_syncs(true);
    let ticket = log.submit(entries(3, 5, 1)).unwrap();
    let done = super::world::drain(&mut log);
    assert_eq!(done.len(), 1);
    assert!(done[0].ticket == ticket && done[0].result.is_err());
    fixture.disk.fail_syncs(false);
    assert!(log.submit(entries(5, 6, 1)).is_err());
    assert!(log.failure().is_some() && !log.has_space(1));
    assert_eq!(log.entries(GROUP, Index(1), Index(9), 999).unwrap().len(), 2, "reads go on");
}

#[test]
fn recovery_makes_entries_durable_that_a_failed_fsync_left_only_in_the_page_cache() {
    let fixture = Fixture::new();
    let mut oracle = Oracle::default();
    let (mut log, ..) = open(&fixture).unwrap();
    assert!(submit(&mut log, &mut oracle, entries(1, 3, 1)));
    fixture.disk.fail_syncs(true);
    assert!(!submit(&mut log, &mut oracle, entries(3, 5, 1)));
    drop(log);
    // The kernel has dropped the dirty pages, still shows their content, and reports success for
    // the next fsync.
    let fixture = recover(&fixture.disk, CrashMode::Kill, &mut oracle);
    assert_eq!(oracle.now()[&GROUP].entries.len(), 4, "they were in the page cache");
    stays(&fixture, &mut oracle);
}

#[test]
fn a_failed_write_closes_the_log() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    fixture.disk.fail_writes(Some(std::io::ErrorKind::Other));
    log.submit(entries(1, 2, 1)).unwrap();
    log.submit(entries(2, 3, 1)).unwrap_err();
    assert_eq!(super::world::drain(&mut log).len(), 1);
}

#[test]
fn opening_the_log_fails_if_fsync_fails() {
    let fixture = Fixture::new();
    drop(fixture.open().unwrap());
    fixture.disk.fail_syncs(true);
    assert!(matches!(fixture.open(), Err(LogError::Io { .. })));
}
