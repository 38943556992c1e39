//! Tests that the cost of a cleanup depends only on the amount of data that it removes, and not on
//! earlier cleanups, even with the disk engine. The tests count scanned records instead of time.

use std::path::Path;

use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory};
use quorate_keyspace::{EntryContext, Keyspace, ONCE_WINDOW_MS, ReadBudget};

/// Buffers so small that all data is written to the disk.
const SMALL: DiskOptions = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 64 * 1024 };
/// A write buffer so large that data is written to the disk only on request.
const LARGE: DiskOptions = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 64 * 1024 * 1024 };
const KEYS: u64 = 4_000;
const EXPIRE_MAX: usize = 80;
const CLEAR_MAX: usize = 80;

fn open(dir: &Path, options: DiskOptions) -> Keyspace {
    let factory = DiskFactory::new(options);
    let disk = factory.open(dir).unwrap().unwrap_or_else(|| {
        let mut fresh = factory.fresh(dir).unwrap();
        fresh.seal(b"").unwrap();
        fresh
    });
    Keyspace::open(Box::new(ThreadedEngine::inline(disk))).unwrap()
}

fn entry<T>(
    keyspace: &mut Keyspace,
    timestamp_ms: u64,
    work: impl FnOnce(&mut Keyspace) -> T,
) -> T {
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms, seed: 0 });
    let result = work(keyspace);
    keyspace.finish().unwrap();
    result
}

fn apply(keyspace: &mut Keyspace, words: &[&str]) -> Reply {
    let args = OwnedArgs::new(words);
    let spec = command::lookup(args.as_args().at(0)).unwrap();
    keyspace.apply(0, spec, args.as_args()).unwrap()
}

/// Sets the keys, a hundred in each entry; `more` is appended to each SET.
fn fill(keyspace: &mut Keyspace, more: &[&str]) {
    for first in (0..KEYS).step_by(100) {
        entry(keyspace, 1_000, |keyspace| {
            for n in first..first + 100 {
                let key = format!("key:{n}");
                apply(keyspace, &[&["SET", key.as_str(), "value"], more].concat());
            }
        });
    }
}

/// Cleans up everything as a leader does, which first checks whether there is anything to do.
/// Returns how many deleted records were skipped.
fn clean(keyspace: &mut Keyspace, now_ms: u64) -> u64 {
    let before = keyspace.engine().stats().passed_records;
    loop {
        let (due, fetched) = keyspace.dry_run().run(|state| state.housekeeping_due(now_ms));
        keyspace.admit(fetched);
        if !due.unwrap() {
            break;
        }
        let fetched = keyspace.dry_run().housekeep(
            now_ms,
            EXPIRE_MAX,
            CLEAR_MAX,
            quorate_keyspace::IndexingLimits::default(),
        );
        keyspace.hold(fetched).unwrap();
        entry(keyspace, now_ms, |keyspace| keyspace.housekeep(EXPIRE_MAX, CLEAR_MAX).unwrap());
        keyspace.release();
    }
    keyspace.engine().stats().passed_records - before
}

#[test]
fn each_expired_key_is_scanned_only_a_few_times() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = open(dir.path(), SMALL);
    fill(&mut keyspace, &["PX", "1000"]);
    let passed = clean(&mut keyspace, 2_000);
    assert!(keyspace.databases().is_empty() && keyspace.next_expiry_ms().unwrap().is_none());
    assert!(passed <= 3 * KEYS, "{passed} deleted records were passed");
}

#[test]
fn each_flushed_key_is_scanned_only_a_few_times_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = open(dir.path(), SMALL);
    fill(&mut keyspace, &[]);
    entry(&mut keyspace, 2_000, |keyspace| apply(keyspace, &["FLUSHALL"]));
    for _ in 0..KEYS / 2 / CLEAR_MAX as u64 {
        entry(&mut keyspace, 2_000, |keyspace| keyspace.housekeep(EXPIRE_MAX, CLEAR_MAX).unwrap());
    }
    keyspace.engine_mut().seal(b"").unwrap();
    drop(keyspace);
    let mut keyspace = open(dir.path(), SMALL);
    assert!(keyspace.has_garbage());
    let passed = clean(&mut keyspace, 2_000);
    assert!(!keyspace.has_garbage());
    assert!(passed <= 3 * KEYS, "{passed} deleted records were passed");
}

#[test]
fn cleanup_scans_hardly_any_deleted_idempotency_records() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = open(dir.path(), SMALL);
    for first in (0..KEYS).step_by(100) {
        entry(&mut keyspace, 1_000, |keyspace| {
            for sequence in first..first + 100 {
                assert_eq!(keyspace.once_before(b"client", sequence, 1).unwrap(), None);
                keyspace.once_after(b"client", sequence, 1, &Reply::Ok).unwrap();
            }
        });
    }
    let passed = clean(&mut keyspace, 1_000 + ONCE_WINDOW_MS);
    assert_eq!(keyspace.once_before(b"client", KEYS - 1, 1).unwrap(), None);
    assert!(passed <= 100, "{passed} deleted records were passed");
}

#[test]
fn scan_reads_no_tombstones_in_an_emptied_database_and_few_when_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = open(dir.path(), LARGE);
    fill(&mut keyspace, &[]);
    keyspace.engine_mut().seal(b"").unwrap();
    for n in 0..KEYS {
        entry(&mut keyspace, 1_000, |keyspace| apply(keyspace, &["DEL", &format!("key:{n}")]));
    }
    let scan = |keyspace: &mut Keyspace| {
        let before = keyspace.engine().stats().passed_records;
        let (frozen, args) = (keyspace.freeze(), OwnedArgs::new(["SCAN", "0"]));
        let spec = command::lookup(b"SCAN").unwrap();
        frozen.read(&ReadBudget::of_a_lane(), 1_000, 0, spec, args.as_args()).unwrap();
        keyspace.admit(frozen.end());
        keyspace.engine().stats().passed_records - before
    };
    assert_eq!(scan(&mut keyspace), 0);
    entry(&mut keyspace, 1_000, |keyspace| apply(keyspace, &["SET", "only one", "value"]));
    let (first, second) = (scan(&mut keyspace), scan(&mut keyspace));
    assert!(first >= KEYS / 2, "{first} deleted records were passed: too few for a test");
    assert!(second <= first / 5, "the second time it is known where nothing is: {second}");
}
