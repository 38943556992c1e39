//! An engine on top of a view, to try something out: dropping it forgets what was written.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::cursor::Cursor;
use crate::engine::{Engine, EngineError, EngineStats, Found, Reader, View, Visitor};
use crate::memory::{MemoryEngine, is_gone};
use crate::way::Way;
use crate::work::Fetched;

/// Writes of one trial, over a frozen state.
pub struct Scratch {
    view: Box<dyn View>,
    /// With tombstones.
    written: MemoryEngine,
    applied: u64,
    fetched: Arc<Mutex<Fetched>>,
    diversion: Option<Diversion>,
}

/// Takes the records in a range of keys, so that the trial need not keep them. Reading or deleting
/// there returns [`EngineError::Cold`].
pub struct Diversion {
    /// The keys.
    pub range: Range<Vec<u8>>,
    /// Gets each key and value that is put.
    pub take: Taker,
}

/// See [`Diversion`].
pub type Taker = Box<dyn FnMut(&[u8], &[u8]) -> Result<(), EngineError> + Send>;

impl Diversion {
    fn has(&self, key: &[u8]) -> bool {
        self.range.start.as_slice() <= key && key < self.range.end.as_slice()
    }

    fn overlaps(&self, from: &[u8], to: &[u8]) -> bool {
        from < self.range.end.as_slice() && (to.is_empty() || self.range.start.as_slice() < to)
    }
}

impl std::fmt::Debug for Diversion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Diversion({:?})", self.range)
    }
}

impl std::fmt::Debug for Scratch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scratch(at {})", self.applied)
    }
}

impl Scratch {
    /// A trial over `view`. When it is dropped, `fetched` holds what was read from the device.
    #[must_use]
    pub fn new(mut view: Box<dyn View>, fetched: &Arc<Mutex<Fetched>>) -> Self {
        view.remember_ranges();
        let applied = view.applied();
        let (written, fetched) = (MemoryEngine::new(), Arc::clone(fetched));
        Self { view, written, applied, fetched, diversion: None }
    }

    /// From now on, `diversion` takes its records.
    pub fn divert(&mut self, diversion: Diversion) {
        self.diversion = Some(diversion);
    }

    fn refuse_diverted(&self, is_it: impl FnOnce(&Diversion) -> bool) -> Result<(), EngineError> {
        if self.diversion.as_ref().is_some_and(is_it) { Err(EngineError::Cold) } else { Ok(()) }
    }

    fn visit_either(
        &self,
        way: Way,
        (from, to): (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if !to.is_empty() && from >= to {
            return Ok(());
        }
        self.refuse_diverted(|diversion| diversion.overlaps(from, to))?;
        let mut cursor = Cursor::new(&self.written, way, (from, to));
        let written = std::iter::from_fn(|| {
            cursor.fill().expect("memory can be read");
            let (key, value) = cursor.ahead.pop_front()?;
            Some((key, Some(value).filter(|value| !is_gone(value))))
        });
        let mut above = written.peekable();
        let mut ended = false;
        way.visit(&self.view, (from, to), &mut |key, value| {
            while let Some((next, written)) =
                above.next_if(|(next, _)| way.compare(next, key).is_lt())
            {
                if let Some(written) = written
                    && visitor(&next, &Found::Given(written)).is_break()
                {
                    ended = true;
                    return ControlFlow::Break(());
                }
            }
            let written = above.next_if(|(next, _)| next.as_slice() == key);
            let flow = match written {
                Some((_, None)) => ControlFlow::Continue(()),
                Some((_, Some(written))) => visitor(key, &Found::Given(written)),
                None => visitor(key, value),
            };
            ended = flow.is_break();
            flow
        })?;
        if ended {
            return Ok(());
        }
        for (next, written) in above {
            if let Some(written) = written
                && visitor(&next, &Found::Given(written)).is_break()
            {
                return Ok(());
            }
        }
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let mut fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        *fetched = self.view.take_fetched();
    }
}

impl Reader for Scratch {
    fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        self.refuse_diverted(|diversion| diversion.has(key))?;
        match self.written.get(key)? {
            Some(written) => Ok(Some(written).filter(|value| !is_gone(value))),
            None => self.view.get(key),
        }
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.view.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Way::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Way::Back, (from, to), visitor)
    }
}

