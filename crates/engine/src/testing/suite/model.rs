//! Provides the reference model that engines are compared with, and the random number generator
//! that drives the comparison.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::OpenFn;
use crate::engine::{Engine, EngineError, FoundValue, OldRecord, Reader, View};
use crate::way::Direction;
use crate::work::{FetchJob, PrefetchRequest};

/// What an engine should hold.
pub(super) type Model = BTreeMap<Vec<u8>, Bytes>;

/// Repeats one seed: `QUORATE_ENGINE_SEED=42 cargo test -p quorate-engine`.
const SEED_VARIABLE: &str = "QUORATE_ENGINE_SEED";
/// Seeds of a normal run, and operations per seed.
const SEEDS: std::ops::Range<u64> = 0..12;
const OPERATIONS: usize = 6_000;
/// How many views of a random run may live at the same time.
const VIEWS_MAX: usize = 6;
/// How many read-only copies may live at the same time. A node has only one copy at a time, but the
/// views of an earlier copy can outlive that copy.
const COPIES_MAX: usize = 2;

/// The seeds to run.
pub(super) fn seeds() -> Vec<u64> {
    match std::env::var(SEED_VARIABLE).map(|seed| seed.parse()) {
        Ok(Ok(seed)) => vec![seed],
        Ok(Err(error)) => panic!("{SEED_VARIABLE}: {error}"),
        Err(_) => SEEDS.collect(),
    }
}

/// Random numbers that can be repeated (splitmix64). This crate does not use `Rng` of
/// `quorate-env`, and needs no better ones.
#[derive(Debug)]
pub(super) struct TestRng(u64);

impl TestRng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns a random index below `len`.
    pub(super) fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("below a usize")
    }

    /// Keys that come up again and again, of several kinds: short, prefixes of each other, longer
    /// than any inline form.
    pub(super) fn key(&mut self) -> Vec<u8> {
        let n = self.below(600);
        match self.below(4) {
            0 => format!("k{n:04}").into_bytes(),
            1 => format!("a common prefix of 28 bytes:{:03}", n % 200).into_bytes(),
            2 => vec![0; 1 + self.index(70)],
            _ => n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().to_vec(),
        }
    }

    /// Values, some of them empty, few of them large.
    pub(super) fn value(&mut self) -> Bytes {
        let len = match self.below(50) {
            0 => self.index(70_000),
            // Use one fixed length, so that values can overwrite each other in place.
            1..30 => 40,
            _ => self.index(100),
        };
        Bytes::from(vec![self.next().to_le_bytes()[0]; len])
    }
}

/// Fails unless `reader` has exactly the records of `model`, by visits and by gets.
pub(super) fn assert_same<R>(reader: &R, model: &Model, at: &dyn Fn() -> String)
where
    R: Reader + ?Sized,
{
    assert_same_range(reader, model, b"", b"", at);
    // A hint must not change an answer, whether the keys exist or not.
    let absent: [&[u8]; 2] = [b"\0absent", &[u8::MAX; 40]];
    let hinted: Vec<&[u8]> = model.keys().map(Vec::as_slice).take(40).chain(absent).collect();
    reader.expect(&hinted);
    for (key, value) in model {
        assert_eq!(
            reader.get(key).expect("get").as_deref(),
            Some(&value[..]),
            "{}: get {key:?}",
            at()
        );
    }
}

/// Fails unless visits from `from` to `to`, up and back, show exactly the records of the model.
pub(super) fn assert_same_range<R>(
    reader: &R,
    model: &Model,
    from: &[u8],
    to: &[u8],
    at: &dyn Fn() -> String,
) where
    R: Reader + ?Sized,
{
    for way in [Direction::Up, Direction::Back] {
        let mut expected = records_of(model, way, from, to);
        let visited = way.visit(reader, (from, to), &mut |key, value| {
            let next = expected.next();
            let seen = (key, &**value);
            assert_eq!(next, Some(seen), "{}: visit {way:?} from {from:?} to {to:?}", at());
            ControlFlow::Continue(())
        });
        visited.expect("visit");
        let left = expected.next();
        assert_eq!(left, None, "{}: visit {way:?} from {from:?} to {to:?} ended early", at());
    }
}

/// The records that a visit of `model` shows.
fn records_of<'a>(
    model: &'a Model,
    way: Direction,
    from: &[u8],
    to: &'a [u8],
) -> Box<dyn Iterator<Item = (&'a [u8], &'a [u8])> + 'a> {
    let bounds = (std::ops::Bound::Included(from), std::ops::Bound::Unbounded);
    let records = model.range::<[u8], _>(bounds).map(|(key, value)| (key.as_slice(), &value[..]));
    let is_before_end = move |key: &[u8]| to.is_empty() || key < to;
    match way {
        Direction::Up => Box::new(records.take_while(move |(key, _)| is_before_end(key))),
        Direction::Back => Box::new(records.rev().skip_while(move |(key, _)| !is_before_end(key))),
    }
}

