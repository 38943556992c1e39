//! Tests which data survives a crash, and that the engine accepts writes afterwards.

use super::*;

#[test]
fn a_crash_never_leaves_a_partial_write_batch_or_loses_a_durable_one() {
    let mut homes: Vec<(usize, tempfile::TempDir)> = Vec::new();
    let homes = RefCell::new(&mut homes);
    let factory = DiskFactory::new(SMALL);
    let attend = |engine, threads| -> Box<dyn Engine> {
        let attended =
            if threads { ThreadedEngine::threaded(engine) } else { ThreadedEngine::inline(engine) };
        Box::new(attended)
    };
    for threads in [false, true] {
        suite::check_reopen(
            &mut || {
                let dir = tempfile::tempdir().unwrap();
                let mut engine = factory.fresh(dir.path()).unwrap();
                engine.seal(b"note").unwrap();
                homes.borrow_mut().push((0, dir));
                attend(engine, threads)
            },
            &mut |engine| {
                drop(engine);
                let homes = homes.borrow();
                let dir = homes.last().unwrap().1.path();
                let engine = factory.open(dir).unwrap().expect("it was sealed");
                assert_eq!(engine.note(), b"note");
                attend(engine, threads)
            },
        );
    }
}

/// fjall-rs/fjall#257: after a kill and a reopen, writes stopped for ever, because they waited for
/// flushes that nobody did.
#[test]
fn writes_continue_after_any_number_of_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { flush_bytes: 4 * 1024, ..SMALL };
    let factory = DiskFactory::new(options);
    let mut engine = factory.fresh(dir.path()).unwrap();
    engine.seal(b"").unwrap();
    for life in 0..12_u64 {
        // Simulate a crash during background work, by taking a job and never running it.
        let taken = engine.background_mut().unwrap().take_work();
        drop((taken, engine));
        engine = factory.open(dir.path()).unwrap().unwrap();
        let mut attended = ThreadedEngine::inline(engine);
        for n in 0..30_u64 {
            let key = format!("key:{}", n * 31 + life);
            attended.put(key.as_bytes(), Bytes::from(vec![1; 500])).unwrap();
            let next = attended.applied() + 1;
            attended.write(next).unwrap();
            assert!(attended.background().unwrap().has_space(), "life {life}, write {n}");
        }
        engine = attended.into_inner();
        for n in 0..5_u64 {
            engine.put(&n.to_le_bytes(), Bytes::from(vec![2; 2_000])).unwrap();
            let next = engine.applied() + 1;
            engine.write(next).unwrap();
        }
    }
}
