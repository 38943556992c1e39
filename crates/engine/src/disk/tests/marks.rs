//! Tests the cache of key marks, which lets a write avoid reading the record that it replaces.

use std::path::Path;

use super::*;

/// An engine with `keys` plain records of a kilobyte, and twice as many others, all on the disk and
/// in no cache.
fn with_plain_records(dir: &Path, keys: u32) -> ThreadedEngine<Box<dyn Engine>> {
    let mut engine =
        ThreadedEngine::inline(fresh(dir, DiskOptions { flush_bytes: 64 << 10, ..SMALL }));
    for key in 0..keys {
        for kind in [b"plain", b"other", b"third"] {
            let key = [&kind[..], &key.to_be_bytes()].concat();
            engine.put(&key, Bytes::from(vec![1; 1000])).unwrap();
            if kind == b"plain" {
                engine.mark_plain(&key, None);
            }
        }
        engine.write(u64::from(key) + 1).unwrap();
    }
    engine.rest().unwrap();
    engine
}

fn plain_key(key: u32) -> Vec<u8> {
    [&b"plain"[..], &key.to_be_bytes()].concat()
}

#[test]
fn a_key_with_a_presence_mark_needs_a_disk_read_for_a_get_but_not_an_overwrite() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = with_plain_records(dir.path(), 150);
    let only_replaced = |key| PrefetchRequest { key, replaced_at_ms: Some(0) };
    for key in 0..150 {
        let [plain, other] = [plain_key(key), [&b"other"[..], &key.to_be_bytes()].concat()];
        assert!(
            engine.background_mut().unwrap().fetch(&[only_replaced(plain.clone())]).is_none(),
            "{key}"
        );
        assert!(
            engine.background_mut().unwrap().fetch(&needs(std::slice::from_ref(&plain))).is_some(),
            "{key}: its value"
        );
        assert!(
            engine.background_mut().unwrap().fetch(&[only_replaced(other)]).is_some(),
            "{key} was not marked"
        );
        assert!(matches!(engine.replaced(&plain).unwrap(), OldRecord::Plain(None)), "{key}");
    }
    assert_eq!(engine.stats().waited_reads, 0);
    // `replaced` reflects every change of a key, even within one batch.
    let key = plain_key(7);
    engine.delete(&key).unwrap();
    assert!(matches!(engine.replaced(&key).unwrap(), OldRecord::Absent));
    engine.put(&key, Bytes::from_static(b"new")).unwrap();
    assert!(
        matches!(engine.replaced(&key).unwrap(), OldRecord::Record(found) if &*found == b"new")
    );
    engine.write(151).unwrap();
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    assert!(
        matches!(engine.replaced(&key).unwrap(), OldRecord::Record(found) if &*found == b"new")
    );
    engine.delete(&plain_key(8)).unwrap();
    engine.write(152).unwrap();
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    assert!(matches!(engine.replaced(&plain_key(8)).unwrap(), OldRecord::Absent));
    assert!(matches!(engine.replaced(&plain_key(9)).unwrap(), OldRecord::Plain(None)));
}

#[test]
fn a_reset_or_a_restart_clears_all_key_marks() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = with_plain_records(dir.path(), 50);
    engine.seal(b"").unwrap();
    drop(engine);
    let mut engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    assert!(matches!(engine.replaced(&plain_key(7)).unwrap(), OldRecord::Record(_)));
    engine.put(&plain_key(7), Bytes::from_static(b"new")).unwrap();
    engine.mark_plain(&plain_key(7), None);
    engine.write(51).unwrap();
    engine.reset();
    assert!(matches!(engine.replaced(&plain_key(7)).unwrap(), OldRecord::Absent));
}

#[test]
fn a_new_key_is_put_without_a_disk_read() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 1 << 20, flush_bytes: 64 << 10 };
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), options));
    let key = |n: u32| [&b"key"[..], &n.to_be_bytes()].concat();
    for n in 0..3_000 {
        engine.put(&key(n), Bytes::from(vec![1; 300])).unwrap();
        engine.write(u64::from(n) + 1).unwrap();
    }
    engine.delete(&key(7)).unwrap();
    engine.write(3_001).unwrap();
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    let new: Vec<_> = (10_000..20_000).map(key).collect();
    let only_replaced =
        |key: &Vec<u8>| PrefetchRequest { key: key.clone(), replaced_at_ms: Some(0) };
    let mut fetched = 0;
    for key in &new {
        fetched +=
            usize::from(engine.background_mut().unwrap().fetch(&[only_replaced(key)]).is_some());
    }
    assert!(fetched < 200, "{fetched} of 10,000 new keys had to be looked for");
    // The filters never report a key as absent that exists or has existed, however often they are
    // asked.
    for n in (0..3_000).filter(|n| *n != 7) {
        assert!(engine.background_mut().unwrap().fetch(&[only_replaced(&key(n))]).is_some(), "{n}");
    }
    let before = engine.stats().waited_reads;
    for key in &new {
        if engine.background_mut().unwrap().fetch(&[only_replaced(key)]).is_none() {
            assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Absent));
        }
    }
    assert_eq!(engine.stats().waited_reads, before);
    let mut is_known =
        |key: &&Vec<u8>| engine.background_mut().unwrap().fetch(&[only_replaced(key)]).is_none();
    let key = new.iter().find(&mut is_known).unwrap();
    // Once the key exists it is no longer absent: in the open batch, in memory, and after a flush.
    engine.put(key, Bytes::from_static(b"new")).unwrap();
    assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Record(_)));
    engine.write(3_002).unwrap();
    assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Record(_)));
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    assert!(engine.background_mut().unwrap().fetch(&[only_replaced(key)]).is_some());
    assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Record(_)));
    // Once it is deleted, it is absent again.
    engine.delete(key).unwrap();
    assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Absent));
    engine.write(3_003).unwrap();
    assert!(matches!(engine.replaced(key).unwrap(), OldRecord::Absent));
    assert_eq!(engine.get(key).unwrap().map(FoundValue::into_bytes), None);
}

