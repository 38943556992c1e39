//! Tests that the disk space of deleted data is reclaimed even after writes stop. The tests measure
//! file sizes instead of relying on the engine's statistics.

use std::path::Path;

use super::*;

/// Bytes of all files below `dir`.
fn bytes_below(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| if path.is_dir() { bytes_below(&path) } else { size_of_file(&path) }).sum()
}

fn size_of_file(path: &Path) -> u64 {
    std::fs::metadata(path).unwrap().len()
}

/// Calls [`BackgroundOps::tidy`] as often as a node does in a minute.
fn rest(engine: &mut ThreadedEngine<Box<dyn Engine>>) {
    for _ in 0..60 {
        engine.background_mut().unwrap().tidy(u64::MAX);
        engine.attend().unwrap();
    }
}

/// Writes `count` values of `value_bytes` bytes, in batches.
fn fill(engine: &mut dyn Engine, count: u64, value_bytes: usize) {
    for key in 0..count {
        engine.put(&key.to_be_bytes(), Bytes::from(vec![1; value_bytes])).unwrap();
        if key % 16 == 15 {
            engine.write(engine.applied() + 1).unwrap();
        }
    }
    engine.write(engine.applied() + 1).unwrap();
}

const OPTIONS: DiskOptions = DiskOptions { flush_bytes: 1 << 20, ..SMALL };

/// Pairs of a value count and a value length. Each pair totals 8 MB.
const VALUES: [(u64, usize); 2] = [(16_000, 500), (800, 10_000)];

#[test]
fn deleted_data_is_reclaimed_without_another_write() {
    for (count, value_bytes) in VALUES {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
        fill(&mut engine, count, value_bytes);
        for key in 0..count {
            engine.delete(&key.to_be_bytes()).unwrap();
        }
        engine.write(engine.applied() + 1).unwrap();
        rest(&mut engine);
        let bytes = bytes_below(dir.path());
        assert!(bytes < 1 << 20, "{bytes} bytes of nothing");
    }
}

#[test]
fn overwritten_data_is_reclaimed_without_another_write() {
    for (count, value_bytes) in VALUES {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
        for _ in 0..3 {
            fill(&mut engine, count, value_bytes);
        }
        rest(&mut engine);
        let (bytes, data) = (bytes_below(dir.path()), count * value_bytes as u64);
        assert!(bytes < data / 2 * 3, "{bytes} bytes for {data}");
    }
}

#[test]
fn a_read_view_pins_only_the_files_it_needs_and_releases_them_when_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
    let (count, value_bytes) = (800, 10_000);
    fill(&mut engine, count, value_bytes);
    let view = engine.view();
    let seen = content(&view).unwrap();
    for _ in 0..5 {
        fill(&mut engine, count, value_bytes);
    }
    rest(&mut engine);
    let (bytes, data) = (bytes_below(dir.path()), count * value_bytes as u64);
    assert!(bytes < data * 3, "{bytes} bytes for twice {data}");
    assert!(content(&view).unwrap() == seen, "the view has changed");
    drop(view);
    rest(&mut engine);
    let bytes = bytes_below(dir.path());
    assert!(bytes < data / 2 * 3, "{bytes} bytes for {data}");
}

#[test]
fn data_deleted_before_a_crash_is_reclaimed_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
    let (count, value_bytes) = (800, 10_000);
    fill(&mut engine, count, value_bytes);
    for key in 0..count {
        engine.delete(&key.to_be_bytes()).unwrap();
    }
    engine.write(engine.applied() + 1).unwrap();
    // Make the deletions durable, but do not let compaction reclaim their space.
    let mut engine = engine.into_inner();
    engine.seal(b"").unwrap();
    drop(engine);
    assert!(bytes_below(dir.path()) > 1 << 20);
    let engine = DiskFactory::new(OPTIONS).open(dir.path()).unwrap().unwrap();
    let mut engine = ThreadedEngine::inline(engine);
    rest(&mut engine);
    let bytes = bytes_below(dir.path());
    assert!(bytes < 1 << 20, "{bytes} bytes of nothing");
}

#[test]
fn occasional_small_writes_do_not_each_cause_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
    fill(&mut engine, 800, 10_000);
    rest(&mut engine);
    let before = engine.stats().flushes;
    for n in 0..20_u64 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![1; 100])).unwrap();
        engine.write(engine.applied() + 1).unwrap();
        rest(&mut engine);
    }
    assert_eq!(engine.stats().flushes, before);
}

#[test]
fn all_tables_are_merged_only_where_there_is_space_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), OPTIONS));
    let (count, value_bytes) = (16_000, 500);
    fill(&mut engine, count, value_bytes);
    rest(&mut engine);
    for key in (0..count).filter(|key| key % 4 != 0) {
        engine.delete(&key.to_be_bytes()).unwrap();
    }
    engine.write(engine.applied() + 1).unwrap();
    let before = bytes_below(dir.path());
    for _ in 0..60 {
        engine.background_mut().unwrap().tidy(before / 2);
        engine.attend().unwrap();
    }
    assert!(bytes_below(dir.path()) >= before);
    rest(&mut engine);
    let bytes = bytes_below(dir.path());
    assert!(bytes < before / 2, "{bytes} of {before}");
}
