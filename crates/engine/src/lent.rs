//! Lends an engine to a trial execution on the engine's own thread. The trial reads the state
//! directly, because an open view would force later writes to copy the data that they modify.

use std::sync::{Arc, Mutex, PoisonError};

use crate::engine::{
    DeferReason, Engine, EngineError, FoundValue, OwnedRecord, Reader, StepCallback, View, Visitor,
};

/// Holds the engine once the trial has ended.
#[derive(Default)]
pub struct EngineOwner(Arc<Mutex<Option<Box<dyn Engine>>>>);

impl std::fmt::Debug for EngineOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EngineOwner")
    }
}

impl EngineOwner {
    /// The engine, once its [`BorrowedEngine`] is dropped.
    #[must_use]
    pub fn take(self) -> Option<Box<dyn Engine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// An engine that a trial execution (dry run) reads as if it were a view. Dropping it returns the
/// engine to its `EngineOwner`. Reads never block: reading a record that is only on the disk
/// returns [`EngineError::Deferred`].
pub struct BorrowedEngine {
    /// `None` only while being dropped.
    engine: Option<Box<dyn Engine>>,
    home: EngineOwner,
}

impl std::fmt::Debug for BorrowedEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BorrowedEngine(at {})", self.applied())
    }
}

impl BorrowedEngine {
    /// Takes `engine`; dropping the result puts it back into [`EngineOwner`].
    #[must_use]
    pub fn new(engine: Box<dyn Engine>) -> (Self, EngineOwner) {
        let home = EngineOwner::default();
        (Self { engine: Some(engine), home: EngineOwner(Arc::clone(&home.0)) }, home)
    }

    fn resident(&self) -> Result<&dyn Reader, EngineError> {
        self.engine.as_deref().map(Engine::resident).ok_or(DeferReason::NotInMemory.into())
    }
}

impl Drop for BorrowedEngine {
    fn drop(&mut self) {
        *self.home.0.lock().unwrap_or_else(PoisonError::into_inner) = self.engine.take();
    }
}

impl Reader for BorrowedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.resident()?.get(key)
    }

    fn expect(&self, keys: &[&[u8]]) {
        if let Some(engine) = &self.engine {
            engine.expect(keys);
        }
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.resident()?.visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.resident()?.visit_back(from, to, visitor)
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.resident()?.nth(from, to, before)
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.resident()?.nth_back(from, to, before)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.resident()?.count(from, to, step)
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.resident()?.sum(from, to, step)
    }
}

impl View for BorrowedEngine {
    fn applied(&self) -> u64 {
        self.engine.as_deref().map_or(0, Engine::applied)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{MemoryEngine, ScratchEngine};

    #[test]
    fn a_borrowed_engine_is_unchanged_after_a_dry_run_that_writes() {
        let mut engine = MemoryEngine::new();
        engine.put(b"a", Bytes::from_static(b"old")).unwrap();
        engine.write(3).unwrap();
        let (lent, home) = BorrowedEngine::new(Box::new(engine));
        let mut trial = ScratchEngine::new(Box::new(lent), &Arc::default());
        trial.put(b"a", Bytes::from_static(b"new")).unwrap();
        assert_eq!(trial.get(b"a").unwrap().as_deref(), Some(&b"new"[..]));
        drop(trial);
        let engine = home.take().unwrap();
        assert_eq!(engine.get(b"a").unwrap().as_deref(), Some(&b"old"[..]));
        assert_eq!((engine.applied(), engine.stats().views), (3, 0));
    }
}
