//! Tests that prefetched records stay available without disk reads until they are unneeded or
//! stale.

use std::ops::ControlFlow;

use super::*;

#[test]
fn a_memory_only_read_is_deferred_until_the_record_is_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model) = sealed(dir.path());
    drop(engine);
    let factory = DiskFactory::new(DiskOptions { cache_bytes: 1 << 20, ..SMALL });
    let mut engine = factory.open(dir.path()).unwrap().unwrap();
    let (key, value) = model.first_key_value().unwrap();
    let resident = |engine: &dyn Engine, key: &[u8]| {
        engine.resident().get(key).map(|found| found.map(FoundValue::into_bytes))
    };
    assert!(matches!(resident(&*engine, key), Err(EngineError::Deferred(_))));
    assert!(matches!(resident(&*engine, b"absent"), Err(EngineError::Deferred(_))));
    let visited = engine.resident().visit(b"", b"", &mut |_, _| ControlFlow::Continue(()));
    assert!(matches!(visited, Err(EngineError::Deferred(_))));
    let keys = [key.clone(), b"absent".to_vec()];
    let fetched =
        engine.background_mut().unwrap().fetch(&needs(&keys)).expect("something to fetch").run();
    engine.background_mut().unwrap().admit(fetched);
    assert_eq!(resident(&*engine, key).unwrap().as_ref(), Some(value));
    assert_eq!(resident(&*engine, b"absent").unwrap(), None);
    assert!(engine.background_mut().unwrap().fetch(&needs(&keys)).is_none(), "both are known");
    // Records that a view has read from the disk can be admitted to the cache too.
    let other = model.keys().nth(5).unwrap();
    let mut view = engine.view();
    assert!(view.get(other).unwrap().is_some());
    engine.background_mut().unwrap().admit(view.take_fetched());
    assert_eq!(resident(&*engine, other).unwrap().as_ref(), model.get(other));
}

#[test]
fn a_key_that_the_filters_exclude_needs_no_fetch() {
    let dir = tempfile::tempdir().unwrap();
    drop(sealed(dir.path()));
    let factory = DiskFactory::new(DiskOptions { cache_bytes: 1 << 20, ..SMALL });
    let mut engine = factory.open(dir.path()).unwrap().unwrap();
    let key = b"absent".to_vec();
    assert!(engine.background_mut().unwrap().fetch(&needs(std::slice::from_ref(&key))).is_none());
    assert!(engine.resident().get(&key).unwrap().is_none());
    engine.put(&key, Bytes::from_static(b"new")).unwrap();
    assert_eq!(engine.resident().get(&key).unwrap().as_deref(), Some(&b"new"[..]));
}

#[test]
fn a_record_fetched_before_a_change_is_not_cached() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model) = sealed(dir.path());
    drop(engine);
    // Use a cache so small that it retains no written record.
    let factory = DiskFactory::new(DiskOptions { cache_bytes: 2, ..SMALL });
    for flush in [false, true] {
        let mut engine = ThreadedEngine::inline(factory.open(dir.path()).unwrap().unwrap());
        let key = model.keys().next().unwrap().clone();
        let fetch = engine
            .background_mut()
            .unwrap()
            .fetch(&needs(std::slice::from_ref(&key)))
            .expect("cold");
        let fetched = fetch.run();
        let new = Bytes::from(vec![u8::from(flush); 30]);
        engine.put(&key, new.clone()).unwrap();
        engine.write(engine.applied() + 1).unwrap();
        if flush {
            engine.rest().unwrap();
        }
        engine.background_mut().unwrap().admit(fetched);
        assert_eq!(engine.get(&key).unwrap().as_deref(), Some(&new[..]));
        assert_eq!(engine.view().get(&key).unwrap().as_deref(), Some(&new[..]));
    }
}

#[test]
fn records_to_be_overwritten_are_read_from_disk_once_even_if_the_cache_is_full() {
    let dir = tempfile::tempdir().unwrap();
    // The record cache has space for about 480 of the 1000 records.
    let options = DiskOptions::with_cache(1 << 20);
    let need = |n: u32| PrefetchRequest { key: n.to_be_bytes().to_vec(), replaced_at_ms: Some(0) };
    let all: Vec<_> = (0..1000).map(need).collect();
    let mut engine = fresh(dir.path(), options);
    for need in &all {
        engine.put_copy(&need.key, &[1; 512]).unwrap();
    }
    engine.write(1).unwrap();
    engine.seal(b"").unwrap();
    drop(engine);

    let mut engine = DiskFactory::new(options).open(dir.path()).unwrap().unwrap();
    let mut reads = 0;
    for batch in all.chunks(100) {
        // A replica fetches when an entry is proposed, and again before the entry is applied.
        let background = engine.background_mut().unwrap();
        let fetched = background.fetch(batch).expect("the records are cold").run();
        reads += fetched.records.len();
        background.admit(fetched);
        if let Some(evicted) = background.fetch(batch).map(FetchJob::run) {
            reads += evicted.records.len();
            assert!(background.hold(evicted));
        }
        for need in batch {
            assert!(!matches!(engine.replaced(&need.key).unwrap(), OldRecord::Absent));
            engine.put_copy(&need.key, &[2; 512]).unwrap();
        }
        engine.write(engine.applied() + 1).unwrap();
        engine.background_mut().unwrap().release();
    }
    assert_eq!((reads, engine.stats().waited_reads), (all.len(), 0));
}

