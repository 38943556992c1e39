//! Runs every operation on two engines and panics at the first difference, for use in tests.
//!
//! The caller receives the first engine's results. Results of [`Engine::replaced`] are checked
//! against the second engine's record and the keys that were marked. Views are compared record by
//! record as they are read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::background::BackgroundOps;
use crate::engine::{
    Engine, EngineError, EngineStats, FoundValue, OldRecord, Reader, View, Visitor,
};
use crate::way::Direction;
use crate::work::FetchResult;

/// Two engines that must agree. Durability, background work and statistics come from the first.
#[derive(Debug)]
pub struct MirrorEngine<A, B> {
    both: MirrorReader<A, B>,
    /// The keys whose last put was followed by `mark_plain`, with their expiry times.
    plain: BTreeMap<Vec<u8>, Option<u64>>,
}

/// A reader that compares the first engine's in-memory records with the second engine's full state.
#[derive(Debug)]
struct MirrorReader<A, B> {
    first: A,
    second: B,
}

impl<A: Engine, B: Engine> Reader for MirrorReader<A, B> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        get_both(self.first.resident(), &self.second, key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(self.first.resident(), &self.second, Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(self.first.resident(), &self.second, Direction::Back, (from, to), visitor)
    }
}

impl<A: Engine, B: Engine> MirrorEngine<A, B> {
    /// Runs both engines, which must have the same records now.
    ///
    /// # Panics
    /// Panics if the engines differ.
    pub fn new(first: A, second: B) -> Self {
        assert_eq!(first.applied(), second.applied(), "the mirrored engines differ from the start");
        compare_all(&first, &second);
        Self { both: MirrorReader { first, second }, plain: BTreeMap::new() }
    }

    /// Compares all records of both.
    ///
    /// # Panics
    /// Panics if a record differs.
    pub fn compare(&self) {
        compare_all(&self.both.first, &self.both.second);
    }

    /// The two engines.
    pub fn into_inner(self) -> (A, B) {
        (self.both.first, self.both.second)
    }
}

/// Fails unless both have the same records.
fn compare_all(first: &dyn Reader, second: &dyn Reader) {
    for way in [Direction::Up, Direction::Back] {
        let seen =
            visit_both(first, second, way, (b"", b""), &mut |_, _| ControlFlow::Continue(()));
        seen.expect("the mirrored engines can be read");
    }
}

fn get_both<'a>(
    first: &'a dyn Reader,
    second: &dyn Reader,
    key: &[u8],
) -> Result<Option<FoundValue<'a>>, EngineError> {
    let one = first.get(key)?;
    let other = second.get(key)?;
    assert_eq!(one.as_deref(), other.as_deref(), "mirror: get {}", key.escape_ascii());
    Ok(one)
}

