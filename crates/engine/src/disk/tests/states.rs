//! Tests which of the states in a directory is opened, which are removed, and that inspecting them
//! modifies nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::*;

#[test]
fn the_newest_complete_state_directory_is_opened_and_the_others_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let factory = DiskFactory::new(SMALL);
    let names = || {
        let mut names: Vec<_> = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names.join(" ")
    };
    let mut states = Vec::new();
    for (applied, sealed) in [(5, true), (9, true), (7, false), (3, true)] {
        let mut engine = factory.fresh(dir.path()).unwrap();
        engine.put(b"at", Bytes::copy_from_slice(&[applied])).unwrap();
        engine.write(u64::from(applied)).unwrap();
        if sealed {
            engine.seal(&[applied]).unwrap();
        } else {
            // Keep the files of the unsealed state, as a crash would. Dropping the engine would
            // remove them.
            drop(engine.view());
            let path = dir.path().join("state-3");
            std::fs::rename(&path, dir.path().join("kept")).unwrap();
            drop(engine);
            std::fs::rename(dir.path().join("kept"), &path).unwrap();
            continue;
        }
        states.push(engine);
    }
    drop(states);
    assert_eq!(names(), "state-1 state-2 state-3 state-4 whole-1 whole-2 whole-4");
    let engine = factory.open(dir.path()).unwrap().unwrap();
    assert_eq!((engine.applied(), engine.durable_applied(), engine.note()), (9, 9, &[9][..]));
    assert_eq!(names(), "state-2 whole-2");
    // The files of a replaced state stay until its last view is dropped.
    let mut engine = engine;
    let view = engine.view();
    engine.retire();
    drop(engine);
    assert_eq!(view.get(b"at").unwrap().as_deref(), Some(&[9][..]));
    drop(view);
    assert_eq!(names(), "");
    assert!(factory.open(dir.path()).unwrap().is_none());
}

/// The names of the tables of the first state.
fn tables_in(dir: &Path) -> BTreeSet<std::ffi::OsString> {
    let tables = dir.join("state-1/tables").read_dir().unwrap();
    tables.map(|table| table.unwrap().file_name()).collect()
}

#[test]
fn a_sorted_bulk_load_rewrites_no_table_and_reopens_at_its_applied_index() {
    // With 40 batches, the last batch ends with a flush, so sealing has only the applied index left
    // to write.
    for (batches, flushes_last) in [(41_u32, false), (40, true)] {
        let dir = tempfile::tempdir().unwrap();
        let options = DiskOptions { cache_bytes: 16 << 20, flush_bytes: 1 << 20 };
        let (mut engine, mut seen) =
            (ThreadedEngine::inline(filling(dir.path(), options)), BTreeSet::new());
        let keys = |batch: u32| (batch * 3000..(batch + 1) * 3000).map(|n| (2 * n).to_be_bytes());
        for batch in 0..batches {
            keys(batch).for_each(|key| engine.put_copy(&key, &[key[3]; 200]).unwrap());
            engine.write(u64::from(batch) + 1).unwrap();
            seen.extend(tables_in(dir.path()));
        }
        assert_eq!(engine.durable_applied() == engine.applied(), flushes_last);
        assert!(seen.len() > 16 && seen == tables_in(dir.path()), "{seen:?}");
        engine.seal(b"").unwrap();
        drop(engine);
        let mut engine = DiskFactory::new(options).open(dir.path()).unwrap().unwrap();
        assert_eq!(engine.applied(), u64::from(batches));
        for key in (0..batches).flat_map(keys).step_by(7) {
            assert_eq!(engine.get(&key).unwrap().as_deref(), Some(&[key[3]; 200][..]));
        }
        let is_read = |n: &u32| {
            let need = PrefetchRequest {
                key: (200 * n + 1).to_be_bytes().to_vec(),
                replaced_at_ms: Some(0),
            };
            engine.background_mut().unwrap().fetch(&[need]).is_some()
        };
        assert!((0..1000).filter(is_read).count() < 20, "filters in parts know new keys");
    }
}

#[test]
fn long_keys_that_the_indexes_keep_in_memory_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(filling(dir.path(), SMALL));
    (0..=255).for_each(|byte| engine.put_copy(&[byte; 5000], b"v").unwrap());
    engine.write(1).unwrap();
    engine.seal(b"").unwrap();
    drop(engine);
    let engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    assert!(engine.stats().memory_bytes > 256 * 5000, "{:?}", engine.stats());
}