#[test]
fn prefetching_large_values_respects_the_memory_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
    let keys: Vec<Vec<u8>> = (0..200_u32).map(|n| n.to_be_bytes().to_vec()).collect();
    for (applied, key) in (1..).zip(&keys) {
        engine.put(key, Bytes::from(vec![7; 10_000])).unwrap();
        engine.write(applied).unwrap();
    }
    engine.seal(b"").unwrap();
    drop(engine);
    let mut engine = DiskFactory::new(SMALL).open(dir.path()).unwrap().unwrap();
    let (mut fetches, mut bytes) = (0, 0);
    while let Some(fetch) = engine.background_mut().unwrap().fetch(&needs(&keys)) {
        let fetched = fetch.run();
        bytes += fetched.records.iter().flat_map(|(_, value)| value).map(Bytes::len).sum::<usize>();
        fetches += 1;
        assert!(engine.background_mut().unwrap().hold(fetched) && fetches < 100);
    }
    let most = usize::try_from(SMALL.held_bytes_max()).unwrap();
    assert!(bytes >= most && bytes < 2 * most + 10_000, "{bytes} in {fetches} fetches");
    assert_eq!(engine.get(&keys[199]).unwrap().unwrap().to_bytes().len(), 10_000);
}

#[test]
fn pinned_prefetched_records_survive_cache_eviction_until_released() {
    let dir = tempfile::tempdir().unwrap();
    let (mut engine, model) = cold(dir.path());
    let mut keys: Vec<_> = model.keys().cloned().collect();
    keys.push(b"absent".to_vec());
    let fetched =
        engine.background_mut().unwrap().fetch(&needs(&keys)).expect("nothing is known").run();
    engine.background_mut().unwrap().admit(fetched);
    let fetched = engine
        .background_mut()
        .unwrap()
        .fetch(&needs(&keys))
        .expect("not all fits into the cache")
        .run();
    assert!(engine.background_mut().unwrap().hold(fetched));
    while let Some(fetch) = engine.background_mut().unwrap().fetch(&needs(&keys)) {
        assert!(
            engine.background_mut().unwrap().hold(fetch.run()),
            "what the cache let go of meanwhile"
        );
    }
    for key in &keys {
        let known = engine.resident().get(key).expect("known without the device");
        assert_eq!(known.as_deref(), model.get(key).map(|value| &value[..]));
    }
    engine.put(&keys[0], Bytes::from_static(b"new")).unwrap();
    engine.delete(&keys[1]).unwrap();
    assert_eq!(engine.get(&keys[0]).unwrap().as_deref(), Some(&b"new"[..]));
    assert_eq!(engine.get(&keys[1]).unwrap().as_deref(), None);
    engine.write(engine.applied() + 1).unwrap();
    engine.background_mut().unwrap().release();
    assert!(
        engine.background_mut().unwrap().fetch(&needs(&keys)).is_some(),
        "the cache has no space for all"
    );
    assert_eq!(engine.stats().waited_reads, 0);
}

