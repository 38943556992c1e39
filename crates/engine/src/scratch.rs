//! Implements a temporary writable engine on top of a view, for trial executions. Dropping the
//! engine discards its writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Bytes, BytesMut};

use crate::cursor::Cursor;
use crate::engine::{
    ChangeVisitor, DeferReason, Engine, EngineError, EngineStats, FoundValue, OwnedRecord, Reader,
    StepCallback, View, Visitor, count_visited, sum_visited,
};
use crate::gaps::{GapCache, GapFinder};
use crate::memory::{MemoryEngine, is_gone};
use crate::patch::{Patch, PatchedValue};
use crate::way::Direction;
use crate::work::FetchResult;

/// The writes of one trial execution, layered over a view.
pub struct ScratchEngine {
    view: Box<dyn View>,
    /// The trial's writes. A deleted key has a tombstone here.
    written: MemoryEngine,
    /// Values that were changed in part. `written` has an empty value for each of them.
    patched: BTreeMap<Vec<u8>, Arc<PatchedValue>>,
    gaps: RefCell<GapCache>,
    applied: u64,
    fetched: Arc<Mutex<FetchResult>>,
    redirect: Option<RangeRedirect>,
}

/// Redirects the records in a key range to a callback, so that the trial execution need not store
/// them. Reading or deleting in that range returns [`DeferReason::Cancelled`].
pub struct RangeRedirect {
    /// The range of diverted keys.
    pub range: Range<Vec<u8>>,
    /// Receives each key and value that is put in the range.
    pub take: RedirectFn,
}

/// Gets the key and the value of each record that is diverted.
pub type RedirectFn = Box<dyn FnMut(&[u8], &[u8]) -> Result<(), EngineError> + Send>;

impl RangeRedirect {
    fn has(&self, key: &[u8]) -> bool {
        self.range.start.as_slice() <= key && key < self.range.end.as_slice()
    }

    fn overlaps(&self, from: &[u8], to: &[u8]) -> bool {
        from < self.range.end.as_slice() && (to.is_empty() || self.range.start.as_slice() < to)
    }
}

impl std::fmt::Debug for RangeRedirect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RangeRedirect({:?})", self.range)
    }
}

impl std::fmt::Debug for ScratchEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ScratchEngine(at {})", self.applied)
    }
}

impl ScratchEngine {
    /// Creates an engine for a trial execution over `view`. Dropping the engine stores the records
    /// that it read from the disk in `fetched`.
    #[must_use]
    pub fn new(mut view: Box<dyn View>, fetched: &Arc<Mutex<FetchResult>>) -> Self {
        view.remember_ranges();
        let applied = view.applied();
        let (written, fetched) = (MemoryEngine::new(), Arc::clone(fetched));
        let (patched, gaps) = Default::default();
        Self { view, written, patched, gaps, applied, fetched, redirect: None }
    }

    /// Redirects later puts in the range of `redirect` to its callback.
    pub fn divert(&mut self, redirect: RangeRedirect) {
        self.redirect = Some(redirect);
    }

    fn refuse_diverted(
        &self,
        is_it: impl FnOnce(&RangeRedirect) -> bool,
    ) -> Result<(), EngineError> {
        if self.redirect.as_ref().is_some_and(is_it) {
            Err(DeferReason::Cancelled.into())
        } else {
            Ok(())
        }
    }

