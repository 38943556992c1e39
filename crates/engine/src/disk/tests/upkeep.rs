//! Tests flushes and compactions that run concurrently with reads.

use std::time::Duration;

use super::super::throttle::{RUNS_MAX, RUNS_THROTTLED};
use super::*;

/// fjall-rs/fjall#288, #257: with flushes ahead of compaction, the number of sorted runs is
/// bounded, and writers that wait for space get it.
#[test]
fn flushes_stall_while_compaction_is_behind_and_resume_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = fresh(dir.path(), DiskOptions { flush_bytes: 1024, ..SMALL });
    let mut compactions = Vec::new();
    let mut waited = 0;
    for n in 0..200_u64 {
        engine.put(&(n % 17).to_le_bytes(), Bytes::from(vec![1; 2_000])).unwrap();
        engine.write(n + 1).unwrap();
        while let Some(work) = engine.background_mut().unwrap().take_work() {
            match work.kind {
                WorkKind::Flush => work.run(),
                WorkKind::Compact => compactions.push(work),
            }
            engine.background_mut().unwrap().settle().unwrap();
        }
        assert!(engine.stats().runs <= RUNS_THROTTLED);
        if !engine.background().unwrap().has_space() {
            waited += 1;
            for work in compactions.drain(..) {
                work.run();
            }
            engine.background_mut().unwrap().settle().unwrap();
        }
    }
    assert!(waited > 0, "flushes were never held up");
    let mut attended = ThreadedEngine::inline(engine);
    compactions.into_iter().for_each(BackgroundJob::run);
    attended.rest().unwrap();
    assert_eq!(attended.durable_applied(), 200);
}

/// Flushes once, and returns the compaction that is due, if any.
fn flush_once(engine: &mut dyn Engine) -> Option<BackgroundJob> {
    engine.put(b"key", Bytes::from(vec![1; 2_000])).unwrap();
    engine.write(engine.applied() + 1).unwrap();
    let mut compaction = None;
    while let Some(work) = engine.background_mut().unwrap().take_work() {
        match work.kind {
            WorkKind::Flush => work.run(),
            WorkKind::Compact => compaction = Some(work),
        }
        engine.background_mut().unwrap().settle().unwrap();
    }
    compaction
}

/// Runs all pending work, starting with `first`. Returns whether each compaction was urgent.
fn compact_all(engine: &mut dyn Engine, first: Option<BackgroundJob>) -> Vec<bool> {
    let (mut next, mut urgent) = (first, Vec::new());
    while let Some(work) = next {
        urgent.extend((work.kind == WorkKind::Compact).then_some(work.is_urgent));
        work.run();
        engine.background_mut().unwrap().settle().unwrap();
        next = engine.background_mut().unwrap().take_work();
    }
    urgent
}

#[test]
fn compaction_has_a_low_priority_only_while_the_engine_is_at_rest() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = fresh(dir.path(), DiskOptions { flush_bytes: 1024, ..SMALL });
    for _ in 0..RUNS_THROTTLED {
        let due = flush_once(&mut *engine);
        let steps = compact_all(&mut *engine, due);
        assert!(!steps.is_empty() && !steps.contains(&false), "{steps:?}");
        engine.background_mut().unwrap().tidy(u64::MAX);
    }
    for _ in 0..10 {
        engine.background_mut().unwrap().tidy(u64::MAX);
    }
    let due = engine.background_mut().unwrap().take_work();
    assert!(compact_all(&mut *engine, due).starts_with(&[false]));
}