/// fjall-rs/lsm-tree#286: clearing a tree with separated values broke the next open.
#[test]
fn a_reset_with_large_values_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
    fill(&mut engine);
    engine.seal(b"old").unwrap();
    engine.reset();
    let model = fill(&mut engine);
    engine.seal(b"new").unwrap();
    drop(engine);
    let engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    assert_eq!(engine.note(), b"new");
    assert!(content(&*engine).unwrap() == model);
}

/// Every file below `dir`, with its bytes.
fn files(dir: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    found
}

#[test]
fn inspecting_a_state_changes_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let factory = DiskFactory::new(SMALL);
    assert!(factory.look(&dir.path().join("nothing")).is_err());
    let (engine, model) = sealed(dir.path());
    let applied = engine.applied();
    drop(engine);
    // Files that a crash may leave; a start removes them.
    std::fs::create_dir(dir.path().join("state-77")).unwrap();
    let state = dir.path().join("state-1");
    std::fs::write(state.join("tables/999"), "half a table").unwrap();
    std::fs::write(state.join("v999"), "half a manifest").unwrap();
    let before = files(dir.path());
    let mut engine = factory.look(dir.path()).unwrap().expect("it was sealed");
    assert_eq!((engine.applied(), engine.note()), (applied, b"".as_slice()));
    assert_eq!(content(&*engine).unwrap(), model);
    // Enough records for flushes and compactions.
    for n in 0..400_u64 {
        engine.put(format!("new{n}").as_bytes(), vec![7; 2000].into()).unwrap();
        engine.write(applied + 1 + n).unwrap();
        while let Some(work) = engine.background_mut().unwrap().take_work() {
            work.run();
            engine.background_mut().unwrap().settle().unwrap();
        }
    }
    assert!(engine.durable_applied() > applied);
    assert!(files(dir.path()) == before, "the directory has changed");
    drop(engine);
    assert!(files(dir.path()) == before, "the directory has changed");
    let engine = factory.open(dir.path()).unwrap().expect("it is as it was");
    assert_eq!(content(&*engine).unwrap(), model);
    assert!(!state.join("v999").exists(), "a start removes it");
    drop(engine);
    std::fs::write(dir.path().join("damaged"), "a block").unwrap();
    assert!(
        matches!(factory.look(dir.path()), Err(EngineError::Damage(what)) if what == "a block")
    );
}

/// Returns all files below `dir`, each with its number of hard links.
fn names(dir: &Path) -> Vec<(std::path::PathBuf, u64)> {
    use std::os::unix::fs::MetadataExt as _;

    let links = |path: &std::path::PathBuf| std::fs::metadata(path).unwrap().nlink();
    files(dir).into_keys().map(|path| (path.clone(), links(&path))).collect()
}

/// Opening a tree removes files that a compaction has left behind. Startup must not wait for that.
#[test]
fn leftover_files_are_removed_by_background_work_and_not_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    drop(sealed(dir.path()));
    let tables = dir.path().join("state-1/tables");
    // Left by a compaction that was interrupted.
    std::fs::write(tables.join("4711"), vec![7; 100_000]).unwrap();
    let factory = DiskFactory::new(SMALL);
    for start in 0..2 {
        let mut engine = factory.open(dir.path()).unwrap().unwrap();
        assert!(!tables.join("4711").exists(), "the tree would meet it again");
        let kept = names(dir.path()).into_iter().filter(|(path, _)| path.ends_with("4711"));
        assert_eq!(kept.map(|(_, names)| names).collect::<Vec<_>>(), [1], "start {start}");
        // Only the second start runs the background work. The first start ends before any is done.
        if start == 1 {
            while let Some(work) = engine.background_mut().unwrap().take_work() {
                work.run();
                engine.background_mut().unwrap().settle().unwrap();
            }
            let left = names(dir.path());
            assert!(
                left.iter().all(|(path, names)| *names == 1 && !path.ends_with("4711")),
                "{left:?}"
            );
            assert!(!dir.path().join("state-1/leaving").exists());
        }
        drop(engine);
    }
}