    /// Resolves a value from `written` for a reader, taking patches and tombstones into account.
    fn shown<'a>(&self, key: &[u8], written: FoundValue<'a>) -> Option<FoundValue<'a>> {
        match self.patched.get(key) {
            Some(patched) => Some(FoundValue::Patched(Arc::clone(patched))),
            None => Some(written).filter(|value| !is_gone(value)),
        }
    }

    /// Returns the layer of writes for a put of `key`, after dropping the key's patches and
    /// splitting any known gap (a range without records) that contains the key.
    fn layer_for(&mut self, key: &[u8]) -> &mut MemoryEngine {
        self.patched.remove(key);
        self.gaps.get_mut().put(key);
        &mut self.written
    }

    /// The value of `key`, for a caller that then puts or deletes this key.
    fn take(&mut self, key: &[u8]) -> Result<Option<Arc<PatchedValue>>, EngineError> {
        if let Some(patched) = self.patched.remove(key) {
            return Ok(Some(patched));
        }
        let on_top_of =
            if self.written.get(key)?.is_some() { PatchedValue::owning } else { PatchedValue::new };
        Ok(self.get(key)?.map(|found| Arc::new(on_top_of(found.into_bytes()))))
    }

    fn put_patched(&mut self, key: &[u8], value: Arc<PatchedValue>) -> Result<(), EngineError> {
        self.layer_for(key).put_copy(key, b"")?;
        self.patched.insert(key.to_vec(), value);
        Ok(())
    }

    /// True if the trial has written nothing in this range, so that the view alone can serve it.
    fn is_untouched(&self, from: &[u8], to: &[u8]) -> Result<bool, EngineError> {
        let mut is_untouched = !self.redirect.as_ref().is_some_and(|it| it.overlaps(from, to));
        self.written.visit(from, to, &mut |_, _| {
            is_untouched = false;
            ControlFlow::Break(())
        })?;
        Ok(is_untouched)
    }

    fn visit_either(
        &self,
        way: Direction,
        (from, to): (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if !to.is_empty() && from >= to {
            return Ok(());
        }
        if self.is_untouched(from, to)? {
            return way.visit(&self.view, (from, to), visitor);
        }
        self.refuse_diverted(|redirect| redirect.overlaps(from, to))?;
        let known = self.gaps.borrow().known();
        let found = known.visit_around(way, (from, to), |from, to, trail| {
            self.visit_both((from, to), trail, visitor)
        })?;
        // Order matters: while `known` shares the list of gaps, `learn` would have to copy the
        // list.
        drop(known);
        self.gaps.borrow_mut().learn(found);
        Ok(())
    }

    /// Scans the trial's writes merged with the view's records, in the direction of `trail`.
    fn visit_both(
        &self,
        range: (&[u8], &[u8]),
        trail: &mut GapFinder,
        visitor: Visitor<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let way = trail.way();
        let mut cursor = Cursor::new(&self.written, way, range);
        let written = std::iter::from_fn(|| {
            cursor.fill().expect("memory can be read");
            let (key, value) = cursor.ahead.pop_front()?;
            let value = self.shown(&key, FoundValue::Given(value));
            Some((key, value))
        });
        let mut above = written.peekable();
        let mut show = |key: &[u8], value: Option<&FoundValue<'_>>| {
            let Some(value) = value else {
                trail.pass(1);
                return ControlFlow::Continue(());
            };
            trail.meet(key);
            visitor(key, value)
        };
        let mut show_up_to = |key: &[u8], below: &FoundValue<'_>| {
            while let Some((next, value)) =
                above.next_if(|(next, _)| way.compare(next, key).is_lt())
            {
                show(&next, value.as_ref())?;
            }
            match above.next_if(|(next, _)| next.as_slice() == key) {
                Some((_, value)) => show(key, value.as_ref()),
                None => show(key, Some(below)),
            }
        };
        let mut flow = ControlFlow::Continue(());
        way.visit(&self.view, range, &mut |key, value| {
            flow = show_up_to(key, value);
            flow
        })?;
        if flow.is_break() {
            return Ok(flow);
        }
        Ok(above.try_for_each(|(key, value)| show(&key, value.as_ref())))
    }
}

impl Drop for ScratchEngine {
    fn drop(&mut self) {
        let mut fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        *fetched = self.view.take_fetched();
    }
}

impl Reader for ScratchEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.refuse_diverted(|redirect| redirect.has(key))?;
        match self.written.get(key)? {
            Some(written) => Ok(self.shown(key, written)),
            None => self.view.get(key),
        }
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.view.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Back, (from, to), visitor)
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        if before > 0 && self.is_untouched(from, to)? {
            return self.view.nth(from, to, before);
        }
        Direction::Up.nth_visited(self, (from, to), before)
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        if before > 0 && self.is_untouched(from, to)? {
            return self.view.nth_back(from, to, before);
        }
        Direction::Back.nth_visited(self, (from, to), before)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        if self.is_untouched(from, to)? {
            return self.view.count(from, to, step);
        }
        count_visited(step, |visitor| self.visit(from, to, visitor))
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        if self.is_untouched(from, to)? {
            return self.view.sum(from, to, step);
        }
        sum_visited(step, |visitor| self.visit(from, to, visitor))
    }
}

