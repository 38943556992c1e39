//! Tests that repeated scans do not keep traversing the same tombstones. The tests count traversed
//! records instead of measuring time.

use super::*;

const RECORDS: u32 = 6_000;
const TAKEN: usize = 100;

fn key(n: u32) -> Vec<u8> {
    [b"queue:".as_slice(), &n.to_be_bytes()].concat()
}

/// An engine with a queue of [`RECORDS`] records on the disk.
fn queue(dir: &Path) -> ThreadedEngine<Box<dyn Engine>> {
    let mut engine = ThreadedEngine::inline(fresh(dir, SMALL));
    for n in 0..RECORDS {
        engine.put(&key(n), Bytes::from_static(b"value")).unwrap();
        if n % 500 == 0 {
            engine.write(engine.applied() + 1).unwrap();
        }
    }
    engine.write(engine.applied() + 1).unwrap();
    engine.seal(b"").unwrap();
    engine
}

/// The first records of the queue, up to [`TAKEN`].
fn first(reader: &dyn Reader) -> Vec<Vec<u8>> {
    nearest(reader, Direction::Up)
}

/// The first records of the queue in this direction, up to [`TAKEN`].
fn nearest(reader: &dyn Reader, way: Direction) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let visited = way.visit(reader, (b"queue:", b"queue;"), &mut |key, _| {
        keys.push(key.to_vec());
        if keys.len() < TAKEN { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    visited.unwrap();
    keys
}

fn take(engine: &mut dyn Engine, keys: &[Vec<u8>]) {
    for key in keys {
        engine.delete(key).unwrap();
    }
    engine.write(engine.applied() + 1).unwrap();
}

fn passed(engine: &dyn Engine) -> u64 {
    engine.stats().passed_records
}

#[test]
fn repeatedly_removing_the_first_records_does_not_rescan_tombstones() {
    whoever_takes_the_nearest_records_passes_none_of_them_many_times(Direction::Up);
}

#[test]
fn repeatedly_removing_the_last_records_does_not_rescan_tombstones() {
    whoever_takes_the_nearest_records_passes_none_of_them_many_times(Direction::Back);
}

fn whoever_takes_the_nearest_records_passes_none_of_them_many_times(way: Direction) {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    let mut taken = 0;
    loop {
        let keys = nearest(&engine, way);
        if keys.is_empty() {
            break;
        }
        taken += u32::try_from(keys.len()).unwrap();
        take(&mut engine, &keys);
    }
    assert_eq!(taken, RECORDS);
    let all = passed(&engine);
    assert!(all <= 2 * u64::from(RECORDS), "{all} deleted records were passed");
    // The tables still have the deleted records, and after a restart no gap is known.
    engine.seal(b"").unwrap();
    drop(engine);
    let engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    assert_eq!(nearest(&engine, way), [[0; 0]; 0]);
    let once = passed(&*engine);
    assert!(once >= u64::from(RECORDS) / 2, "{once} were passed: too few for a test");
    for _ in 0..10 {
        assert_eq!(nearest(&engine, way), [[0; 0]; 0]);
    }
    assert_eq!(passed(&*engine), once);
}

#[test]
fn tombstone_ranges_found_by_one_read_view_are_skipped_by_later_views() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    loop {
        let mut view = engine.view();
        let keys = first(&view);
        engine.background_mut().unwrap().admit(view.take_fetched());
        if keys.is_empty() {
            break;
        }
        take(&mut engine, &keys);
    }
    let all = passed(&engine);
    assert!(all <= 2 * u64::from(RECORDS), "{all} deleted records were passed");
}

#[test]
fn first_and_last_do_not_scan_the_tombstones_in_the_middle_of_a_range() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    let keys: Vec<_> = (0..RECORDS).map(key).collect();
    take(&mut engine, &keys);
    engine.seal(b"").unwrap();
    drop(engine);
    let mut engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    engine.put(b"queue:", Bytes::from_static(b"in front")).unwrap();
    engine.put(b"queue:~", Bytes::from_static(b"behind")).unwrap();
    engine.write(engine.applied() + 1).unwrap();
    for _ in 0..10 {
        assert_eq!(engine.first(b"queue:", b"queue;").unwrap().unwrap().0, b"queue:");
        assert_eq!(engine.last(b"queue:", b"queue;").unwrap().unwrap().0, b"queue:~");
    }
    assert!(passed(&*engine) <= 20, "{}", passed(&*engine));
}

#[test]
fn a_scan_finds_a_record_put_into_a_cached_tombstone_range() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    let keys: Vec<_> = (0..RECORDS).map(key).collect();
    take(&mut engine, &keys);
    assert_eq!(first(&engine), [[0; 0]; 0]);
    let mut expected = Vec::new();
    for n in (0..RECORDS).step_by(97).take(TAKEN - 1) {
        let view = engine.view();
        engine.put(&key(n), Bytes::from_static(b"new")).unwrap();
        engine.write(engine.applied() + 1).unwrap();
        assert_eq!(first(&view), expected);
        expected.push(key(n));
        assert_eq!(first(&engine), expected);
        assert_eq!(first(&engine.view()), expected);
    }
}

