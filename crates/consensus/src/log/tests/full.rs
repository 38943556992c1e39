//! Tests the log on a full disk: entries are rejected before they are proposed, votes can still be
//! written, and the log recovers automatically.

use std::io::ErrorKind;
use std::time::Duration;

use super::disk::CrashMode;
use super::model::{Oracle, open, submit, take};
use super::world::{Fixture, GROUP, drain, entries, hard, write};
use crate::id::{Index, Term};
use crate::log::{Log, LogBatch, LogEntry};

/// Writes entries until there is no space; returns their number.
fn fill(log: &mut Log) -> u64 {
    let mut next = log.last_index(GROUP).0 + 1;
    while log.has_space(40) {
        write(log, entries(next, next + 1, 1));
        next += 1;
        assert!(next < 1000, "the disk never gets full");
    }
    next - 1
}

fn full_world() -> (Fixture, Log, u64) {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 2, 1));
    fixture.disk.set_capacity(fixture.disk.used() + 100);
    let last = fill(&mut log);
    (fixture, log, last)
}

#[test]
fn a_full_disk_is_reported_before_anything_is_proposed() {
    let (fixture, mut log, last) = full_world();
    assert!(log.stats().disk_full);
    assert!(!log.has_space(0), "no smaller entry either");
    assert_eq!(log.entries(GROUP, Index(last), Index(last + 1), 99).unwrap().len(), 1);
    drop(log);
    let (mut log, recovered) = fixture.open().unwrap();
    assert_eq!(recovered.groups[&GROUP].last, Index(last));
    write(&mut log, hard(2, 1, last));
}

#[test]
fn votes_are_stored_durably_on_a_full_disk() {
    let (fixture, mut log, last) = full_world();
    for term in 2..5 {
        write(&mut log, hard(term, 3, last));
    }
    drop(log);
    fixture.disk.crash(CrashMode::Power);
    let (_, recovered) = fixture.open().unwrap();
    assert_eq!(recovered.groups[&GROUP].hard_state.term, Term(4));
}

#[test]
fn the_log_accepts_entries_again_once_the_full_disk_has_free_space() {
    let (fixture, mut log, _) = full_world();
    fixture.disk.set_capacity(u64::MAX);
    assert!(!log.has_space(40), "not asked again at every call");
    fixture.pass(Duration::from_secs(2));
    assert!(log.has_space(40));
    assert!(!log.stats().disk_full);
    let next = log.last_index(GROUP).0 + 1;
    write(&mut log, entries(next, next + 1, 1));
}

#[test]
fn a_purge_makes_space_on_a_full_disk() {
    let (_, mut log, last) = full_world();
    let mut space = false;
    for _ in 0..3 {
        let purge = Some((Index(last), Term(1)));
        write(&mut log, LogBatch { group: GROUP, purge, sync: true, ..LogBatch::default() });
        space |= log.has_space(40);
    }
    assert!(space);
}

#[test]
fn all_entries_for_which_space_was_granted_fit_on_a_full_disk() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    // Polling the log lets the file worker create the spare segment.
    assert!(drain(&mut log).is_empty());
    fixture.disk.set_capacity(fixture.disk.used());
    let mut granted = 0;
    while log.has_space(40) {
        granted += 1;
    }
    assert!(granted > 20, "{granted}");

    write(&mut log, entries(1, granted + 1, 1));
    write(&mut log, hard(1, 1, granted));
}

#[test]
fn appends_to_a_full_disk_wait_for_free_space_and_are_not_lost() {
    let (fixture, mut log, last) = full_world();
    let mut tickets = Vec::new();
    for index in last + 1..last + 30 {
        tickets.push(log.submit(entries(index, index + 1, 1)).unwrap());
    }
    let done = drain(&mut log).len();
    assert!(done < tickets.len());
    fixture.disk.set_capacity(u64::MAX);
    fixture.pass(Duration::from_secs(2));
    assert_eq!(drain(&mut log).len(), tickets.len() - done);
    assert_eq!(log.in_flight(), 0);
    drop(log);
    assert_eq!(fixture.open().unwrap().1.groups[&GROUP].last, Index(last + 29));
}

#[test]
fn a_write_that_fails_with_disk_full_in_a_preallocated_segment_is_retried() {
    let fixture = Fixture::new();
    let mut oracle = Oracle::default();
    let (mut log, ..) = open(&fixture).unwrap();
    assert!(submit(&mut log, &mut oracle, entries(1, 3, 1)));
    fixture.disk.fail_writes(Some(ErrorKind::StorageFull));
    assert!(submit(&mut log, &mut oracle, entries(3, 4, 1)));
    assert_eq!(log.in_flight(), 1);
    assert!(!log.has_space(1) && log.stats().disk_full);
    assert!(submit(&mut log, &mut oracle, entries(4, 6, 1)));
    fixture.disk.fail_writes(None);
    fixture.pass(Duration::from_secs(2));
    assert!(take(&mut log, &mut oracle));
    assert_eq!(log.in_flight(), 0);
    drop(log);
    fixture.disk.crash(CrashMode::Power);
    let (_, found, _) = open(&fixture).unwrap();
    oracle.check(&found);
}

