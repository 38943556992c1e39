//! Wraps a storage engine so that tests can inject silent data corruption that no checksum detects.

use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_engine::engine::Visitor;
use quorate_engine::{
    BackgroundOps, Engine, EngineError, EngineFactory, EngineKind, EngineStats, FetchResult,
    FoundValue, Reader, View,
};

/// The key whose record is read with a corrupted last byte.
pub const CORRUPTED_KEY: &str = "precious";

/// The number of the node whose reads are currently corrupted, or 0 for none.
#[derive(Clone, Debug, Default)]
pub struct CorruptionSwitch(Arc<AtomicU64>);

impl CorruptionSwitch {
    /// Corrupts the reads of the node `number`.
    pub fn begin(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Makes all reads correct again.
    pub fn end(&self) {
        self.begin(0);
    }
}

/// An engine factory whose engines can return corrupted data.
pub struct CorruptingFactory {
    inner: Arc<dyn EngineFactory>,
    number: u64,
    victim: CorruptionSwitch,
}

impl fmt::Debug for CorruptingFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CorruptingFactory({})", self.number)
    }
}

impl CorruptingFactory {
    /// Wraps the factory of the node `number`.
    pub fn new(inner: &Arc<dyn EngineFactory>, number: u64, victim: &CorruptionSwitch) -> Self {
        Self { inner: Arc::clone(inner), number, victim: victim.clone() }
    }

    fn wrap(&self, inner: Box<dyn Engine>) -> Box<dyn Engine> {
        Box::new(CorruptingReader { inner, number: self.number, victim: self.victim.clone() })
    }
}

impl EngineFactory for CorruptingFactory {
    fn kind(&self) -> EngineKind {
        self.inner.kind()
    }

    fn open(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        Ok(self.inner.open(dir)?.map(|engine| self.wrap(engine)))
    }

    fn look(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        self.inner.look(dir)
    }

    fn fresh(&self, dir: &Path) -> Result<Box<dyn Engine>, EngineError> {
        self.inner.fresh(dir).map(|engine| self.wrap(engine))
    }

    fn clear(&self, dir: &Path) -> Result<(), EngineError> {
        self.inner.clear(dir)
    }

    fn part(&self, parts: u16) -> Option<Arc<dyn EngineFactory>> {
        Some(Arc::new(Self::new(&self.inner.part(parts)?, self.number, &self.victim)))
    }
}

/// Wraps an engine or a view of one, and corrupts its reads.
struct CorruptingReader<T> {
    inner: T,
    number: u64,
    victim: CorruptionSwitch,
}

impl<T> CorruptingReader<T> {
    fn wrap<U>(&self, inner: U) -> CorruptingReader<U> {
        CorruptingReader { inner, number: self.number, victim: self.victim.clone() }
    }

    /// The wrong value that is read instead of `value`.
    fn corrupted(&self, key: &[u8], value: &FoundValue<'_>) -> Option<Bytes> {
        let is_corrupted = self.victim.0.load(Ordering::Relaxed) == self.number
            && key.ends_with(CORRUPTED_KEY.as_bytes());
        let mut changed = if is_corrupted { value.to_vec() } else { Vec::new() };
        *changed.last_mut()? ^= 1;
        Some(changed.into())
    }
}

impl<T: Reader> Reader for CorruptingReader<T> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        let found = self.inner.get(key)?;
        Ok(found.map(|value| self.corrupted(key, &value).map_or(value, FoundValue::Given)))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.inner.visit(from, to, &mut |key, value| -> ControlFlow<()> {
            match self.corrupted(key, value) {
                Some(changed) => visitor(key, &FoundValue::Given(changed)),
                None => visitor(key, value),
            }
        })
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.inner.visit_back(from, to, &mut |key, value| -> ControlFlow<()> {
            match self.corrupted(key, value) {
                Some(changed) => visitor(key, &FoundValue::Given(changed)),
                None => visitor(key, value),
            }
        })
    }
}

impl View for CorruptingReader<Box<dyn View>> {
    fn applied(&self) -> u64 {
        self.inner.applied()
    }

    fn remember_ranges(&mut self) {
        self.inner.remember_ranges();
    }

    fn take_fetched(&mut self) -> FetchResult {
        self.inner.take_fetched()
    }
}

impl Engine for CorruptingReader<Box<dyn Engine>> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.inner.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.inner.delete(key)
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        self.inner.write(applied)
    }

    fn applied(&self) -> u64 {
        self.inner.applied()
    }

    fn durable_applied(&self) -> u64 {
        self.inner.durable_applied()
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(self.wrap(self.inner.view()))
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        Some(Box::new(self.wrap(self.inner.view_within_batch()?)))
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        Some(Box::new(self.wrap(self.inner.read_only_copy()?)))
    }

    fn set_savepoint(&mut self) -> bool {
        self.inner.set_savepoint()
    }

    fn release_savepoint(&mut self) {
        self.inner.release_savepoint();
    }

    fn roll_back(&mut self) {
        self.inner.roll_back();
    }

    fn reset(&mut self) {
        self.inner.reset();
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.inner.maintain(budget)
    }

    fn stats(&self) -> EngineStats {
        self.inner.stats()
    }

    fn resident(&self) -> &dyn Reader {
        self.inner.resident()
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        self.inner.background()
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        self.inner.background_mut()
    }

    fn seal(&mut self, note: &[u8]) -> Result<(), EngineError> {
        self.inner.seal(note)
    }

    fn note(&self) -> &[u8] {
        self.inner.note()
    }

    fn retire(&mut self) {
        self.inner.retire();
    }
}
