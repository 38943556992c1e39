//! Tests that the zero-filling and removal of segments are throttled to the write rate.

use std::io::ErrorKind;

use super::disk::CrashMode;
use super::model::{Oracle, open, submit};
use super::world::{Fixture, GROUP, drain, entries, entry, write};
use crate::id::Term;
use crate::log::queue::pace::{REMOVED_BYTES_MAX, REST, STEP_BYTES};
use crate::log::{Log, LogBatch};

const STEP: u64 = STEP_BYTES as u64;
const SEGMENT_BYTES: u64 = 16 * STEP;

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.config.segment_bytes = SEGMENT_BYTES;
    fixture
}

fn next(log: &Log, bytes: u64) -> LogBatch {
    let entry = entry(log.last_index(GROUP).next().0, 1, usize::try_from(bytes).unwrap());
    LogBatch { entries: vec![entry], ..entries(1, 1, 1) }
}

fn append(log: &mut Log, bytes: u64) {
    write(log, next(log, bytes));
}

/// Returns a log that has just switched to a segment of the usual size, and the number of bytes
/// that were zero-filled earlier.
fn rotated(fixture: &Fixture) -> (Log, u64) {
    let (mut log, _) = fixture.open().unwrap();
    drain(&mut log);
    let before = fixture.disk.filled_bytes();
    while fixture.segments().len() < 3 {
        append(&mut log, 1000);
    }
    assert_eq!(log.stats().segments, 2, "the third one is not complete");
    (log, before)
}

#[test]
fn the_next_segment_is_zero_filled_at_three_to_four_times_the_write_rate() {
    let fixture = fixture();
    let (mut log, before) = rotated(&fixture);
    let mut used = 0;
    while log.stats().segments < 3 {
        let filled = fixture.disk.filled_bytes() - before;
        assert!((3 * used..=4 * used + STEP).contains(&filled), "{filled} after {used}");
        assert!(log.fits(SEGMENT_BYTES / 2), "a large entry would wait");
        append(&mut log, 1000);
        used += 1000;
    }
    assert!(used > SEGMENT_BYTES / 4, "{used}");
    assert_eq!(fixture.disk.filled_bytes() - before, SEGMENT_BYTES);
}

#[test]
fn under_light_writes_the_next_segment_is_zero_filled_one_step_per_interval() {
    let fixture = fixture();
    let (mut log, before) = rotated(&fixture);
    for steps in 2..10 {
        for _ in 0..2 {
            fixture.pass(REST / 2);
            append(&mut log, 10);
        }
        assert_eq!(fixture.disk.filled_bytes() - before, steps * STEP);
    }
}

#[test]
fn an_idle_log_zero_fills_the_next_segment_without_throttling() {
    let fixture = fixture();
    let (mut log, _) = rotated(&fixture);
    fixture.pass(REST);
    drain(&mut log);
    assert_eq!(log.stats().segments, 3);
}

#[test]
fn the_next_segment_is_prepared_at_once_when_an_entry_needs_the_space() {
    let fixture = fixture();
    let (mut log, _) = rotated(&fixture);
    let bytes = log.batch_bytes_max() - 100;
    assert!(!log.has_space(bytes));
    assert!(log.has_space(bytes));
    append(&mut log, bytes);
}

#[test]
fn a_partly_prepared_segment_that_is_too_small_for_an_entry_is_replaced() {
    let fixture = fixture();
    let (mut log, _) = fixture.open().unwrap();
    // Each segment gets a sixteenth of this size limit.
    log.keep_within(16 * 4 * STEP);
    drain(&mut log);
    while fixture.segments().len() < 3 {
        append(&mut log, 1000);
    }
    assert_eq!((log.stats().segments, log.usual_bytes()), (2, 4 * STEP));
    assert!(!log.has_space(8 * STEP));
    assert!(log.has_space(8 * STEP));
    assert_eq!((log.stats().segments, fixture.segments().len()), (3, 3));
}

#[test]
fn a_segment_whose_zero_fill_hits_a_full_disk_is_removed_and_recreated_later() {
    let fixture = fixture();
    let (mut log, _) = rotated(&fixture);
    fixture.disk.fail_writes(Some(ErrorKind::StorageFull));
    fixture.pass(REST);
    drain(&mut log);
    assert!(log.is_disk_full() && log.failure().is_none());
    assert_eq!(fixture.segments().len(), 2);

    fixture.disk.fail_writes(None);
    fixture.pass(fixture.config.retry_after);
    append(&mut log, 10);
    assert!(!log.is_disk_full());
    assert_eq!(log.stats().segments, 3);
}

/// Compacts the whole log. Returns how many segments each job removes, and the number of throttled
/// removals.
fn removed_by_each_job(is_waited_for: bool) -> (Vec<usize>, usize) {
    let mut fixture = Fixture::new();
    fixture.config.segment_bytes = REMOVED_BYTES_MAX / 2;
    let (mut log, _) = fixture.open().unwrap();
    while fixture.segments().len() < 7 {
        append(&mut log, fixture.config.segment_bytes / 4 * 3);
    }
    if is_waited_for {
        log.keep_within(1);
        let bytes = fixture.config.segment_bytes / 4 * 3;
        append(&mut log, bytes);
        assert!(!log.has_space(bytes));
    }
    fixture.hold_jobs();
    let purge = Some((log.last_index(GROUP), Term(1)));
    log.submit(LogBatch { group: GROUP, purge, sync: true, ..LogBatch::default() }).unwrap();
    let (mut before, mut removed) = (fixture.segments(), Vec::new());
    while fixture.run_job() {
        drain(&mut log);
        let after = fixture.segments();
        removed.push(before.iter().filter(|path| !after.contains(path)).count());
        before = after;
    }
    removed.retain(|count| *count > 0);
    (removed, fixture.disk.gentle_removals())
}

#[test]
fn segment_removal_is_throttled_unless_a_write_is_waiting_for_space() {
    assert_eq!(removed_by_each_job(false), (vec![2, 2, 1], 5));
    assert_eq!(removed_by_each_job(true), (vec![6], 0));
}

#[test]
fn a_crash_during_zero_filling_loses_no_entry_and_leaves_no_unfinished_segment() {
    let run = |fixture: &Fixture, oracle: &mut Oracle| {
        let Ok((mut log, ..)) = open(fixture) else { return };
        for _ in 0..8 {
            let batch = next(&log, 150_000);
            if !submit(&mut log, oracle, batch) {
                return;
            }
        }
    };
    let whole = fixture();
    run(&whole, &mut Oracle::default());
    assert_eq!(whole.segments().len(), 3);
    for operation in 1..=whole.disk.operations() {
        for crash in [CrashMode::Kill, CrashMode::Power, CrashMode::Torn(500)] {
            let (fixture, mut oracle) = (fixture(), Oracle::default());
            fixture.disk.cut_power_at(operation);
            run(&fixture, &mut oracle);
            fixture.disk.crash(crash);
            let (log, found, _) = open(&fixture).unwrap();
            oracle.check(&found);
            assert_eq!(fixture.segments().len() as u64, log.stats().segments, "{operation}");
        }
    }
}
