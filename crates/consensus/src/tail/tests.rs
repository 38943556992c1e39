//! Tests the entry cache with a log whose entries exceed the cache's memory limit.

use raft::{GetEntriesContext, Storage};

use super::*;
use crate::log::tests::world::{Fixture, GROUP, write};
use crate::log::{LogBatch, LogEntry};

const ENTRY_BYTES: usize = 1000;
const LAST: u64 = 60;
const LIMIT_BYTES: usize = 10 * ENTRY_BYTES;

fn batch(indexes: std::ops::RangeInclusive<u64>, change_at: u64) -> LogBatch {
    let entry = |index| {
        let change = ConfigurationChange {
            steps: vec![MemberChange::Promote(NodeId(9))],
            context: "".into(),
        };
        let (kind, data) = if index == change_at {
            (message::kind::CHANGE, change.encode())
        } else {
            (message::kind::NORMAL, vec![u8::try_from(index).unwrap(); ENTRY_BYTES].into())
        };
        LogEntry { index: Index(index), term: Term(1), kind, data }
    };
    let entries = indexes.map(entry).collect();
    LogBatch { group: GROUP, entries, sync: true, ..LogBatch::default() }
}

/// Returns a storage with an empty cache. Its log contains the entries 1 to `LAST`, with a
/// membership change at `change_at`.
fn tail(change_at: u64) -> CachedRaftStorage {
    let (mut log, _) = Fixture::new().open().unwrap();
    for first in (1..=LAST).step_by(2) {
        write(&mut log, batch(first..=first + 1, change_at));
    }
    let log = Rc::new(RefCell::new(log));
    let mut tail =
        CachedRaftStorage::new(GROUP, log, HardState::default(), MembershipConfig::default());
    tail.bytes_max = LIMIT_BYTES;
    tail
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.index).collect()
}

#[test]
fn a_restart_loads_only_the_newest_entries_that_fit_the_memory_limit() {
    let mut tail = tail(0);
    tail.load(Index(0)).unwrap();
    assert_eq!(tail.bytes, LIMIT_BYTES);
    assert_eq!((tail.front(), tail.last()), (LAST - 9, LAST));
}

#[test]
fn only_uncommitted_entries_are_loaded_into_the_log_cache() {
    let mut tail = tail(0);
    tail.load(Index(LAST)).unwrap();
    assert_eq!((tail.bytes, tail.last()), (0, LAST));
    tail.load(Index(LAST - 3)).unwrap();
    assert_eq!((tail.front(), tail.last()), (LAST - 2, LAST));
}

/// Reads as raft-rs does: from the first unapplied entry, a limited number of bytes at a time.
#[test]
fn entries_are_returned_in_order_from_disk_and_then_from_the_log_cache() {
    let mut tail = tail(7);
    tail.load(Index(20)).unwrap();
    let mut seen = Vec::new();
    while seen.len() < usize::try_from(LAST).unwrap() {
        let low = seen.last().map_or(1, |last| last + 1);
        tail.prepare(low, LAST + 1).unwrap();
        let before_front = low < tail.front();
        assert_eq!(before_front, !tail.replay.is_empty(), "at {low}");
        let context = GetEntriesContext::empty(false);
        let some = tail.entries(low, LAST + 1, 3 * ENTRY_BYTES as u64, context).unwrap();
        assert!(some.iter().map(|entry| entry.data.len()).sum::<usize>() <= 3 * ENTRY_BYTES);
        seen.extend(indexes(&some));
        tail.shrink(*seen.last().unwrap());
    }
    assert_eq!(seen, (1..=LAST).collect::<Vec<_>>());
}

/// A member whose log recovery truncated needs these pending promotions to decide how it may vote.
#[test]
fn a_pending_promotion_outside_the_cache_is_tracked_until_applied_or_overwritten() {
    let mut tail = tail(30);
    tail.load(Index(20)).unwrap();
    assert!(tail.front() > 30);
    assert_eq!(tail.voters_to_come(20), [NodeId(9)]);
    assert_eq!(tail.voters_to_come(30), []);
    let other = Entry { index: 25, term: 2, ..Entry::default() };
    tail.append(&[other]);
    assert_eq!(tail.voters_to_come(20), []);
}

#[test]
fn entries_that_were_replaced_are_not_replayed() {
    let mut tail = tail(0);
    tail.load(Index(LAST)).unwrap();
    tail.prepare(1, LAST + 1).unwrap();
    assert_eq!(tail.replay.last().unwrap().index, LAST);
    tail.append(&[Entry { index: 40, term: 2, ..Entry::default() }]);
    assert_eq!(tail.replay.last().unwrap().index, 39);
    assert_eq!((tail.front(), tail.last()), (40, 40));
}
