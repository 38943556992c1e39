//! Implements a reference storage engine on a `BTreeMap`. The real engines must produce the same
//! results.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use quorate_engine::engine::Visitor;
use quorate_engine::{Engine, EngineError, EngineStats, FoundValue, Reader, View};

/// A reference engine that stores its records in a `BTreeMap` and tracks the applied index.
#[derive(Clone, Debug, Default)]
pub struct ModelEngine {
    records: BTreeMap<Vec<u8>, Bytes>,
    applied: u64,
}

impl Reader for ModelEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        Ok(self.records.get(key).map(FoundValue::Lent))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        show(self.range(from, to), visitor);
        Ok(())
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        show(self.range(from, to).rev(), visitor);
        Ok(())
    }
}

impl ModelEngine {
    fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&Vec<u8>, &Bytes)> + use<'_> {
        let end = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(to) };
        // `BTreeMap::range` panics if the bounds are reversed.
        let is_one = to.is_empty() || from < to;
        let bounds = is_one.then_some((Bound::Included(from), end));
        bounds.map(|bounds| self.records.range::<[u8], _>(bounds)).into_iter().flatten()
    }
}

fn show<'a>(records: impl Iterator<Item = (&'a Vec<u8>, &'a Bytes)>, visitor: Visitor<'_>) {
    for (key, value) in records {
        if visitor(key, &FoundValue::Lent(value)) == ControlFlow::Break(()) {
            break;
        }
    }
}

impl View for ModelEngine {
    fn applied(&self) -> u64 {
        self.applied
    }
}

impl Engine for ModelEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.records.insert(key.to_vec(), value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.records.remove(key);
        Ok(())
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        assert!(applied > self.applied);
        self.applied = applied;
        Ok(())
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn durable_applied(&self) -> u64 {
        0
    }

    fn resident(&self) -> &dyn Reader {
        self
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(self.clone())
    }

    fn reset(&mut self) {
        *self = Self::default();
    }

    fn maintain(&mut self, _: usize) -> bool {
        false
    }

    fn stats(&self) -> EngineStats {
        let bytes = self.records.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        EngineStats {
            records: self.records.len() as u64,
            payload_bytes: bytes,
            ..EngineStats::default()
        }
    }
}