/// Scans up to `count` records of a key range of `reader` in both directions, and compares them
/// with `model`.
fn compare(reader: &dyn Reader, model: &Model, (from, to, count): (u32, u32, usize)) {
    let (from, to) = (key(from), key(to));
    for way in [Direction::Up, Direction::Back] {
        let mut found = Vec::new();
        let visited = way.visit(reader, (&from, &to), &mut |key, value| {
            found.push((key.to_vec(), value.to_bytes()));
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        visited.unwrap();
        let range = model.range(from.clone()..to.clone());
        let expected: Vec<_> = match way {
            Direction::Up => range.take(count).collect(),
            Direction::Back => range.rev().take(count).collect(),
        };
        let found = found.iter().map(|(key, value)| (key, value));
        assert!(found.eq(expected), "{count} records {way:?}");
    }
}

#[test]
fn scans_match_the_model_after_random_puts_and_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
    let (mut model, mut views) = (Model::new(), Vec::new());
    let mut state = 1_u64;
    let mut rng = |bound: u32| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        u32::try_from((state >> 33) % u64::from(bound)).unwrap()
    };
    let (mut went_around, mut in_batch) = (0, false);
    for step in 0..1_000_u32 {
        let (at, what) = (rng(RECORDS), rng(8));
        // Views are taken, and report their gaps, between batches only.
        if what > 4 && in_batch {
            engine.write(engine.applied() + 1).unwrap();
            engine.background_mut().unwrap().release();
            in_batch = false;
        }
        in_batch |= what <= 4;
        match what {
            0..=2 => {
                for n in at..(at + rng(900)).min(RECORDS) {
                    engine.delete(&key(n)).unwrap();
                    model.remove(&key(n));
                }
            }
            3 | 4 => {
                let (count, apart) = (rng(60), 1 + rng(40));
                for n in (0..count).map(|n| (at + n * apart) % RECORDS) {
                    let value = Bytes::from(step.to_be_bytes().repeat(10));
                    engine.put(&key(n), value.clone()).unwrap();
                    model.insert(key(n), value);
                }
            }
            5 if views.len() < 5 => {
                let mut view = engine.view();
                if rng(2) == 0 {
                    view.remember_ranges();
                }
                views.push((view, model.clone()));
            }
            _ if !views.is_empty() => {
                let (mut view, then) = views.swap_remove(rng(5) as usize % views.len());
                for _ in 0..3 {
                    let from = rng(RECORDS);
                    compare(&view, &then, (from, from + rng(RECORDS), 1 + rng(300) as usize));
                }
                let fetched = view.take_fetched();
                if rng(2) == 0 {
                    engine.background_mut().unwrap().admit(fetched);
                } else {
                    engine.background_mut().unwrap().hold(fetched);
                }
            }
            _ => {}
        }
        let before = passed(&engine);
        let all = (0, RECORDS, usize::MAX);
        compare(&engine, &model, all);
        let once = passed(&engine) - before;
        if in_batch && rng(2) == 0 {
            engine.write(engine.applied() + 1).unwrap();
            engine.background_mut().unwrap().release();
            in_batch = false;
        }
        compare(&engine, &model, (at, at + rng(RECORDS), 1 + rng(300) as usize));
        let before = passed(&engine);
        compare(&engine, &model, all);
        went_around += u32::from(passed(&engine) - before < once);
    }
    assert!(went_around > 10, "{went_around}: too few for a test");
}

#[test]
fn records_that_come_and_go_between_two_flushes_leave_no_tombstones() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    for n in 0..300 {
        let between = [key(n % 50), key(n)].concat();
        engine.put(&between, Bytes::new()).unwrap();
        take(&mut engine, std::slice::from_ref(&between));
        assert!(matches!(engine.resident().get(&between), Ok(None)), "known without the device");
    }
    assert_eq!(first(&engine).len(), TAKEN);
    assert!(passed(&engine) < 30, "{} were passed", passed(&engine));
}

#[test]
fn scattered_tombstones_that_are_passed_again_and_again_are_purged() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = queue(dir.path());
    // Leave too few consecutive tombstones to form a gap.
    take(&mut engine, &(0..RECORDS).filter(|n| n % 50 != 0).map(key).collect::<Vec<_>>());
    let is_purged = (0..200).any(|_| {
        let before = passed(&engine);
        assert_eq!(first(&engine).len(), TAKEN);
        engine.background_mut().unwrap().tidy(u64::MAX);
        take(&mut engine, &[]);
        passed(&engine) == before
    });
    assert!(is_purged);
}
