//! Tests that the disk engine satisfies the engine contract, whichever thread runs its background
//! work and however small the steps of that work are.

#![expect(clippy::disallowed_methods, reason = "tests that damage and count the engine's files")]

mod ahead;
mod crash;
mod damage;
mod gaps;
mod marks;
mod ranges;
mod space;
mod states;
mod upkeep;
mod waste;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use super::*;
use crate::factory::EngineFactory;
use crate::testing::MirrorEngine;
use crate::testing::ThreadedEngine;
use crate::testing::suite;
use crate::work::WorkKind;

type Model = BTreeMap<Vec<u8>, Bytes>;

/// Small enough that flushes and compactions happen many times in a test.
const SMALL: DiskOptions = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 48 * 1024 };

/// Creates fresh engines, each in a temporary directory that is removed when this value is dropped.
struct TempEngines(Vec<tempfile::TempDir>);

impl TempEngines {
    fn next(&mut self) -> &Path {
        self.0.push(tempfile::tempdir().unwrap());
        self.0.last().unwrap().path()
    }
}

/// An empty engine that is not sealed yet, as during a restore. Unlike a sealed engine, it
/// partitions the filters and indexes of all its tables.
fn filling(dir: &Path, options: DiskOptions) -> Box<dyn Engine> {
    DiskFactory::new(options).fresh(dir).unwrap()
}

/// Returns an empty, sealed engine, as in a running node.
fn fresh(dir: &Path, options: DiskOptions) -> Box<dyn Engine> {
    let mut engine = filling(dir, options);
    engine.seal(b"").unwrap();
    engine
}

#[test]
fn the_engine_contract_holds_when_background_work_runs_inline() {
    let mut dirs = TempEngines(Vec::new());
    suite::check(&mut || Box::new(ThreadedEngine::inline(fresh(dirs.next(), SMALL))));
}

#[test]
fn the_engine_contract_holds_when_background_work_runs_on_threads() {
    let mut dirs = TempEngines(Vec::new());
    suite::check(&mut || Box::new(ThreadedEngine::threaded(fresh(dirs.next(), SMALL))));
}

#[test]
fn the_engine_contract_holds_for_an_engine_that_is_being_restored() {
    let mut dirs = TempEngines(Vec::new());
    suite::check(&mut || Box::new(ThreadedEngine::inline(filling(dirs.next(), SMALL))));
}

#[test]
fn the_contract_holds_when_nothing_is_ever_flushed() {
    let mut dirs = TempEngines(Vec::new());
    let large = DiskOptions { cache_bytes: 64 * 1024, ..DiskOptions::default() };
    suite::check(&mut || Box::new(ThreadedEngine::inline(fresh(dirs.next(), large))));
}

fn content(reader: &dyn Reader) -> Result<Model, EngineError> {
    let mut found = Model::new();
    reader.visit(b"", b"", &mut |key, value| {
        found.insert(key.to_vec(), value.to_bytes());
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Fills `engine` with some hundred records of all sizes, in several flushes with overwrites and
/// deletes.
fn fill(engine: &mut dyn Engine) -> Model {
    let mut model = Model::new();
    for round in 0..6_u64 {
        for n in 0..120_u64 {
            let key = format!("key:{:03}", (n * 7 + round * 31) % 300).into_bytes();
            if (n + round) % 9 == 0 {
                engine.delete(&key).unwrap();
                model.remove(&key);
                continue;
            }
            let len = if n % 40 == 0 { 5_000 } else { 300 };
            let value = Bytes::from(vec![u8::try_from((n + round) % 251).unwrap(); len]);
            engine.put(&key, value.clone()).unwrap();
            model.insert(key, value);
        }
        engine.write(engine.applied() + 1).unwrap();
    }
    model
}

fn sealed(dir: &Path) -> (Box<dyn Engine>, Model) {
    let mut engine = ThreadedEngine::inline(fresh(dir, SMALL));
    let model = fill(&mut engine);
    engine.seal(b"").unwrap();
    (engine.into_inner(), model)
}

#[test]
fn keys_over_the_lsm_tree_length_limit_stay_sorted() {
    let dir = tempfile::tempdir().unwrap();
    let engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
    let mut both = MirrorEngine::new(engine, MemoryEngine::new());
    let head = vec![b'h'; wire::HEAD_BYTES];
    let key = |tail: &[u8]| [head.as_slice(), tail].concat();
    let mut applied = 0;
    for round in 0..4_u8 {
        for n in 0..20_u8 {
            let long = key(&[n.wrapping_mul(37), round, n].repeat(1 + usize::from(n) * 300));
            both.put(&long, Bytes::from(vec![n; 200])).unwrap();
            if n % 5 == round {
                both.delete(&long).unwrap();
            }
        }
        both.put(&head, Bytes::from_static(b"the head itself")).unwrap();
        both.put(&key(&[])[..100], Bytes::from_static(b"short")).unwrap();
        both.put(b"z", Bytes::from_static(b"behind")).unwrap();
        applied += 1;
        both.write(applied).unwrap();
        both.compare();
    }
    // Scan with many pairs of bounds, including bounds between long keys that share the prefix
    // which the tree stores verbatim.
    let keys: Vec<_> = content(&both).unwrap().into_keys().collect();
    assert!(keys.iter().filter(|key| wire::is_long(key)).count() > 40);
    for from in keys.iter().step_by(7) {
        for to in keys.iter().step_by(5) {
            for way in [Direction::Up, Direction::Back] {
                way.visit(&both, (from, to), &mut |_, _| ControlFlow::Continue(())).unwrap();
                way.visit(&both.view(), (from, to), &mut |_, _| ControlFlow::Continue(())).unwrap();
            }
        }
        assert!(both.get(from).unwrap().is_some());
    }
}

/// Returns prefetch requests for reading `keys`.
fn needs(keys: &[Vec<u8>]) -> Vec<PrefetchRequest> {
    keys.iter().cloned().map(PrefetchRequest::from).collect()
}

/// An engine whose cache is far too small for the data on the disk.
fn cold(dir: &Path) -> (Box<dyn Engine>, Model) {
    let (engine, model) = sealed(dir);
    drop(engine);
    let options = DiskOptions { cache_bytes: 2048, ..SMALL };
    (DiskFactory::new(options).open(dir).unwrap().unwrap(), model)
}

/// Writes an entry, and runs all background work that the engine requests, which must terminate.
fn write_and_work(engine: &mut DiskEngine) {
    let next = engine.applied() + 1;
    engine.put(&(next % 17).to_le_bytes(), Bytes::from(vec![1; 2_000])).unwrap();
    engine.write(next).unwrap();
    for _ in 0..100 {
        let Some(work) = engine.background_mut().unwrap().take_work() else { return };
        work.run();
        engine.background_mut().unwrap().settle().unwrap();
    }
    panic!("there was always something left to do");
}