struct ModelTest {
    seed: u64,
    step: usize,
    rng: TestRng,
    engine: Box<dyn Engine>,
    model: Model,
    /// Keys whose last put was marked as plain, with their expiry times.
    plain: BTreeMap<Vec<u8>, Option<u64>>,
    in_batch: bool,
    views: Vec<(Box<dyn View>, Model)>,
    copies: Vec<(Box<dyn Engine>, Model)>,
    /// A prefetch whose result is delivered late.
    late: Option<FetchJob>,
}

/// Random operations have the same effect on an engine as on a `BTreeMap`, and no effect on its
/// views and read-only copies.
///
/// A failure names its seed; `QUORATE_ENGINE_SEED=<seed> cargo test -p quorate-engine` repeats it.
pub fn random_operations_equal_the_model(open: OpenFn<'_>, seed: u64) {
    let mut run = ModelTest {
        seed,
        step: 0,
        rng: TestRng::new(seed),
        engine: open(),
        model: Model::new(),
        plain: BTreeMap::new(),
        in_batch: false,
        views: Vec::new(),
        copies: Vec::new(),
        late: None,
    };
    // Phases of growth and shrinking, to cause splits as well as merges.
    for step in 0..OPERATIONS {
        run.step = step;
        let deletes = if step / 1_500 % 2 == 0 { 15 } else { 60 };
        match run.rng.below(120) {
            roll if roll < deletes => run.delete(),
            0..83 => run.put(),
            83 => run.delete_run(),
            84..90 => run.hinted(),
            90..96 => run.end_batch(),
            96..99 => run.look(),
            99..102 => run.view(),
            102 => run.copy(),
            103..105 => run.drop_view(),
            105 => run.drop_copy(),
            106..109 => drop(run.engine.maintain(run.rng.index(50))),
            109..119 => run.read_ahead(),
            _ => run.reset_rarely(),
        }
    }
    run.finish();
}

impl ModelTest {
    fn at(&self) -> String {
        let Self { seed, step, .. } = self;
        format!("step {step}; repeat: {SEED_VARIABLE}={seed} cargo test -p quorate-engine")
    }

    fn put(&mut self) {
        let (key, value) = (self.rng.key(), self.rng.value());
        self.put_either_way(key, value);
    }

    fn put_either_way(&mut self, key: Vec<u8>, value: Bytes) {
        let old = self.model.get(&key).cloned().unwrap_or_default();
        if self.rng.below(8) == 0 {
            // Changes the old value into `value`, mostly at its end.
            let mut seen = None;
            let edited = self.engine.edit(&key, &mut |edited| {
                seen = Some(edited.clone().freeze());
                edited.truncate(value.len());
                let kept = edited.len();
                edited.copy_from_slice(value.get(..kept).unwrap_or_default());
                edited.extend_from_slice(value.get(kept..).unwrap_or_default());
            });
            edited.expect("edit");
            assert_eq!(seen, Some(old), "{}: edit of {key:?}", self.at());
        } else if self.rng.below(2) == 0 {
            self.engine.put(&key, value.clone()).expect("put");
        } else {
            self.engine.put_copy(&key, &value).expect("put a copy");
        }
        self.plain.remove(&key);
        if self.rng.below(2) == 0 {
            let expire_ms = self.rng.below(200).checked_sub(100);
            self.engine.mark_plain(&key, expire_ms);
            self.plain.insert(key.clone(), expire_ms);
        }
        self.model.insert(key, value);
        self.in_batch = true;
    }

    /// Checks that `replaced` is correct for `key`, although it need not return the whole record.
    fn assert_replaced(&self, key: &[u8]) {
        let is_true = match self.engine.replaced(key).expect("replaced") {
            OldRecord::Absent => !self.model.contains_key(key),
            OldRecord::Plain(expire_ms) => {
                self.model.contains_key(key) && self.plain.get(key) == Some(&expire_ms)
            }
            OldRecord::Record(found) => self.model.get(key).is_some_and(|it| **it == *found),
        };
        assert!(is_true, "{}: {key:?}", self.at());
    }