impl Engine for Scratch {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        match &mut self.diversion {
            Some(diversion) if diversion.has(key) => (diversion.take)(key, &value),
            _ => self.written.put(key, value),
        }
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        match &mut self.diversion {
            Some(diversion) if diversion.has(key) => (diversion.take)(key, value),
            _ => self.written.put_copy(key, value),
        }
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.refuse_diverted(|diversion| diversion.has(key))?;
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
    /// A trial has no views: nobody else may see it.
    fn view(&self) -> Box<dyn View> {
        panic!("a view of a trial")
    }

    /// # Panics
    /// A trial is dropped, not reset.
    fn reset(&mut self) {
        panic!("a reset of a trial")
    }

    fn maintain(&mut self, _budget: usize) -> bool {
        false
    }

    fn stats(&self) -> EngineStats {
        EngineStats { estimated: true, ..EngineStats::default() }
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
    fn diverted_records_are_handed_out_and_never_reported_as_absent() {
        let mut trial = Scratch::new(MemoryEngine::new().view(), &Arc::default());
        let (tell, told) = std::sync::mpsc::channel();
        let take: Taker = Box::new(move |key, value| {
            tell.send([key, value].concat()).unwrap();
            Ok(())
        });
        trial.divert(Diversion { range: b"b".to_vec()..b"d".to_vec(), take });
        trial.put(b"b", Bytes::from_static(b"1")).unwrap();
        for key in [b"a", b"c", b"d"] {
            trial.put_copy(key, b"2").unwrap();
        }
        assert_eq!(Vec::from_iter(told.try_iter()), [b"b1", b"c2"]);
        assert!(matches!(trial.get(b"c"), Err(EngineError::Cold)));
        assert!(matches!(trial.delete(b"b"), Err(EngineError::Cold)));
        assert!(matches!(trial.first(b"a", b""), Err(EngineError::Cold)));
        assert_eq!(trial.last(b"", b"b").unwrap().unwrap().0, b"a");
        assert_eq!(trial.first(b"d", b"").unwrap().unwrap().0, b"d");
    }

    #[test]
    fn a_trial_sees_its_writes_over_the_view_and_leaves_no_trace() {
        let mut engine = MemoryEngine::new();
        for key in [b"b", b"d", b"f"] {
            engine.put(key, Bytes::from_static(b"old")).unwrap();
        }
        engine.write(7).unwrap();
        let fetched = Arc::default();
        let mut trial = Scratch::new(engine.view(), &fetched);
        trial.put(b"a", Bytes::from_static(b"new")).unwrap();
        trial.put(b"d", Bytes::from_static(b"new")).unwrap();
        trial.delete(b"f").unwrap();
        trial.put(b"g", Bytes::from_static(b"new")).unwrap();
        trial.write(8).unwrap();
        let visit = |way: Way, from: &[u8], to: &[u8], max: usize| {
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
        assert_eq!(visit(Way::Up, b"", b"", 9), "an bo dn gn ");
        assert_eq!(visit(Way::Up, b"b", b"g", 9), "bo dn ");
        assert_eq!(visit(Way::Up, b"", b"", 1), "an ");
        assert_eq!(visit(Way::Back, b"", b"", 9), "gn dn bo an ");
        assert_eq!(visit(Way::Back, b"b", b"g", 9), "dn bo ");
        assert_eq!(visit(Way::Back, b"", b"", 1), "gn ");
        assert_eq!(visit(Way::Back, b"g", b"b", 9), "");
        assert_eq!(trial.get(b"f").unwrap().as_deref(), None);
        drop(trial);
        assert_eq!(engine.get(b"d").unwrap().as_deref(), Some(&b"old"[..]));
    }
}
