//! Wraps the memory engine to count the records and bytes that commands access.

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use quorate_engine::engine::{OwnedRecord, StepCallback, Visitor};
use quorate_engine::{Engine, EngineError, EngineStats, FoundValue, MemoryEngine, Reader, View};

/// The number of records in a full leaf of the memory engine.
const LEAF_RECORDS: usize = 32;

/// The records and bytes that commands have accessed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// Records that were looked up, visited, put or deleted, and steps of skips, counts and sums.
    pub(crate) records: u64,
    /// Bytes of values that were written or copied.
    pub(crate) bytes: u64,
}

#[derive(Default)]
pub(crate) struct CountingEngine {
    engine: MemoryEngine,
    pub(crate) cost: Arc<Mutex<Cost>>,
    /// The address of the last value that was looked up. Writing that value again copies nothing.
    lent: Cell<usize>,
}

impl CountingEngine {
    fn add(&self, bytes: usize) {
        let mut cost = self.cost.lock().unwrap();
        (cost.records, cost.bytes) = (cost.records + 1, cost.bytes + bytes as u64);
    }

    /// Counts a skip of `before` records, which takes one step for each leaf.
    fn add_skip(&self, before: usize) {
        (0..=before / LEAF_RECORDS).for_each(|_| self.add(0));
    }
}

impl Reader for CountingEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.add(0);
        let found = self.engine.get(key)?;
        self.lent.set(found.as_ref().map_or(0, |value| value.as_ptr().addr()));
        Ok(found)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.engine.visit(from, to, &mut |key, value| {
            self.add(0);
            visitor(key, value)
        })
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.engine.visit_back(from, to, &mut |key, value| {
            self.add(0);
            visitor(key, value)
        })
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.add_skip(before);
        self.engine.nth(from, to, before)
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.add_skip(before);
        self.engine.nth_back(from, to, before)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.engine.count(from, to, &mut || {
            self.add(0);
            step()
        })
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.engine.sum(from, to, &mut || {
            self.add(0);
            step()
        })
    }
}

impl Engine for CountingEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.add(if value.as_ptr().addr() == self.lent.take() { 0 } else { value.len() });
        self.engine.put(key, value)
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        let place = |it: &Self| {
            let found = it.engine.get(key).unwrap();
            found.map_or((0, 0), |value| (value.as_ptr().addr(), value.len()))
        };
        let (address, bytes) = place(self);
        self.engine.edit(key, edit)?;
        let (new_address, new_bytes) = place(self);
        self.add(if new_address == address { new_bytes - bytes } else { new_bytes });
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.add(0);
        self.engine.delete(key)
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        self.engine.write(applied)
    }

    fn applied(&self) -> u64 {
        self.engine.applied()
    }

    fn durable_applied(&self) -> u64 {
        self.engine.durable_applied()
    }

    fn view(&self) -> Box<dyn View> {
        panic!("what is read from a view would not be counted")
    }

    fn reset(&mut self) {
        self.engine.reset();
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.engine.maintain(budget)
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }

    fn resident(&self) -> &dyn Reader {
        self
    }
}