    fn delete(&mut self) {
        let key = self.rng.key();
        self.engine.delete(&key).expect("delete");
        self.model.remove(&key);
        self.plain.remove(&key);
        self.in_batch = true;
        self.assert_replaced(&key);
        assert!(self.engine.get(&key).expect("get").is_none(), "{}", self.at());
    }

    /// Deletes a run of adjacent keys, which may omit one key and include an unrelated key.
    fn delete_run(&mut self) {
        let (from, count) = (self.rng.key(), 1 + self.rng.index(40));
        let mut keys: Vec<_> =
            self.model.range(from..).take(count).map(|it| it.0.clone()).collect();
        keys.insert(self.rng.index(keys.len() + 1), self.rng.key());
        let kept = (self.rng.below(2) == 0).then(|| keys.remove(self.rng.index(keys.len())));
        let all: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        self.engine.delete_all(&all).expect("delete");
        self.in_batch |= !keys.is_empty();
        for key in &keys {
            self.model.remove(key);
            self.plain.remove(key);
        }
        for key in keys.iter().chain(&kept) {
            self.assert_replaced(key);
        }
    }

    /// Changes keys between a prefetch hint and their reads, which the engine must tolerate.
    fn hinted(&mut self) {
        let keys: Vec<Vec<u8>> = (0..=self.rng.index(20)).map(|_| self.rng.key()).collect();
        let hinted: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        self.engine.expect(&hinted);
        for key in keys {
            self.assert_replaced(&key);
            let got = self.engine.get(&key).expect("get").map(FoundValue::into_bytes);
            assert_eq!(got.as_ref(), self.model.get(&key), "{}: {key:?}", self.at());
            if self.rng.below(3) == 0 {
                self.delete();
                continue;
            }
            let value = self.rng.value();
            self.put_either_way(key.clone(), value.clone());
            let got = self.engine.get(&key).expect("get").map(FoundValue::into_bytes);
            assert_eq!(got.as_ref(), Some(&value), "{}: {key:?}", self.at());
        }
    }

    /// Prefetches some keys, and delivers the result of this or an earlier prefetch.
    fn read_ahead(&mut self) {
        let need = |rng: &mut TestRng| PrefetchRequest {
            key: rng.key(),
            replaced_at_ms: rng.below(200).checked_sub(100),
        };
        let needs: Vec<PrefetchRequest> =
            (0..=self.rng.index(20)).map(|_| need(&mut self.rng)).collect();
        let mut fetch = self.engine.background_mut().and_then(|it| it.fetch(&needs));
        if self.rng.below(3) == 0 {
            std::mem::swap(&mut fetch, &mut self.late);
        }
        if let Some(fetched) = fetch.map(FetchJob::run)
            && let Some(background) = self.engine.background_mut()
        {
            if self.rng.below(2) == 0 {
                background.admit(fetched);
            } else {
                background.hold(fetched);
            }
        }
        for PrefetchRequest { key, replaced_at_ms } in needs {
            self.assert_replaced(&key);
            if replaced_at_ms.is_none() {
                let got = self.engine.get(&key).expect("get").map(FoundValue::into_bytes);
                assert_eq!(got.as_ref(), self.model.get(&key), "{}: {key:?}", self.at());
            }
        }
    }

    fn end_batch(&mut self) {
        let applied = self.engine.applied() + 1 + self.rng.below(3);
        self.engine.write(applied).expect("write");
        if let Some(background) = self.engine.background_mut() {
            background.release();
        }
        assert_eq!(self.engine.applied(), applied, "{}", self.at());
        self.in_batch = false;
    }

    fn look(&mut self) {
        let (from, to) = (self.rng.key(), self.rng.key());
        self.assert_replaced(&from);
        assert_same_range(self.engine.as_ref(), &self.model, &from, &to, &|| self.at());
        let expected = self.model.get(&from).map(|value| &value[..]);
        assert_eq!(self.engine.get(&from).expect("get").as_deref(), expected, "{}", self.at());
        if let Some((view, frozen)) = self.views.first() {
            assert_same_range(view.as_ref(), frozen, &from, &to, &|| self.at());
        }
        if let Some((copy, frozen)) = self.copies.first() {
            assert_same_range(copy, frozen, &from, &to, &|| self.at());
            self.assert_resident(&**copy, frozen);
        }
        self.look_at_some(&from, &to);
        let stats = self.engine.stats();
        let frozen = self.views.len() + self.copies.len();
        assert_eq!(stats.views, frozen as u64, "{}", self.at());
        if stats.estimated {
            return;
        }
        let payload: usize = self.model.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(
            (stats.records, stats.payload_bytes),
            (self.model.len() as u64, payload as u64),
            "{}",
            self.at()
        );
    }

