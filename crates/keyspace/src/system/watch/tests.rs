//! Tests which changes abort a transaction that uses WATCH, which changes do not, and which may
//! cause an unnecessary abort.

use super::*;
use crate::system::housekeep::CleanupResult;
use crate::testing::TestKeyspace;
use quorate_api::Reply;

/// Watches `key` now, in the currently selected database.
fn watch(play: &mut TestKeyspace, key: &'static str) -> WatchRef<'static> {
    let Reply::Array(parts) = play.run(&format!("REVISIONS {key}")) else { panic!("no list") };
    let [Reply::Int(revision), Reply::Int(seen)] = parts.as_slice() else { panic!("{parts:?}") };
    let (revision, seen) = (revision.cast_unsigned(), seen.cast_unsigned());
    WatchRef { db: play.db, key: key.as_bytes(), revision, seen }
}

fn holds(play: &mut TestKeyspace, watch: WatchRef<'_>) -> bool {
    play.entry(|keyspace| keyspace.watches_hold([watch]).unwrap())
}

/// Runs `before`, watches `k`, runs `then`, and returns whether the watch is still valid.
fn survives(before: &[&str], then: &[&str]) -> bool {
    let mut play = TestKeyspace::default();
    before.iter().for_each(|line| drop(play.say(line)));
    let watch = watch(&mut play, "k");
    then.iter().for_each(|line| drop(play.say(line)));
    holds(&mut play, watch)
}

#[test]
fn commands_that_do_not_change_the_key_abort_nothing() {
    let then = ["SET other v", "DEL other", "GET k", "EXPIRE absent 10", "PERSIST k", "GETEX k"];
    assert!(survives(&[], &then));
    assert!(survives(&["SET k v"], &then));
    assert!(survives(&["SET k v"], &["SET k w NX", "SET k w IFEQ x", "RENAME k k", "COPY k l"]));
    assert!(survives(&["SELECT 1", "SET k v", "SELECT 0"], &["SELECT 1", "DEL k", "FLUSHDB"]));
}

#[test]
fn every_kind_of_change_to_an_existing_key_aborts() {
    for change in [
        "SET k v",
        "APPEND k x",
        "DEL k",
        "EXPIRE k 10",
        "RENAME k l",
        "MOVE k 1",
        "GETDEL k",
        "SET k v PX 1",
        "FLUSHDB",
        "FLUSHALL",
        "SWAPDB 0 1",
        "KV.DELETE k +",
        "COPY l k REPLACE",
        "RENAME l k",
    ] {
        assert!(!survives(&["SET k v", "SET l v"], &[change]), "{change}");
    }
}

#[test]
fn an_absent_key_that_was_created_and_deleted_again_aborts() {
    for (create, remove) in [
        ("SET k v", "DEL k"),
        ("SET k v", "EXPIRE k 0"),
        ("SET k v", "RENAME k l"),
        ("SET k v", "MOVE k 1"),
        ("SET k v", "GETDEL k"),
        ("SET k v", "FLUSHDB"),
        ("SET k v", "FLUSHALL"),
        ("SET k v", "SWAPDB 0 1"),
        ("COPY l k", "KV.DELETE k \"\""),
        ("SET k v PX 5", "wait 5"),
    ] {
        assert!(!survives(&["SET l v"], &[create, remove]), "{create}, {remove}");
        assert!(!survives(&["SET l v"], &[create]), "{create}");
    }
}

#[test]
fn removing_an_expired_key_aborts_watches_from_before_and_after_its_creation() {
    let mut play = TestKeyspace::default();
    let absent = watch(&mut play, "k");
    play.run("SET k v PX 5");
    let present = watch(&mut play, "k");
    play.now_ms += 5;
    let expired = play.entry(|keyspace| keyspace.housekeep(9, 9).unwrap());
    assert_eq!(expired, CleanupResult { expired: 1, ..CleanupResult::default() });
    assert!(!holds(&mut play, absent));
    assert!(!holds(&mut play, present));
}

#[test]
fn a_watch_on_an_already_expired_key_survives_the_removal_of_the_key() {
    let mut play = TestKeyspace::default();
    play.run("SET k v PX 5");
    play.now_ms += 5;
    let stale = watch(&mut play, "k");
    assert_eq!(stale.revision, 0);
    assert!(holds(&mut play, stale));
    play.entry(|keyspace| keyspace.housekeep(9, 9).unwrap());
    assert!(holds(&mut play, stale));
    play.run("SET k v");
    assert!(!holds(&mut play, stale));
}

#[test]
fn flushing_or_swapping_empty_databases_aborts_nothing() {
    assert!(survives(&[], &["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"]));
    assert!(survives(&["SELECT 2", "SET k v", "SELECT 0"], &["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"]));
}

#[test]
fn swapping_databases_and_swapping_them_back_aborts_a_watch() {
    assert!(!survives(&["SET k v"], &["SWAPDB 0 1", "SWAPDB 0 1"]));
    assert!(!survives(&["SELECT 1", "SET k v", "SELECT 0"], &["SWAPDB 0 1", "SWAPDB 1 0"]));
}

#[test]
fn a_watch_on_an_absent_key_aborts_once_it_outlives_tombstone_retention() {
    let mut play = TestKeyspace::default();
    let old = watch(&mut play, "k");
    play.run("SET l v");
    let present = watch(&mut play, "l");
    for _ in 0..3 {
        play.now_ms += 16 * 60 * 1000;
        play.entry(|keyspace| keyspace.housekeep(9, 9).unwrap());
    }
    assert!(!holds(&mut play, old));
    assert!(holds(&mut play, present));
    let young = watch(&mut play, "k");
    assert!(holds(&mut play, young));
}

#[test]
fn a_watch_with_a_wrong_revision_or_an_invalid_database_fails_the_check() {
    let mut play = TestKeyspace::default();
    let key = watch(&mut play, "k");
    let held = play.entry(|keyspace| keyspace.watches_hold([key, key]).unwrap());
    assert!(held);
    let other = WatchRef { revision: 1, ..key };
    assert!(!play.entry(|keyspace| keyspace.watches_hold([key, other]).unwrap()));
    let nowhere = WatchRef { db: 16, ..key };
    assert!(!holds(&mut play, nowhere));
}

#[test]
fn deleting_unrelated_keys_rarely_aborts_a_watch_on_an_absent_key() {
    let mut play = TestKeyspace::default();
    let watches: Vec<_> = (0..200).map(|number| format!("{{tag}}watched:{number}")).collect();
    let seen = watch(&mut play, "k").seen;
    for number in 0..100 {
        play.run(&format!("SET {{tag}}other:{number} v"));
        play.run(&format!("DEL {{tag}}other:{number}"));
    }
    let aborted = watches.iter().filter(|key| {
        !holds(&mut play, WatchRef { db: 0, key: key.as_bytes(), revision: 0, seen })
    });
    assert!(aborted.count() <= 3);
}

/// Creates the versioned key `lock/1`, and returns a watch on it. `revision` is the expected token.
fn lock(play: &mut TestKeyspace, revision: u64) -> WatchRef<'static> {
    play.run("VKV.PUT lock/1 holder");
    WatchRef { db: Watch::OF_LOCK, key: b"lock/1", revision, seen: 0 }
}

#[test]
fn a_watch_on_an_etcd_lock_stays_valid_until_the_lock_key_is_deleted() {
    let mut play = TestKeyspace::in_format(7);
    let first = lock(&mut play, 2);
    for line in ["VKV.PUT lock/1 proclaimed", "SET lock/1 unrelated", "FLUSHALL", "SWAPDB 0 1"] {
        play.run(line);
        assert!(holds(&mut play, first), "{line}");
    }
    play.run("VKV.DEL lock/1");
    assert!(!holds(&mut play, first));
    assert!(!holds(&mut play, WatchRef { revision: 0, ..first }));
    let second = lock(&mut play, 5);
    assert_eq!((holds(&mut play, first), holds(&mut play, second)), (false, true));
}

#[test]
fn a_watch_on_an_etcd_lock_always_aborts_the_transaction_in_format_6() {
    let mut play = TestKeyspace::in_format(6);
    let watch = lock(&mut play, 2);
    assert!(!holds(&mut play, watch));
}
