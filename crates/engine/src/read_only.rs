//! Provides a read-only substitute for an engine while the engine is on another thread.

use bytes::Bytes;

use crate::background::BackgroundOps;
use crate::engine::{
    Engine, EngineError, EngineStats, FoundValue, OwnedRecord, Reader, StepCallback, View, Visitor,
};
use crate::work::FetchResult;

/// The engine-specific part of a read-only copy. The methods correspond to methods of [`Engine`].
pub(crate) trait ReadOnlyBackend: Reader + Send {
    fn view(&self) -> Box<dyn View>;
    fn resident(&self) -> &dyn Reader;
    fn maintain(&mut self, _budget: usize) -> bool {
        false
    }
    fn retire(&mut self) {}
}

/// See [`Engine::read_only_copy`]. Every write panics, because it would be lost.
pub(crate) struct ReadOnlyCopy<S> {
    state: S,
    applied: u64,
    durable: u64,
    stats: EngineStats,
    note: Vec<u8>,
    background: Option<PausedBackground>,
}

/// The background interface of a read-only copy. It does no work until the engine returns.
struct PausedBackground {
    has_space: bool,
}

impl BackgroundOps for PausedBackground {
    /// Keeps nothing. The records are read again when the engine returns.
    fn hold(&mut self, _: FetchResult) -> bool {
        false
    }

    fn has_space(&self) -> bool {
        self.has_space
    }
}

impl<S: ReadOnlyBackend> ReadOnlyCopy<S> {
    /// Creates a read-only copy of `engine`. `state` must hold the engine's current records.
    pub(crate) fn new(state: S, engine: &dyn Engine) -> Self {
        Self {
            state,
            applied: engine.applied(),
            durable: engine.durable_applied(),
            stats: engine.stats(),
            note: engine.note().to_vec(),
            background: engine
                .background()
                .map(|it| PausedBackground { has_space: it.has_space() }),
        }
    }
}

impl<S: ReadOnlyBackend> Reader for ReadOnlyCopy<S> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.state.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.state.visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.state.visit_back(from, to, visitor)
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.state.nth(from, to, before)
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.state.nth_back(from, to, before)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.state.count(from, to, step)
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.state.sum(from, to, step)
    }
}

impl<S: ReadOnlyBackend> Engine for ReadOnlyCopy<S> {
    fn put(&mut self, _: &[u8], _: Bytes) -> Result<(), EngineError> {
        panic!("a write to a read-only copy")
    }

    fn delete(&mut self, _: &[u8]) -> Result<(), EngineError> {
        panic!("a write to a read-only copy")
    }

    fn write(&mut self, _: u64) -> Result<(), EngineError> {
        panic!("a write to a read-only copy")
    }

    fn reset(&mut self) {
        panic!("a reset of a read-only copy")
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn durable_applied(&self) -> u64 {
        self.durable
    }

    fn view(&self) -> Box<dyn View> {
        self.state.view()
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.state.maintain(budget)
    }

    fn stats(&self) -> EngineStats {
        self.stats.clone()
    }

    fn resident(&self) -> &dyn Reader {
        self.state.resident()
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        Some(self.background.as_ref()?)
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        Some(self.background.as_mut()?)
    }

    fn note(&self) -> &[u8] {
        &self.note
    }

    fn retire(&mut self) {
        self.state.retire();
    }
}