    /// Checks that a scan which stops early returns the first records.
    fn look_at_some(&mut self, from: &[u8], to: &[u8]) {
        let count = 1 + self.rng.index(40);
        if self.rng.below(2) == 0 {
            // Whatever the engine caches for this hint is still there after later changes, and must
            // not affect any result.
            self.engine.expect_nth(&[(from, count - 1), (to, count), (from, 9 * count)]);
        }
        for before in [count - 1, 9 * count] {
            let found = self.engine.nth(from, to, before).expect("nth");
            let found = found.as_ref().map(|(key, value)| (key.as_slice(), &value[..]));
            let expected = records_of(&self.model, Direction::Up, from, to).nth(before);
            assert_eq!(found, expected, "{}: after {before} from {from:?} to {to:?}", self.at());
            let found = self.engine.nth_back(from, to, before).expect("nth_back");
            let found = found.as_ref().map(|(key, value)| (key.as_slice(), &value[..]));
            let expected = records_of(&self.model, Direction::Back, from, to).nth(before);
            assert_eq!(found, expected, "{}: {before} back from {to:?} to {from:?}", self.at());
        }
        for way in [Direction::Up, Direction::Back] {
            let mut seen = Vec::new();
            let visited = way.visit(&self.engine, (from, to), &mut |key, value| {
                seen.push((key.to_vec(), value.to_bytes()));
                if seen.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            visited.expect("visit");
            let seen = seen.iter().map(|(key, value)| (key.as_slice(), &value[..]));
            let expected = records_of(&self.model, way, from, to).take(count);
            assert!(seen.eq(expected), "{}: {count} {way:?} from {from:?} to {to:?}", self.at());
        }
    }

    fn view(&mut self) {
        if self.in_batch {
            self.end_batch();
        }
        if self.views.len() < VIEWS_MAX {
            self.views.push(match self.copies.first() {
                Some((copy, frozen)) if self.rng.below(2) == 0 => (copy.view(), frozen.clone()),
                _ => (self.engine.view(), self.model.clone()),
            });
        }
    }

    fn copy(&mut self) {
        if self.in_batch {
            self.end_batch();
        }
        if self.copies.len() < COPIES_MAX
            && let Some(copy) = self.engine.read_only_copy()
        {
            assert_eq!(copy.applied(), self.engine.applied(), "{}", self.at());
            self.copies.push((copy, self.model.clone()));
        }
    }

    fn drop_copy(&mut self) {
        if self.copies.is_empty() {
            return;
        }
        let (copy, frozen) = self.copies.swap_remove(self.rng.index(self.copies.len()));
        assert_same(&copy, &frozen, &|| self.at());
        assert_same(&*copy.view(), &frozen, &|| self.at());
        self.assert_resident(&*copy, &frozen);
    }

    /// Checks that every record which `engine` serves from memory is correct.
    fn assert_resident(&self, engine: &dyn Engine, model: &Model) {
        for key in self.model.keys().chain(model.keys()) {
            match engine.resident().get(key) {
                Err(EngineError::Deferred(_)) => {}
                found => {
                    let found = found.expect("get").map(FoundValue::into_bytes);
                    assert_eq!(found.as_ref(), model.get(key), "{}: {key:?}", self.at());
                }
            }
        }
    }

    fn drop_view(&mut self) {
        if self.views.is_empty() {
            return;
        }
        let (view, frozen) = self.views.swap_remove(self.rng.index(self.views.len()));
        assert_same(view.as_ref(), &frozen, &|| self.at());
    }

    fn reset_rarely(&mut self) {
        if self.rng.below(20) == 0 {
            self.engine.reset();
            self.model.clear();
            self.plain.clear();
            self.in_batch = false;
        }
    }

    fn finish(mut self) {
        assert_same(self.engine.as_ref(), &self.model, &|| self.at());
        while !self.views.is_empty() {
            self.drop_view();
        }
        while !self.copies.is_empty() {
            self.drop_copy();
        }
        for key in std::mem::take(&mut self.model).keys() {
            self.engine.delete(key).expect("delete");
        }
        // A background thread may not have dropped the records that it read last, so retry until
        // the engine has freed everything.
        for _ in 0..1_000_000 {
            while self.engine.maintain(1_000) {}
            if self.engine.stats().reclaimable == 0 {
                break;
            }
            std::thread::yield_now();
        }
        let stats = self.engine.stats();
        assert_eq!((stats.views, stats.reclaimable), (0, 0), "{}", self.at());
        if !stats.estimated {
            assert_eq!((stats.records, stats.payload_bytes), (0, 0), "{}", self.at());
        }
    }
}
