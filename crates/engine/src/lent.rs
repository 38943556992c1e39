//! Lends an engine to a trial execution on the engine's own thread. The trial reads the state
//! directly, because an open view would force later writes to copy the data that they modify.

use std::sync::{Arc, Mutex, PoisonError};

use crate::engine::{Deferral, Engine, EngineError, Found, Reader, View, Visitor};

/// Holds the engine once the trial has ended.
#[derive(Default)]
pub struct Lender(Arc<Mutex<Option<Box<dyn Engine>>>>);

impl std::fmt::Debug for Lender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lender")
    }
}

impl Lender {
    /// The engine, once its [`Lent`] is dropped.
    #[must_use]
    pub fn take(self) -> Option<Box<dyn Engine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// An engine that a trial reads as if it were a view. Dropping it returns the engine to its
/// `Lender`. Never waits for a device: records that only the device has return
/// [`EngineError::Deferred`].
pub struct Lent {
    /// `None` only while being dropped.
    engine: Option<Box<dyn Engine>>,
    home: Lender,
}

impl std::fmt::Debug for Lent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Lent(at {})", self.applied())
    }
}

impl Lent {
    /// Takes `engine`; dropping the result puts it back into [`Lender`].
    #[must_use]
    pub fn new(engine: Box<dyn Engine>) -> (Self, Lender) {
        let home = Lender::default();
        (Self { engine: Some(engine), home: Lender(Arc::clone(&home.0)) }, home)
    }

    fn resident(&self) -> Result<&dyn Reader, EngineError> {
        self.engine.as_deref().map(Engine::resident).ok_or(Deferral::NotInMemory.into())
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        *self.home.0.lock().unwrap_or_else(PoisonError::into_inner) = self.engine.take();
    }
}

impl Reader for Lent {
    fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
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
}

impl View for Lent {
    fn applied(&self) -> u64 {
        self.engine.as_deref().map_or(0, Engine::applied)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{MemoryEngine, Scratch};

    #[test]
    fn an_engine_comes_back_from_a_trial_as_it_was() {
        let mut engine = MemoryEngine::new();
        engine.put(b"a", Bytes::from_static(b"old")).unwrap();
        engine.write(3).unwrap();
        let (lent, home) = Lent::new(Box::new(engine));
        let mut trial = Scratch::new(Box::new(lent), &Arc::default());
        trial.put(b"a", Bytes::from_static(b"new")).unwrap();
        assert_eq!(trial.get(b"a").unwrap().as_deref(), Some(&b"new"[..]));
        drop(trial);
        let engine = home.take().unwrap();
        assert_eq!(engine.get(b"a").unwrap().as_deref(), Some(&b"old"[..]));
        assert_eq!((engine.applied(), engine.stats().views), (3, 0));
    }
}