#[test]
fn a_log_opens_on_a_full_disk() {
    let (fixture, log, last) = full_world();
    drop(log);
    fixture.disk.set_capacity(fixture.disk.used());
    for term in 2..5 {
        let (mut log, recovered) = fixture.open().unwrap();
        assert_eq!(recovered.groups[&GROUP].last, Index(last));
        assert!(!log.has_space(40));
        write(&mut log, hard(term, 1, last));
        drop(log);
        fixture.disk.crash(CrashMode::Power);
    }
}

/// Regression test: the log used up the spare while the file worker removed old segments. That job
/// was not asked for a new segment, but its empty result was mistaken for a full disk.
#[test]
fn using_the_spare_segment_during_a_purge_is_not_reported_as_a_full_disk() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    let mut next = 1;
    while fixture.segments().len() < 4 {
        write(&mut log, entries(next, next + 1, 1));
        next += 1;
    }
    // The segment in use has no space for the next entries.
    write(&mut log, entries(next, next + 15, 1));
    next += 15;
    fixture.hold_jobs();
    let purge = Some((Index(next - 1), Term(1)));
    log.submit(LogBatch { group: GROUP, purge, sync: true, ..LogBatch::default() }).unwrap();
    assert!(fixture.run_job(), "the purge is written");
    assert!(log.has_space(40), "what is dead is on its way out");
    let large =
        LogEntry { data: vec![7; 3000].into(), ..entries(next, next + 1, 1).entries[0].clone() };
    log.submit(LogBatch { group: GROUP, entries: vec![large], sync: true, ..LogBatch::default() })
        .unwrap();
    while fixture.run_job() {
        log.has_space(0);
        assert!(!log.stats().disk_full);
    }
    assert!(!log.stats().disk_full);
    assert_eq!((log.in_flight(), log.last_index(GROUP)), (0, Index(next)));
}

#[test]
fn votes_can_be_written_on_a_full_copy_on_write_disk() {
    let mut fixture = Fixture::new();
    // These sizes make the log write whole blocks.
    (fixture.config.segment_bytes, fixture.config.reserve_bytes) = (64 * 1024, 8 * 1024);
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 2, 1));
    fixture.disk.copy_on_write();
    fixture.disk.set_capacity(fixture.disk.used());
    assert!(log.has_space(40), "nobody can know yet");
    write(&mut log, entries(2, 3, 1));
    assert!(!log.has_space(0) && log.stats().disk_full, "the rest is for votes");
    // Some preallocated blocks are shared (copy-on-write), and the disk has no free space for
    // rewriting them.
    fixture.disk.set_capacity(fixture.disk.used() + 4096);
    for term in 2..5 {
        write(&mut log, hard(term, 3, 2));
    }
    drop(log);
    fixture.disk.crash(CrashMode::Power);

    let (mut log, recovered) = fixture.open().unwrap();
    assert_eq!(recovered.groups[&GROUP].hard_state.term, Term(4));
    write(&mut log, hard(5, 3, 2));
    fixture.disk.set_capacity(u64::MAX);
    for _ in 0..2 {
        fixture.pass(Duration::from_secs(2));
        drain(&mut log);
    }
    assert!(log.has_space(40) && !log.stats().disk_full);
}

#[test]
fn a_log_opens_and_stores_a_vote_on_a_full_copy_on_write_disk() {
    let mut fixture = Fixture::new();
    (fixture.config.segment_bytes, fixture.config.reserve_bytes) = (512 * 1024, 128 * 1024);
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 2, 1));
    drain(&mut log);
    drop(log);
    fixture.disk.copy_on_write();
    fixture.disk.set_capacity(fixture.disk.used());

    let (mut log, recovered) = fixture.open().unwrap();
    assert_eq!(recovered.groups[&GROUP].last, Index(1));
    write(&mut log, hard(2, 3, 1));
}

#[test]
fn a_log_that_runs_out_of_file_descriptors_recovers_without_losing_entries() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    drain(&mut log);
    fixture.disk.set_too_many_files(true);
    let last = fill(&mut log);
    assert!(log.is_short_of_files() && !log.stats().disk_full);
    let purge = Some((Index(last), Term(1)));
    write(&mut log, LogBatch { group: GROUP, purge, sync: true, ..LogBatch::default() });
    drain(&mut log);
    assert_eq!(log.failure(), None);
    fixture.disk.set_too_many_files(false);
    fixture.pass(Duration::from_secs(2));
    assert!(log.has_space(40) && !log.is_short_of_files());
    write(&mut log, entries(last + 1, last + 2, 1));
    drop(log);
    assert_eq!(fixture.open().unwrap().1.groups[&GROUP].last, Index(last + 1));
}
