//! Tests a log with a size limit: it uses small segments unless a batch needs a larger one, and can
//! grow again after compaction.

use super::disk::CrashMode;
use super::model::{Oracle, open, submit, take};
use super::world::{Fixture, GROUP, drain, entries, entry, write};
use crate::id::{Index, Term};
use crate::log::{Log, LogBatch};

/// Returns a fixture whose segments have up to 64 KiB. A tight size limit shrinks them to 4 KiB.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.config.segment_bytes = 64 * 1024;
    fixture
}

fn large(index: u64) -> LogBatch {
    LogBatch { entries: vec![entry(index, 1, 20_000)], ..entries(1, 1, 1) }
}

fn purge(last: u64) -> LogBatch {
    let purge = Some((Index(last), Term(1)));
    LogBatch { group: GROUP, purge, ..LogBatch::default() }
}

fn sizes(fixture: &Fixture) -> Vec<usize> {
    fixture.segments().iter().map(|path| fixture.disk.content(path).len()).collect()
}

/// Writes small entries until the log reaches its size limit, and returns the last entry's index.
fn fill(log: &mut Log) -> u64 {
    let mut next = log.last_index(GROUP).next().0;
    while log.has_space(40) {
        write(log, entries(next, next + 1, 1));
        next += 1;
        assert!(next < 10_000, "it grows without end");
    }
    next - 1
}

#[test]
fn a_log_at_its_size_limit_accepts_entries_again_after_a_purge() {
    let fixture = fixture();
    let (mut log, _) = fixture.open().unwrap();
    log.keep_within(60_000);
    let last = fill(&mut log);
    assert!(log.is_limited() && !log.stats().disk_full, "the disk has space");
    assert!(log.stats().bytes <= 60_000 && log.stats().segments > 4, "{:?}", log.stats());
    assert_eq!(log.usual_bytes(), 4096);

    // The purge does not request a sync, and no later write makes it durable.
    log.submit(purge(last)).unwrap();
    log.flush();
    drain(&mut log);
    assert!(!log.is_limited() && log.has_space(40));
    assert!(log.stats().segments <= 2, "{:?}", log.stats());
}

#[test]
fn a_log_with_a_size_limit_of_zero_accepts_entries_after_each_purge() {
    let (mut log, _) = fixture().open().unwrap();
    log.keep_within(0);
    let mut next = 1;
    for _ in 0..10 {
        let last = fill(&mut log);
        assert!(last >= next + 20, "{last}");
        next = last + 1;
        write(&mut log, LogBatch { sync: true, ..purge(last) });
        assert!(log.has_space(40), "behind {last}");
    }
}

#[test]
fn a_batch_larger_than_the_segment_size_gets_a_larger_segment() {
    let fixture = fixture();
    let (mut log, _) = fixture.open().unwrap();
    log.keep_within(0);
    let last = fill(&mut log);
    write(&mut log, LogBatch { sync: true, ..purge(last) });
    assert!(!log.has_space(20_000), "the spare is too small, and gives way");
    drain(&mut log);
    assert!(log.has_space(20_000));
    write(&mut log, large(last + 1));
    assert!(
        sizes(&fixture).iter().any(|bytes| (20_000..32_000).contains(bytes)),
        "{:?}",
        sizes(&fixture)
    );
    assert!(log.has_space(40) && log.stats().segments <= 3);
    drop(log);
    assert_eq!(fixture.open().unwrap().1.groups[&GROUP].last, Index(last + 1));
}

#[test]
fn a_large_entry_gets_space_although_smaller_requests_keep_being_granted() {
    let (mut log, _) = fixture().open().unwrap();
    log.keep_within(0);
    let attempt = |_| {
        drain(&mut log);
        log.has_space(8_000) && log.make_space(20_000)
    };
    assert!((0..5).any(attempt));
}

#[test]
fn a_small_spare_segment_is_kept_if_the_disk_has_no_space_for_a_larger_one() {
    let fixture = fixture();
    let (mut log, _) = fixture.open().unwrap();
    log.keep_within(0);
    write(&mut log, entries(1, 2, 1));
    fixture.disk.set_capacity(fixture.disk.used() + 8_000);
    assert!(!log.has_space(30_000));
    drain(&mut log);
    assert!(log.stats().disk_full && !log.has_space(30_000));
    let last = fill(&mut log);
    assert!(last > 50, "{last}");
}

/// Submits small and large batches, and compacts the log, until the power fails.
fn run(fixture: &Fixture, oracle: &mut Oracle) {
    let Ok((mut log, ..)) = open(fixture) else { return };
    log.keep_within(20_000);
    let mut index = 1;
    for round in 1..=4 {
        for _ in 0..30 {
            if !submit(&mut log, oracle, entries(index, index + 1, 1)) {
                return;
            }
            index += 1;
        }
        if !submit(&mut log, oracle, large(index)) {
            return;
        }
        index += 1;
        if round % 2 == 0 && !submit(&mut log, oracle, LogBatch { sync: true, ..purge(index - 5) })
        {
            return;
        }
    }
    take(&mut log, oracle);
}

#[test]
fn power_loss_while_a_spare_segment_is_replaced_by_a_larger_one_loses_nothing() {
    let whole = fixture();
    run(&whole, &mut Oracle::default());
    let operations = whole.disk.operations();
    assert!(operations > 100, "{operations}");
    for operation in 1..=operations {
        for crash in [CrashMode::Kill, CrashMode::Power, CrashMode::Blocks(operation)] {
            let (fixture, mut oracle) = (fixture(), Oracle::default());
            fixture.disk.cut_power_at(operation);
            run(&fixture, &mut oracle);
            fixture.disk.crash(crash);
            let (_, found, recovered) = open(&fixture)
                .unwrap_or_else(|error| panic!("operation {operation}, {crash:?}: {error}"));
            match recovered.groups.values().any(|group| group.doubt.is_some()) {
                false => oracle.check(&found),
                true => oracle.check_with_later_votes(&found),
            }
        }
    }
}