#[test]
fn a_prefetched_range_is_scanned_again_without_disk_reads() {
    let dir = tempfile::tempdir().unwrap();
    let (mut engine, mut model) = cold(dir.path());
    let take = |reader: &dyn Reader, from: &[u8], to: &[u8], count: usize| {
        let mut found = Vec::new();
        let visited = reader.visit(from, to, &mut |key, value| {
            found.push((key.to_vec(), value.to_bytes()));
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        visited.map(|()| found).unwrap()
    };
    let mut view = engine.view();
    view.remember_ranges();
    take(&*view, b"key:050", b"key:150", 40);
    take(&*view, b"key:200", b"key:210", 99);
    assert!(engine.background_mut().unwrap().hold(view.take_fetched()));
    let of_model = |model: &Model, from: &[u8], to: &[u8], count: usize| -> Vec<_> {
        let range = model.range(from.to_vec()..to.to_vec()).take(count);
        range.map(|(key, value)| (key.clone(), value.clone())).collect()
    };
    for change in ["key:055", "key:060x", "key:205"] {
        engine.put(change.as_bytes(), Bytes::from_static(b"of the batch")).unwrap();
        model.insert(change.into(), Bytes::from_static(b"of the batch"));
    }
    let gone = model.range(b"key:061".to_vec()..).next().unwrap().0.clone();
    engine.delete(&gone).unwrap();
    model.remove(&gone);
    for (from, to, count) in
        [("key:050", "key:150", 40), ("key:058", "key:150", 20), ("key:200", "key:210", 99)]
    {
        let (from, to) = (from.as_bytes(), to.as_bytes());
        assert_eq!(take(&*engine, from, to, count), of_model(&model, from, to, count));
    }
    assert_eq!(engine.stats().waited_reads, 0);
    // This scan extends beyond the prefetched records, so it reads the rest from the disk.
    assert_eq!(
        take(&*engine, b"key:050", b"key:150", 99),
        of_model(&model, b"key:050", b"key:150", 99)
    );
    assert_eq!(engine.stats().waited_reads, 1);
    engine.write(engine.applied() + 1).unwrap();
    engine.background_mut().unwrap().release();
    take(&*engine, b"key:200", b"key:210", 99);
    assert_eq!(engine.stats().waited_reads, 2);
}

#[test]
fn a_range_prefetched_backwards_serves_both_directions_from_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (mut engine, mut model) = cold(dir.path());
    let take = |reader: &dyn Reader, way: Direction, (from, to): (&[u8], &[u8]), count: usize| {
        let mut found = Vec::new();
        let visited = way.visit(reader, (from, to), &mut |key, _| {
            found.push(key.to_vec());
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        visited.map(|()| found).unwrap()
    };
    let mut view = engine.view();
    view.remember_ranges();
    let lowest = take(&*view, Direction::Back, (b"key:050", b"key:150"), 40).pop().unwrap();
    take(&*view, Direction::Back, (b"key:200", b""), 30);
    assert!(engine.background_mut().unwrap().hold(view.take_fetched()));
    let gone = model.range(b"key:140".to_vec()..).next().unwrap().0.clone();
    engine.delete(&gone).unwrap();
    model.remove(&gone);
    let all: Vec<_> = model.range(lowest.clone()..b"key:150".to_vec()).map(|(k, _)| k).collect();
    assert!(
        take(&*engine, Direction::Up, (&lowest, b"key:150"), 99).iter().eq(all.iter().copied())
    );
    let back = take(&*engine, Direction::Back, (b"key:050", b"key:150"), all.len());
    assert!(back.iter().eq(all.iter().rev().copied()));
    let last: Vec<_> = model.keys().rev().take(30).cloned().collect();
    assert_eq!(take(&*engine, Direction::Back, (b"", b""), 30), last);
    assert_eq!(engine.stats().waited_reads, 0);
    // This scan extends beyond the prefetched records, so it reads the rest from the disk.
    let further = take(&*engine, Direction::Back, (b"key:050", b"key:150"), 99);
    let all = model.range(b"key:050".to_vec()..b"key:150".to_vec()).map(|(key, _)| key);
    assert!(further.iter().eq(all.rev()));
    assert_eq!(engine.stats().waited_reads, 1);
}

#[test]
fn a_prefetch_result_that_predates_a_flush_is_rejected_as_stale() {
    let dir = tempfile::tempdir().unwrap();
    let (mut engine, model) = cold(dir.path());
    let key = model.keys().next().unwrap().clone();
    let fetch = engine.background_mut().unwrap().fetch(&needs(std::slice::from_ref(&key))).unwrap();
    let stale = fetch.run();
    let fresh =
        engine.background_mut().unwrap().fetch(&needs(std::slice::from_ref(&key))).unwrap().run();
    assert!(engine.background_mut().unwrap().hold(fresh));
    engine.put(&key, Bytes::from_static(b"newer")).unwrap();
    engine.write(engine.applied() + 1).unwrap();
    let mut engine = ThreadedEngine::inline(engine);
    engine.background_mut().unwrap().checkpoint();
    engine.attend().unwrap();
    assert_eq!(engine.durable_applied(), engine.applied());
    assert!(!engine.background_mut().unwrap().hold(stale), "the flush has made it old");
    let found = engine.get(&key).unwrap().map(FoundValue::into_bytes);
    assert_eq!(found, Some(Bytes::from_static(b"newer")));
}