#[test]
fn no_key_presence_mark_is_created_while_a_write_batch_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let (mut engine, _) = cold(dir.path());
    let key = b"plain or absent".to_vec();
    let need = [PrefetchRequest { key: key.clone(), replaced_at_ms: Some(0) }];
    engine.put(&key, Bytes::from_static(b"new")).unwrap();
    engine.delete(&key).unwrap();
    assert!(engine.background_mut().unwrap().fetch(&need).is_none(), "the overlay knows");
    engine.put(&key, Bytes::from_static(b"newer")).unwrap();
    engine.write(engine.applied() + 1).unwrap();
    assert!(matches!(engine.replaced(&key).unwrap(), OldRecord::Record(_)));
    let need = [PrefetchRequest { key: b"elsewhere".to_vec(), replaced_at_ms: Some(0) }];
    engine.put(b"other", Bytes::from_static(b"new")).unwrap();
    assert!(
        engine.background_mut().unwrap().fetch(&need).is_some(),
        "marks are set between batches"
    );
}

#[test]
fn a_key_whose_mark_is_evicted_by_a_new_key_is_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    // Enough for 6,144 marks and for all filters.
    let options = DiskOptions { cache_bytes: 256 << 10, flush_bytes: 64 << 10 };
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), options));
    for key in 0..8_000 {
        engine.put(&plain_key(key), Bytes::from(vec![1; 100])).unwrap();
        engine.mark_plain(&plain_key(key), None);
        engine.write(u64::from(key) + 1).unwrap();
    }
    engine.background_mut().unwrap().checkpoint();
    engine.rest().unwrap();
    for round in 0..50 {
        // One entry replaces old keys and adds many new ones.
        let old = (0..200).map(|n| plain_key(round * 150 + n));
        let new = (0..1_000).map(|n| plain_key(100_000 + round * 1_000 + n));
        let needs: Vec<_> =
            old.chain(new).map(|key| PrefetchRequest { key, replaced_at_ms: Some(0) }).collect();
        let before = engine.stats().waited_reads;
        let mut fetches = 0;
        while let Some(fetch) = engine.background_mut().unwrap().fetch(&needs) {
            fetches += 1;
            assert!(fetches < 5, "it never comes to an end");
            assert!(engine.background_mut().unwrap().hold(fetch.run()));
        }
        for need in &needs {
            engine.replaced(&need.key).unwrap();
        }
        assert_eq!(engine.stats().waited_reads, before, "round {round}");
        engine.background_mut().unwrap().release();
    }
}

#[test]
fn records_that_were_never_flushed_are_absent_in_the_batch_that_deletes_them() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { flush_bytes: 16 << 20, ..SMALL };
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), options));
    engine.put(b"below", Bytes::new()).unwrap();
    engine.write(1).unwrap();
    engine.rest().unwrap();
    // Use more keys than the record cache can hold.
    let keys: Vec<_> = (0..2000).map(plain_key).collect();
    for key in &keys {
        engine.put(key, Bytes::new()).unwrap();
        engine.mark_plain(key, None);
    }
    engine.write(2).unwrap();
    keys.iter().for_each(|key| engine.delete(key).unwrap());
    let is_absent = |key: &&Vec<u8>| matches!(engine.replaced(key).unwrap(), OldRecord::Absent);
    assert_eq!(keys.iter().filter(is_absent).count(), keys.len());
}

#[test]
fn the_caches_shrink_when_the_memory_budget_is_divided_among_more_engines() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = fresh(dir.path(), DiskOptions { cache_bytes: 4 << 20, flush_bytes: 4 << 20 });
    let keys = Vec::from_iter((0..4000_u32).map(u32::to_be_bytes));
    keys.iter().for_each(|key| engine.put_copy(key, &[7; 200]).unwrap());
    engine.write(1).unwrap();
    engine.seal(b"").unwrap();
    let mut cached = |parts| {
        let background = engine.background_mut().unwrap();
        background.keep_to(parts);
        std::iter::from_fn(|| background.take_work()).for_each(BackgroundJob::run);
        background.settle().unwrap();
        let kept = keys.iter().filter(|key| engine.resident().get(*key).is_ok()).count();
        let mut view = engine.view();
        keys.iter().for_each(|key| assert_eq!(*view.get(key).unwrap().unwrap(), [7; 200]));
        engine.background_mut().unwrap().admit(view.take_fetched());
        (kept, keys.iter().filter(|key| engine.resident().get(*key).is_ok()).count())
    };
    assert!(matches!(cached(1), (_, 3000..)));
    assert!(matches!(cached(10), (0, 200..400)));
    assert!(matches!(cached(11), (200..400, 200..400)), "nearly the same size");
    assert!(matches!(cached(1), (0, 3000..)));
}