#[test]
fn writes_proceed_every_second_during_a_compaction_step_of_four_minutes() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = fresh(dir.path(), DiskOptions { flush_bytes: 16 * 1024, ..SMALL });
    let mut unfinished = Vec::new();
    let mut write_for_a_second = |engine: &mut dyn Engine| {
        let before = engine.applied();
        engine.background_mut().unwrap().tidy(u64::MAX);
        loop {
            while let Some(work) = engine.background_mut().unwrap().take_work() {
                match work.kind {
                    WorkKind::Flush => work.run(),
                    WorkKind::Compact => unfinished.push(work),
                }
                engine.background_mut().unwrap().settle().unwrap();
            }
            if !engine.background().unwrap().has_space() {
                return engine.applied() - before;
            }
            let index = engine.applied() + 1;
            engine.put(&index.to_le_bytes(), Bytes::from(vec![1; 500])).unwrap();
            engine.write(index).unwrap();
        }
    };
    for second in 0..240 {
        assert!(write_for_a_second(&mut *engine) > 0, "no write in second {second}");
    }
    for _ in 0..120 {
        write_for_a_second(&mut *engine);
    }
    assert_eq!((engine.stats().runs, write_for_a_second(&mut *engine)), (RUNS_MAX, 0));

    compact_all(&mut *engine, unfinished.pop());
    assert!(engine.background().unwrap().has_space());
}

/// While the LSM tree writes its manifest, which takes five syncs, it holds the lock that its own
/// lookups need.
#[test]
fn lookups_and_scans_do_not_block_while_the_lsm_tree_is_locked_for_an_update() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model) = sealed(dir.path());
    drop(engine);
    let engine =
        DiskFactory::new(SMALL).opener().open_at(home::StateDir::new(dir.path(), 1)).unwrap();
    let base = Arc::clone(&engine.base);
    let (told, answers) = mpsc::channel();
    base.with(|tree| {
        let changing = internals::lock(tree);
        let (base, asked) = (Arc::clone(&base), model.clone());
        let reading = std::thread::spawn(move || {
            for (key, value) in &asked {
                assert_eq!(base.get(key).unwrap().as_ref(), Some(value));
            }
            let pin = base.pin();
            let mut range = pin.range(Direction::Up, (b"", b"")).unwrap();
            let mut found = Model::new();
            while let pin::NextRecord::Record((key, value)) = range.next(None).unwrap() {
                found.insert(key, value);
            }
            told.send(found).unwrap();
        });
        let found = answers.recv_timeout(Duration::from_secs(30));
        drop(changing);
        reading.join().unwrap();
        assert!(found.expect("an answer before the change has ended") == model);
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_tree_is_not_reopened_while_replaced_tables_have_readers() {
    let dir = tempfile::tempdir().unwrap();
    let factory = DiskFactory::new(DiskOptions { flush_bytes: 1024, ..SMALL });
    let mut engine = factory.opener().open_at(home::StateDir::new(dir.path(), 1)).unwrap();
    write_and_work(&mut engine);
    let looking = engine.base.tables().unwrap();
    write_and_work(&mut engine);
    assert!(!engine.base.reopen().unwrap());
    drop(looking);
    assert!(engine.base.reopen().unwrap());
    let content = content(&engine).unwrap();
    assert_eq!(content.len(), 2);
}

#[test]
fn a_flushed_overlay_is_freed_in_the_background_once_no_view_needs_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = fresh(dir.path(), DiskOptions { cache_bytes: 2048, ..DiskOptions::default() });
    for n in 0..1000_u32 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![7; 100])).unwrap();
    }
    engine.write(1).unwrap();
    let view = engine.view();
    let full = engine.stats().memory_bytes;
    engine.background_mut().unwrap().checkpoint();
    let mut attend = || {
        let mut works = 0;
        while let Some(work) = engine.background_mut().unwrap().take_work() {
            work.run();
            engine.background_mut().unwrap().settle().unwrap();
            works += 1;
        }
        (works, engine.stats().memory_bytes)
    };
    let (_, held) = attend();
    assert!(held > full / 2, "a view holds it: {held} of {full} bytes");
    assert_eq!(attend().0, 0, "nothing to do but to wait for the view");
    drop(view);
    let (works, left) = attend();
    assert!(works == 1 && left < held / 2, "{works} works, {left} of {held} bytes are left");
}
