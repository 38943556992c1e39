//! Wraps an engine and runs its background work, for tests that have no worker threads.

use std::fmt;
use std::sync::mpsc;
use std::thread::JoinHandle;

use bytes::{Bytes, BytesMut};

use crate::background::BackgroundOps;
use crate::engine::{
    Engine, EngineError, EngineStats, FoundValue, OldRecord, Reader, View, Visitor,
};
use crate::work::{BackgroundJob, WorkKind};

/// A thread for work of one kind.
struct Worker {
    /// `None` while being dropped.
    works: Option<mpsc::Sender<BackgroundJob>>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    #[expect(clippy::disallowed_methods, reason = "whoever has lanes does not need this")]
    fn start() -> Self {
        let (works, taken) = mpsc::channel::<BackgroundJob>();
        let thread = std::thread::spawn(move || taken.into_iter().for_each(BackgroundJob::run));
        Self { works: Some(works), thread: Some(thread) }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.works = None;
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !std::thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

/// The engine, and the threads that do its work.
pub struct ThreadedEngine<E> {
    engine: E,
    /// The flush and compaction threads, or `None` if the caller runs the work inline.
    workers: Option<(Worker, Worker)>,
}

impl<E: fmt::Debug> fmt::Debug for ThreadedEngine<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.engine.fmt(f)
    }
}

impl<E: Engine> ThreadedEngine<E> {
    /// Wraps `engine` so that the calling thread runs the background work at the end of each batch.
    pub fn inline(engine: E) -> Self {
        Self { engine, workers: None }
    }

    /// Wraps `engine` so that two worker threads run the background work.
    pub fn threaded(engine: E) -> Self {
        Self { engine, workers: Some((Worker::start(), Worker::start())) }
    }

    /// Runs or dispatches all pending background work, and processes the results.
    ///
    /// # Errors
    /// As [`BackgroundOps::settle`].
    pub fn attend(&mut self) -> Result<(), EngineError> {
        let Some(background) = self.engine.background_mut() else { return Ok(()) };
        background.settle()?;
        while let Some(work) = background.take_work() {
            match &self.workers {
                None => {
                    work.run();
                    background.settle()?;
                }
                Some((flush, compact)) => {
                    let worker = if work.kind == WorkKind::Flush { flush } else { compact };
                    if let Some(works) = &worker.works {
                        works.send(work).map_err(|_| std::io::Error::other("a worker has gone"))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Repeats [`ThreadedEngine::attend`] until everything applied is durable and no work is left.
    ///
    /// # Errors
    /// As [`BackgroundOps::settle`].
    pub fn rest(&mut self) -> Result<(), EngineError> {
        if let Some(background) = self.engine.background_mut() {
            background.checkpoint();
            while self.engine.durable_applied() < self.engine.applied() {
                self.attend()?;
                std::thread::yield_now();
            }
        }
        Ok(())
    }

    /// The engine.
    pub fn into_inner(self) -> E {
        self.engine
    }
}

impl<E: Engine> Reader for ThreadedEngine<E> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.engine.get(key)
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.engine.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.engine.visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.engine.visit_back(from, to, visitor)
    }
}

impl<E: Engine> Engine for ThreadedEngine<E> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.engine.put(key, value)
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.engine.put_copy(key, value)
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        self.engine.edit(key, edit)
    }

    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        self.engine.mark_plain(key, expire_ms);
    }

    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        self.engine.replaced(key)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.engine.delete(key)
    }

    fn patch(&mut self, key: &[u8], patches: &[crate::Patch<'_>]) -> Result<(), EngineError> {
        self.engine.patch(key, patches)
    }

    fn set_savepoint(&mut self) -> bool {
        self.engine.set_savepoint()
    }

    fn release_savepoint(&mut self) {
        self.engine.release_savepoint();
    }

    fn roll_back(&mut self) {
        self.engine.roll_back();
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        self.engine.write(applied)?;
        self.attend()
    }

    fn applied(&self) -> u64 {
        self.engine.applied()
    }

    fn durable_applied(&self) -> u64 {
        self.engine.durable_applied()
    }

    fn view(&self) -> Box<dyn View> {
        self.engine.view()
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        self.engine.view_within_batch()
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        self.engine.read_only_copy()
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
        self.engine.resident()
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        self.engine.background()
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        self.engine.background_mut()
    }

    fn seal(&mut self, note: &[u8]) -> Result<(), EngineError> {
        // No work may be in progress when a state is sealed.
        self.rest()?;
        self.engine.seal(note)
    }

    fn note(&self) -> &[u8] {
        self.engine.note()
    }

    fn retire(&mut self) {
        self.engine.retire();
    }
}
