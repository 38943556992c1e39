//! Tests that frequently used ranges are cached in full, and stay consistent with the other layers.

use super::*;
use crate::work::BackgroundJob;

const GROUPING: RangeGrouping = RangeGrouping { space: 3, tail: 2 };
/// The elements from this one on form the tail of their range.
const TAIL: u64 = 2 << 56;
const OPTIONS: DiskOptions = DiskOptions { cache_bytes: 2 * 1024 * 1024, ..SMALL };

fn key(number: u64, element: u64) -> Vec<u8> {
    [GROUPING.range(number).0, element.to_be_bytes().to_vec()].concat()
}

fn grouped(mut engine: Box<dyn Engine>) -> Box<dyn Engine> {
    engine.background_mut().unwrap().group_keys(GROUPING).unwrap();
    engine
}

fn work(engine: &mut dyn Engine) {
    while let Some(work) = engine.background_mut().unwrap().take_work() {
        work.run();
        engine.background_mut().unwrap().settle().unwrap();
    }
}

fn add(engine: &mut dyn Engine, number: u64, elements: std::ops::Range<u64>) {
    elements.for_each(|element| engine.put_copy(&key(number, element), b"value").unwrap());
    engine.write(engine.applied() + 1).unwrap();
    work(engine);
}

/// Returns the number of records in a range, if they can be counted without disk access.
fn resident_size(engine: &dyn Engine, number: u64) -> Option<u64> {
    let (from, to) = GROUPING.range(number);
    engine.resident().count(&from, &to, &mut || Ok(())).ok()
}

/// Returns a restarted engine whose key ranges 1, 2, ... have `sizes` records. The records are only
/// on the disk.
fn restarted(dir: &Path, sizes: &[u64]) -> Box<dyn Engine> {
    let mut engine = fresh(dir, OPTIONS);
    (1..).zip(sizes).for_each(|(number, size)| add(&mut *engine, number, 0..*size));
    engine.seal(b"").unwrap();
    drop(engine);
    grouped(DiskFactory::new(OPTIONS).open(dir).unwrap().unwrap())
}

#[test]
fn writes_cache_a_new_key_range_but_not_a_range_that_already_exists_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = restarted(dir.path(), &[10, 10]);
    add(&mut *engine, 2, 10..20);
    add(&mut *engine, 3, 0..20);
    engine.seal(b"").unwrap();
    assert_eq!([2, 3].map(|number| resident_size(&*engine, number)), [None, Some(20)]);
    assert!(engine.resident().get(&key(3, 99)).unwrap().is_none());
    assert_eq!(resident_size(&*engine, 4), Some(0), "it has yet to begin");
}

#[test]
fn larger_key_ranges_are_cached_after_more_misses_and_oversized_ranges_never() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = restarted(dir.path(), &[10, 600, 1000]);
    let misses = [1, 2, 3].map(|number| {
        (0..200).find(|_| {
            work(&mut *engine);
            resident_size(&*engine, number).is_some()
        })
    });
    assert_eq!(misses, [Some(4), Some(16), None]);
}

#[test]
fn the_tail_of_an_oversized_range_is_cached_alone_and_returns_after_it_was_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = restarted(dir.path(), &[1000]);
    add(&mut *engine, 1, TAIL..TAIL + 10);
    let tail_size = |engine: &dyn Engine| {
        engine.resident().count(&key(1, TAIL), &GROUPING.range(1).1, &mut || Ok(())).ok()
    };
    for _ in 0..2 {
        assert_eq!(tail_size(&*engine), None);
        for _ in 0..200 {
            work(&mut *engine);
            assert_eq!(resident_size(&*engine, 1), None);
        }
        assert_eq!(tail_size(&*engine), Some(10));
        engine.edit(&key(1, 0), &mut |value| value.clear()).unwrap();
        engine.write(engine.applied() + 1).unwrap();
    }
}

#[test]
fn unread_ranges_evict_no_range_in_use_and_stay_within_the_cache_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = restarted(dir.path(), &[1]);
    add(&mut *engine, 2, 0..100);
    assert_eq!(resident_size(&*engine, 2), Some(100));
    (3..300).for_each(|number| add(&mut *engine, number, 0..100));
    let background = engine.background().unwrap();
    let kept: Vec<_> = (2..300).filter(|it| background.has_range_of(&key(*it, 0))).collect();
    assert_eq!((kept.first(), kept.last()), (Some(&2), Some(&299)));
    assert!(kept.len() as u64 * 100 * 128 < OPTIONS.range_cache_bytes(), "{kept:?}");
}

#[test]
fn cached_ranges_match_uncached_reads_across_random_writes_flushes_and_rollbacks() {
    let dir = tempfile::tempdir().unwrap();
    // Of the larger ranges, the tail is cached first, or only the tail.
    let mut engine = restarted(dir.path(), [[200, 200, 200, 600, 1200]; 5].as_flattened());
    let (mut late, mut served, mut tails) = (Vec::<BackgroundJob>::new(), 0, 0);
    for step in 0..3000_u64 {
        let roll = |what: u64, below: u64| {
            xxhash_rust::xxh3::xxh3_64_with_seed(&step.to_le_bytes(), what) % below
        };
        let element = |what| roll(what, 300) + TAIL * u64::from(roll(what + 100, 4) == 0);
        // The range numbers include 255. That range's upper bound is shorter than the prefix of a
        // range's keys, because the last byte overflows.
        let number = [1 + roll(0, 24), 250 + roll(0, 1 + step / 300)][usize::from(roll(1, 3) == 0)];
        assert!(engine.set_savepoint());
        for change in 10..10 + roll(2, 8) {
            let key = key(number, element(change));
            match roll(change + 10, 200) {
                0 => engine.edit(&key, &mut |value| value.extend_from_slice(b"+")).unwrap(),
                1..80 => engine.delete(&key).unwrap(),
                _ => engine.put(&key, step.to_string().into()).unwrap(),
            }
        }
        if roll(3, 50) == 0 {
            engine.roll_back();
        } else {
            engine.release_savepoint();
            engine.write(engine.applied() + 1).unwrap();
        }
        if roll(4, 200) == 0 {
            engine.background_mut().unwrap().checkpoint();
        }
        if roll(5, 4) == 0 {
            late.drain(..).for_each(BackgroundJob::run);
            engine.background_mut().unwrap().settle().unwrap();
        }
        late.extend(std::iter::from_fn(|| engine.background_mut().unwrap().take_work()));
        let is_cached = |element| engine.background().unwrap().has_range_of(&key(number, element));
        served += u64::from(is_cached(0));
        tails += u64::from(is_cached(TAIL) && !is_cached(0));
        let (whole, view) = (GROUPING.range(number), engine.view());
        let part = (key(number, element(6)), key(number + roll(8, 20) / 19, element(7)));
        for ((from, to), way) in [(whole, Direction::Up), (part, Direction::Back)] {
            let [found, expected] = [&*engine as &dyn Reader, &*view].map(|reader| {
                let mut all = Vec::new();
                let visited = way.visit(reader, (&from, &to), &mut |key, value| {
                    all.push((key.to_vec(), value.to_bytes()));
                    ControlFlow::Continue(())
                });
                (
                    visited.map(|()| all).unwrap(),
                    reader.get(&from).unwrap().map(FoundValue::into_bytes),
                )
            });
            assert_eq!(found, expected, "step {step}");
        }
    }
    assert!((500..2900).contains(&served), "both ways must be used: {served}");
    assert!(tails > 100, "{tails}");
}