impl Engine for ScratchEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        match &mut self.redirect {
            Some(redirect) if redirect.has(key) => (redirect.take)(key, &value),
            _ => self.layer_for(key).put(key, value),
        }
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        match &mut self.redirect {
            Some(redirect) if redirect.has(key) => (redirect.take)(key, value),
            _ => self.layer_for(key).put_copy(key, value),
        }
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        let is_own = self.written.get(key)?.is_some_and(|value| !is_gone(&value));
        if is_own && !self.patched.contains_key(key) {
            return self.written.edit(key, edit);
        }
        let mut value = self.get(key)?.map_or_else(BytesMut::new, |found| BytesMut::from(&*found));
        edit(&mut value);
        self.put(key, value.freeze())
    }

    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        let mut value =
            self.take(key)?.unwrap_or_else(|| Arc::new(PatchedValue::new(Bytes::new())));
        patches.iter().for_each(|patch| Arc::make_mut(&mut value).write(patch));
        self.put_patched(key, value)
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        self.refuse_diverted(|redirect| redirect.has(to))?;
        let Some(value) = self.take(from)? else { return Ok(()) };
        self.delete(from)?;
        self.put_patched(to, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.refuse_diverted(|redirect| redirect.has(key))?;
        self.patched.remove(key);
        self.written.put_tombstone(key);
        Ok(())
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        assert!(applied > self.applied, "entry {applied} after {}", self.applied);
        self.applied = applied;
        Ok(())
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn durable_applied(&self) -> u64 {
        0
    }

    /// # Panics
    /// Panics, because a trial's writes must not be visible elsewhere.
    fn view(&self) -> Box<dyn View> {
        panic!("a view of a trial")
    }

    /// # Panics
    /// Panics, because a trial is dropped instead of being reset.
    fn reset(&mut self) {
        panic!("a reset of a trial")
    }

    fn maintain(&mut self, _budget: usize) -> bool {
        false
    }

    fn visit_changes(&self, visitor: ChangeVisitor<'_>) -> Result<bool, EngineError> {
        let mut cursor = Cursor::new(&self.written, Direction::Up, (b"", b""));
        loop {
            cursor.fill()?;
            let Some((key, value)) = cursor.ahead.pop_front() else { return Ok(true) };
            let after = self.shown(&key, FoundValue::Given(value)).map(|value| value.len());
            visitor(&key, self.view.get(&key)?.map(|value| value.len()), after);
        }
    }

    /// Returns the statistics of the trial's writes, excluding the underlying view.
    fn stats(&self) -> EngineStats {
        let written = self.written.stats();
        let patched = self.patched.values().map(|value| value.own_bytes() as u64).sum::<u64>();
        EngineStats {
            estimated: true,
            records: written.records,
            payload_bytes: written.payload_bytes + patched,
            memory_bytes: written.memory_bytes + patched,
            passed_records: self.gaps.borrow().passed(),
            ..EngineStats::default()
        }
    }

    fn resident(&self) -> &dyn Reader {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryEngine;

    #[test]
    fn writes_to_a_redirected_range_reach_the_callback_and_reads_are_deferred() {
        let mut trial = ScratchEngine::new(MemoryEngine::new().view(), &Arc::default());
        let (tell, told) = std::sync::mpsc::channel();
        let take: RedirectFn = Box::new(move |key, value| {
            tell.send([key, value].concat()).unwrap();
            Ok(())
        });
        trial.divert(RangeRedirect { range: b"b".to_vec()..b"d".to_vec(), take });
        trial.put(b"b", Bytes::from_static(b"1")).unwrap();
        for key in [b"a", b"c", b"d"] {
            trial.put_copy(key, b"2").unwrap();
        }
        assert_eq!(Vec::from_iter(told.try_iter()), [b"b1", b"c2"]);
        assert!(matches!(trial.get(b"c"), Err(EngineError::Deferred(_))));
        assert!(matches!(trial.delete(b"b"), Err(EngineError::Deferred(_))));
        assert!(matches!(trial.first(b"a", b""), Err(EngineError::Deferred(_))));
        assert_eq!(trial.last(b"", b"b").unwrap().unwrap().0, b"a");
        assert_eq!(trial.first(b"d", b"").unwrap().unwrap().0, b"d");
    }

    #[test]
    fn a_long_value_is_changed_and_renamed_without_a_copy() {
        let mut engine = MemoryEngine::new();
        engine.put(b"a", vec![7; 100_000].into()).unwrap();
        engine.write(1).unwrap();
        let mut trial = ScratchEngine::new(engine.view(), &Arc::default());
        trial.patch(b"a", &[Patch { offset: 50_000, bytes: b"x" }]).unwrap();
        trial.rename(b"a", b"b").unwrap();
        trial.patch(b"b", &[Patch { offset: 100_001, bytes: b"y" }]).unwrap();
        let found = trial.get(b"b").unwrap().unwrap();
        assert_eq!(*found.part(49_999..50_002), *b"\x07x\x07");
        assert_eq!(*found.part(99_999..200_000), *b"\x07\0y");
        assert!(trial.stats().payload_bytes < 5_000);
        let (key, whole) = trial.first(b"", b"").unwrap().unwrap();
        assert_eq!((&key[..], whole.len(), whole[50_000]), (&b"b"[..], 100_002, b'x'));
        drop(found);
        trial.edit(b"b", &mut |value| value.truncate(2)).unwrap();
        assert_eq!(trial.get(b"b").unwrap().as_deref(), Some(&[7, 7][..]));
        assert_eq!(engine.get(b"a").unwrap().unwrap()[50_000], 7);
    }

    #[test]
    fn emptying_a_queue_from_both_ends_rescans_tombstones_a_bounded_number_of_times() {
        const RECORDS: u32 = 4_000;
        let mut engine = MemoryEngine::new();
        (0..RECORDS).for_each(|nth| engine.put_copy(&nth.to_be_bytes(), b"").unwrap());
        engine.write(1).unwrap();
        let mut trial = ScratchEngine::new(engine.view(), &Arc::default());
        for nth in 0..RECORDS / 2 {
            let ends = [trial.first(b"", b"z"), trial.last(b"", b"z")];
            let ends = ends.map(|end| end.unwrap().unwrap().0);
            assert_eq!(ends, [nth, RECORDS - 1 - nth].map(u32::to_be_bytes));
            ends.iter().for_each(|key| trial.delete(key).unwrap());
        }
        assert!(trial.stats().passed_records < 64 * u64::from(RECORDS));
        trial.put_copy(&500_u32.to_be_bytes(), b"").unwrap();
        assert_eq!(trial.last(b"", b"z").unwrap().unwrap().0, 500_u32.to_be_bytes());
    }

    #[test]
    fn a_scratch_engine_reads_its_own_writes_and_leaves_the_base_engine_unchanged() {
        let mut engine = MemoryEngine::new();
        for key in [b"b", b"d", b"f"] {
            engine.put(key, Bytes::from_static(b"old")).unwrap();
        }
        engine.write(7).unwrap();
        let fetched = Arc::default();
        let mut trial = ScratchEngine::new(engine.view(), &fetched);
        trial.put(b"a", Bytes::from_static(b"new")).unwrap();
        trial.put(b"d", Bytes::from_static(b"new")).unwrap();
        trial.delete(b"f").unwrap();
        trial.put(b"g", Bytes::from_static(b"new")).unwrap();
        trial.write(8).unwrap();
        let visit = |way: Direction, from: &[u8], to: &[u8], max: usize| {
            let mut seen = String::new();
            let visited = way.visit(&trial, (from, to), &mut |key, value| {
                seen += &format!("{}{} ", char::from(key[0]), char::from(value[0]));
                if seen.len() / 3 < max {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            visited.unwrap();
            seen
        };
        assert_eq!(visit(Direction::Up, b"", b"", 9), "an bo dn gn ");
        assert_eq!(visit(Direction::Up, b"b", b"g", 9), "bo dn ");
        assert_eq!(visit(Direction::Up, b"", b"", 1), "an ");
        assert_eq!(visit(Direction::Back, b"", b"", 9), "gn dn bo an ");
        assert_eq!(visit(Direction::Back, b"b", b"g", 9), "dn bo ");
        assert_eq!(visit(Direction::Back, b"", b"", 1), "gn ");
        assert_eq!(visit(Direction::Back, b"g", b"b", 9), "");
        assert_eq!(trial.get(b"f").unwrap().as_deref(), None);
        drop(trial);
        assert_eq!(engine.get(b"d").unwrap().as_deref(), Some(&b"old"[..]));
    }
}