fn visit_both(
    first: &dyn Reader,
    second: &dyn Reader,
    way: Direction,
    (from, to): (&[u8], &[u8]),
    visitor: Visitor<'_>,
) -> Result<(), EngineError> {
    // Compared in parts, so that a long visit is not kept in memory twice.
    const STRETCH: usize = 1024;
    let (mut from, mut to) = (from.to_vec(), to.to_vec());
    loop {
        let mut records: Vec<(Vec<u8>, Bytes)> = Vec::new();
        way.visit(second, (&from, &to), &mut |key, value| {
            records.push((key.to_vec(), value.to_bytes()));
            if records.len() < STRETCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let whole = records.len() < STRETCH;
        let mut expected = records.into_iter();
        let (mut flow, mut seen) = (ControlFlow::Continue(()), 0);
        way.visit(first, (&from.clone(), &to.clone()), &mut |key, value| {
            if seen == STRETCH {
                return ControlFlow::Break(());
            }
            seen += 1;
            let next = expected.next();
            let next = next.as_ref().map(|(key, value)| (key.as_slice(), &value[..]));
            assert_eq!(next, Some((key, &**value)), "mirror: visit at {}", key.escape_ascii());
            way.pass(key, &mut from, &mut to);
            flow = visitor(key, value);
            flow
        })?;
        if flow.is_break() {
            return Ok(());
        }
        assert_eq!(expected.next(), None, "mirror: one visit ended before the other");
        if whole {
            return Ok(());
        }
    }
}

impl<A: Engine, B: Engine> Reader for MirrorEngine<A, B> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        get_both(&self.both.first, &self.both.second, key)
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.both.first.expect(keys);
        self.both.second.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(&self.both.first, &self.both.second, Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(&self.both.first, &self.both.second, Direction::Back, (from, to), visitor)
    }
}

impl<A: Engine, B: Engine> Engine for MirrorEngine<A, B> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.plain.remove(key);
        self.both.second.put(key, value.clone())?;
        self.both.first.put(key, value)
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.plain.remove(key);
        self.both.second.put_copy(key, value)?;
        self.both.first.put_copy(key, value)
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        self.plain.remove(key);
        let mut before = BytesMut::new();
        self.both.first.edit(key, &mut |value| {
            before = value.clone();
            edit(value);
        })?;
        let edited = self.both.first.get(key)?.map(FoundValue::into_bytes).unwrap_or_default();
        self.both.second.edit(key, &mut |value| {
            assert_eq!(*value, before, "the engines disagree about what is edited");
            value.clear();
            value.extend_from_slice(&edited);
        })
    }

    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        self.plain.insert(key.to_vec(), expire_ms);
        self.both.second.mark_plain(key, expire_ms);
        self.both.first.mark_plain(key, expire_ms);
    }

    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        let told = self.both.first.replaced(key)?;
        let other = self.both.second.get(key)?;
        match &told {
            OldRecord::Plain(expire_ms) => assert!(
                other.is_some() && self.plain.get(key) == Some(expire_ms),
                "mirror: {} is not plain",
                key.escape_ascii()
            ),
            OldRecord::Absent => {
                assert!(other.is_none(), "mirror: {} is not absent", key.escape_ascii());
            }
            OldRecord::Record(one) => {
                assert_eq!(Some(&**one), other.as_deref(), "mirror: {}", key.escape_ascii());
            }
        }
        Ok(told)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.plain.remove(key);
        self.both.second.delete(key)?;
        self.both.first.delete(key)
    }

    fn set_savepoint(&mut self) -> bool {
        self.both.first.set_savepoint() & self.both.second.set_savepoint()
    }

    fn release_savepoint(&mut self) {
        self.both.first.release_savepoint();
        self.both.second.release_savepoint();
    }

    fn roll_back(&mut self) {
        self.both.first.roll_back();
        self.both.second.roll_back();
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        self.both.second.write(applied)?;
        self.both.first.write(applied)
    }

    fn applied(&self) -> u64 {
        assert_eq!(self.both.first.applied(), self.both.second.applied(), "mirror: applied");
        self.both.first.applied()
    }

    fn durable_applied(&self) -> u64 {
        self.both.first.durable_applied()
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(MirrorView { first: self.both.first.view(), second: self.both.second.view() })
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        let MirrorReader { first, second, .. } = &self.both;
        let (first, second) = (first.view_within_batch()?, second.view_within_batch()?);
        Some(Box::new(MirrorView { first, second }))
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        let both = MirrorReader {
            first: self.both.first.read_only_copy()?,
            second: self.both.second.read_only_copy()?,
        };
        Some(Box::new(MirrorEngine { both, plain: self.plain.clone() }))
    }

    fn reset(&mut self) {
        self.plain.clear();
        self.both.first.reset();
        self.both.second.reset();
    }

    fn maintain(&mut self, budget: usize) -> bool {
        let more = self.both.second.maintain(budget);
        self.both.first.maintain(budget) || more
    }

    fn stats(&self) -> EngineStats {
        self.both.first.stats()
    }

    fn resident(&self) -> &dyn Reader {
        &self.both
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        self.both.first.background()
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        self.both.first.background_mut()
    }

    fn seal(&mut self, note: &[u8]) -> Result<(), EngineError> {
        self.both.first.seal(note)
    }

    fn note(&self) -> &[u8] {
        self.both.first.note()
    }

    fn retire(&mut self) {
        self.both.first.retire();
    }
}

/// Two views that must agree.
struct MirrorView {
    first: Box<dyn View>,
    second: Box<dyn View>,
}

impl Reader for MirrorView {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        get_both(&*self.first, &*self.second, key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(&*self.first, &*self.second, Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        visit_both(&*self.first, &*self.second, Direction::Back, (from, to), visitor)
    }
}

impl View for MirrorView {
    fn applied(&self) -> u64 {
        assert_eq!(self.first.applied(), self.second.applied(), "mirror: a view's applied index");
        self.first.applied()
    }

    fn remember_ranges(&mut self) {
        self.first.remember_ranges();
    }

    fn take_fetched(&mut self) -> FetchResult {
        self.first.take_fetched()
    }
}
