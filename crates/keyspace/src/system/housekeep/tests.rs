//! Tests that housekeeping removes obsolete records when they are due, stays within its budget, and
//! preserves all other records.

use quorate_engine::engine::Visitor;
use quorate_engine::{EngineError, FoundValue, Reader, View};

use super::*;
use crate::layout::housekeeping::HousekeepingState;

use crate::testing::{TestKeyspace, audit, hex, play, records};

fn housekeep(play: &mut TestKeyspace, expire_max: usize, clear_max: usize) -> CleanupResult {
    let kept = play.entry(|keyspace| keyspace.housekeep(expire_max, clear_max).unwrap());
    audit(&play.keyspace);
    kept
}

/// A view in which every read fails with a damage error.
struct CorruptView;

impl Reader for CorruptView {
    fn get(&self, _key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        Err(EngineError::Damage("rotten".to_owned()))
    }

    fn visit(&self, _: &[u8], _: &[u8], _: Visitor<'_>) -> Result<(), EngineError> {
        Err(EngineError::Damage("rotten".to_owned()))
    }

    fn visit_back(&self, _: &[u8], _: &[u8], _: Visitor<'_>) -> Result<(), EngineError> {
        Err(EngineError::Damage("rotten".to_owned()))
    }
}

impl View for CorruptView {
    fn applied(&self) -> u64 {
        7
    }
}

#[test]
fn corruption_found_by_a_housekeeping_dry_run_is_reported_to_the_keyspace() {
    let mut play = TestKeyspace::default();
    let fetched = play.keyspace.dry_run_on(Box::new(CorruptView), None).housekeep(
        1,
        10,
        10,
        crate::IndexingLimits::default(),
    );
    let told = play.keyspace.hold(fetched);
    assert!(matches!(&told, Err(EngineError::Damage(what)) if what == "rotten"), "{told:?}");
}

#[test]
fn expired_keys_are_removed_by_time_within_the_budget() {
    let mut play = TestKeyspace::default();
    for number in 0..10 {
        play.run(&format!("SET k{number} v PX {}", 10 * (number + 1)));
    }
    play.run("SET stays v");
    let next = play.keyspace.next_expiry_ms().unwrap();
    assert_eq!(next, Some(crate::testing::START_MS + 10));
    assert!(!play.keyspace.housekeeping_due(play.now_ms + 9).unwrap());
    assert!(play.keyspace.housekeeping_due(play.now_ms + 10).unwrap());
    play.now_ms += 60;
    let kept = housekeep(&mut play, 4, 0);
    assert_eq!(kept, CleanupResult { expired: 4, more: true, ..CleanupResult::default() });
    assert_eq!(play.say("DBSIZE"), "7");
    let kept = housekeep(&mut play, 4, 0);
    assert_eq!(kept, CleanupResult { expired: 2, more: false, ..CleanupResult::default() });
    assert_eq!(play.say("DBSIZE"), "5");
    assert_eq!(play.keyspace.counters().expired, 6);
}

#[test]
fn a_flushed_database_is_cleared_in_steps() {
    let mut play = TestKeyspace::default();
    for number in 0..10 {
        play.run(&format!("SET k{number} v{}", if number < 5 { " EX 100" } else { "" }));
    }
    play.run("FLUSHDB");
    play.run("SET k1 new");
    assert!(play.keyspace.has_garbage());
    let steps: Vec<_> = (0..4).map(|_| housekeep(&mut play, 0, 3)).collect();
    let cleared: Vec<_> = steps.iter().map(|kept| (kept.cleared, kept.more)).collect();
    assert_eq!(cleared, [(3, true), (3, true), (3, true), (1, false)]);
    assert!(!play.keyspace.has_garbage());
    assert_eq!(play.say("GET k1"), "\"new\"");
    let left = records(play.keyspace.engine(), &[space::META]).len()
        + records(play.keyspace.engine(), &[space::SLOT]).len()
        + records(play.keyspace.engine(), &[space::EXPIRY]).len();
    assert_eq!(left, 2);
    assert_eq!(play.keyspace.next_expiry_ms().unwrap(), None);
}

#[test]
fn expired_keys_of_a_flushed_database_are_cleaned_up_but_not_counted_as_expired() {
    let mut play = TestKeyspace::default();
    play.run("SET a v PX 10");
    play.run("SET b v PX 10");
    play.run("FLUSHDB");
    play.now_ms += 10;
    let kept = housekeep(&mut play, 5, 1);
    assert_eq!((kept.expired, kept.cleared, kept.more), (2, 1, true));
    let kept = housekeep(&mut play, 5, 5);
    assert_eq!((kept.expired, kept.cleared, kept.more), (0, 1, false));
    assert_eq!(play.keyspace.counters().expired, 0);
}

#[test]
fn housekeeping_without_work_changes_nothing() {
    play(&[("SET k v", "OK"), ("DBSIZE", "1")]);
    let mut play = TestKeyspace::default();
    play.run("SET k v");
    assert_eq!(housekeep(&mut play, 5, 5), CleanupResult::default());
}

#[test]
fn tombstones_are_swept_incrementally_after_two_retention_windows() {
    let mut play = TestKeyspace::default();
    let tombstones = |play: &TestKeyspace| records(play.keyspace.engine(), &[1, 0x10]).len();
    housekeep(&mut play, 0, 0);
    for number in 0..3_000 {
        play.run(&format!("SET k{number} v"));
        play.run(&format!("DEL k{number}"));
    }
    let all = tombstones(&play);
    assert!((2_800..=3_000).contains(&all), "{all}");
    play.now_ms += TOMBSTONE_WINDOW_MS;
    assert!(play.keyspace.housekeeping_due(play.now_ms).unwrap());
    // This round sets a checkpoint above the revisions of all tombstones. The floor only rises to
    // the previous checkpoint, so no tombstone is removed yet.
    while housekeep(&mut play, 0, 0).more {}
    assert_eq!(tombstones(&play), all);
    play.run("SET young v");
    play.run("DEL young");
    play.now_ms += TOMBSTONE_WINDOW_MS;
    let kept = housekeep(&mut play, 0, 0);
    assert!(kept.more);
    // The newest tombstone may be among those that the sweep has checked.
    let left = all + 1 - TOMBSTONES_SWEPT_MAX;
    assert!((left..=left + 1).contains(&tombstones(&play)));
    while housekeep(&mut play, 0, 0).more {}
    assert_eq!(tombstones(&play), 1);
}

#[test]
fn the_housekeeping_state_record_has_its_documented_bytes() {
    let mut memory = HousekeepingState { floor: 1, checkpoint: 2, checkpoint_ms: 3, sweep: None };
    let words = "000000000000000100000000000000020000000000000003";
    assert_eq!(hex(&memory.encode()), words);
    assert_eq!(HousekeepingState::decode(&memory.encode()), Some(memory));
    memory.sweep = Some((5, 0x0607));
    assert_eq!(hex(&memory.encode()), format!("{words}050607"));
    assert_eq!(HousekeepingState::decode(&memory.encode()), Some(memory));
    assert_eq!(HousekeepingState::decode(&memory.encode()[..25]), None);
}

#[test]
fn an_expiry_index_entry_without_a_key_is_reported_as_damage() {
    let mut play = TestKeyspace::default();
    let damage = play.entry(|keyspace| {
        let index = space::expiry(5, 0, b"ghost");
        let store = keyspace.store_for_test();
        store.put(index.as_slice(), bytes::Bytes::new()).unwrap();
        expire(store, 10, 10)
    });
    assert!(matches!(damage, Err(EngineError::Damage(_))));
}
