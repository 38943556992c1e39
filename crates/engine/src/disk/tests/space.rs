//! Tests how the engine keeps operating and reclaims space when disk space or memory runs out.

use std::path::Path;

use super::super::throttle::RUNS_THROTTLED;
use super::*;

/// Returns an engine whose background work of `kind` fails with a full disk, until the test clears
/// `base.no_space_for`.
fn without_space_for(dir: &Path, kind: WorkKind) -> DiskEngine {
    let factory = DiskFactory::new(DiskOptions { flush_bytes: 1024, ..SMALL });
    let engine = factory.opener().open_at(home::StateDir::new(dir, 1)).unwrap();
    engine.base.no_space_for.lock().unwrap().push(kind);
    engine
}

#[test]
fn a_compaction_that_found_no_space_is_retried_and_flushes_continue() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = without_space_for(dir.path(), WorkKind::Compact);
    while engine.background().unwrap().has_space() {
        write_and_work(&mut engine);
        assert!(engine.applied() < 1_000, "nothing is held up");
        engine.background_mut().unwrap().checkpoint();
    }
    assert!(engine.stats().runs >= RUNS_THROTTLED && engine.stats().disk_full);
    engine.base.no_space_for.lock().unwrap().clear();
    engine.background_mut().unwrap().checkpoint();
    write_and_work(&mut engine);
    assert!(engine.background().unwrap().has_space() && !engine.stats().disk_full);
    engine.background_mut().unwrap().checkpoint();
    write_and_work(&mut engine);
    assert_eq!(engine.durable_applied(), engine.applied());
}

#[test]
fn a_flush_that_found_no_space_is_repeated_though_a_view_keeps_the_tree_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = without_space_for(dir.path(), WorkKind::Flush);
    let view = engine.view();
    write_and_work(&mut engine);
    assert!(engine.stats().disk_full && engine.durable_applied() == 0);
    for _ in 0..3 {
        engine.background_mut().unwrap().checkpoint();
        write_and_work(&mut engine);
        assert!(engine.stats().disk_full && engine.durable_applied() == 0);
    }
    engine.base.no_space_for.lock().unwrap().clear();
    engine.background_mut().unwrap().checkpoint();
    write_and_work(&mut engine);
    assert!(!engine.stats().disk_full && engine.durable_applied() > 0);
    drop(view);
    engine.background_mut().unwrap().checkpoint();
    write_and_work(&mut engine);
    assert_eq!(engine.durable_applied(), engine.applied());
}

#[test]
fn values_that_were_overwritten_give_their_space_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine =
        ThreadedEngine::inline(fresh(dir.path(), DiskOptions { flush_bytes: 1 << 20, ..SMALL }));
    for n in 0..400_u64 {
        for key in 0..4_u64 {
            let value = vec![u8::try_from(n % 251).unwrap(); 16 * 1024];
            engine.put(&key.to_le_bytes(), Bytes::from(value)).unwrap();
        }
        engine.write(n + 1).unwrap();
    }
    engine.rest().unwrap();
    let stats = engine.stats();
    assert!(stats.disk_bytes < 12 << 20, "64 KiB of data take {} bytes", stats.disk_bytes);
}

#[test]
fn large_values_take_no_more_than_three_times_their_size_and_nothing_when_they_are_deleted() {
    const KEYS: u64 = 600;
    const BYTES: u64 = 100_000;
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { flush_bytes: 4 << 20, ..SMALL };
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), options));
    for n in 0..KEYS * 6 {
        let key = if n < KEYS { n } else { n * 7_919 % KEYS };
        let value = vec![u8::try_from(n % 251).unwrap(); usize::try_from(BYTES).unwrap()];
        engine.put(&key.to_le_bytes(), Bytes::from(value)).unwrap();
        engine.write(n + 1).unwrap();
        let bytes = engine.stats().disk_bytes;
        assert!(bytes < 3 * KEYS * BYTES, "{bytes} after {n} writes");
    }
    for key in 0..KEYS {
        engine.delete(&key.to_le_bytes()).unwrap();
    }
    engine.write(KEYS * 6 + 1).unwrap();
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    let bytes = engine.stats().disk_bytes;
    assert!(bytes < KEYS * BYTES / 8, "{bytes} of nothing");
}

#[test]
fn deleted_records_are_reclaimed_immediately_when_disk_space_is_low() {
    const KEYS: u64 = 4_000;
    for value_bytes in [500, 5_000] {
        let dir = tempfile::tempdir().unwrap();
        let options = DiskOptions { flush_bytes: 1 << 20, ..SMALL };
        let mut engine = ThreadedEngine::inline(fresh(dir.path(), options));
        let mut random = 1_u64;
        for key in 0..KEYS {
            let value = std::iter::repeat_with(|| {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                random.to_be_bytes()[0]
            });
            let value: Vec<u8> = value.take(value_bytes).collect();
            engine.put(&key.to_be_bytes(), Bytes::from(value)).unwrap();
            engine.write(key + 1).unwrap();
        }
        engine.background_mut().unwrap().checkpoint();
        engine.rest().unwrap();
        let before = engine.stats().disk_bytes;
        for key in (0..KEYS).step_by(2) {
            engine.delete(&key.to_be_bytes()).unwrap();
        }
        engine.write(KEYS + 1).unwrap();
        engine.background_mut().unwrap().save_space(true);
        engine.background_mut().unwrap().checkpoint();
        engine.rest().unwrap();
        let after = engine.stats().disk_bytes;
        assert!(after < before / 3 * 2, "{after} bytes of {before}");
    }
}

#[test]
fn tiny_records_trigger_flushes_before_the_engine_has_to_block_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
    let mut applied = 0;
    for delete in [false, true] {
        for n in 0..5_000_u32 {
            if delete {
                engine.delete(&n.to_be_bytes()).unwrap();
            } else {
                engine.put(&n.to_be_bytes(), Bytes::new()).unwrap();
            }
            applied += 1;
            engine.write(applied).unwrap();
            assert!(
                engine.background().unwrap().has_space(),
                "nobody makes space for entry {applied}"
            );
        }
    }
    assert!(engine.stats().flushes >= 4, "{:?}", engine.stats());
}
