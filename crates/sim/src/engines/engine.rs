//! Implements the simulated disk engine. It keeps all data in memory, but serves a key immediately
//! only if the key was written or fetched since the last flush. Other keys must be fetched first,
//! as with a real disk engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quorate_engine::engine::Visitor;
use quorate_engine::{
    BackgroundJob, BackgroundOps, DeferReason, Engine, EngineError, EngineStats, FetchJob,
    FetchResult, FoundValue, MemoryEngine, OldRecord, PrefetchRequest, Reader, View, WorkKind,
};

use super::state::StateFiles;

/// The number of applied entries after which the engine starts a flush.
const FLUSH_BATCHES: u64 = 40;
/// The number of unflushed entries at which the engine stops accepting more.
const BEHIND_MAX: u64 = 4 * FLUSH_BATCHES;

/// The result of a flush: the index of the last flushed entry, and the new state files.
type FlushResult = Arc<Mutex<Option<(u64, Result<StateFiles, EngineError>)>>>;

#[expect(clippy::struct_excessive_bools, reason = "a stand-in, not a design")]
pub(super) struct SimDiskEngine {
    resident: MemoryLayer,
    state: StateFiles,
    sealed: bool,
    durable: u64,
    epoch: u64,
    flushing: bool,
    wanted: bool,
    full: bool,
    /// Set when the disk is full. The engine then writes nothing until the node requests a retry.
    waits: bool,
    flushes: u64,
    flushed: FlushResult,
    /// Whether this engine is a copy. Only the original starts flushes and collects their results.
    is_copy: bool,
}

struct MemoryLayer {
    content: Box<dyn Engine>,
    known: BTreeSet<Vec<u8>>,
    /// The keys whose existence the engine can confirm without fetching their values, with their
    /// expiry times.
    plain: BTreeMap<Vec<u8>, Option<u64>>,
    all_known: bool,
}

impl MemoryLayer {
    fn knows(&self, key: &[u8]) -> bool {
        self.all_known || self.known.contains(key)
    }
}

impl Reader for MemoryLayer {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        if self.knows(key) { self.content.get(key) } else { Err(DeferReason::NotInMemory.into()) }
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        if self.all_known {
            self.content.visit(from, to, visitor)
        } else {
            Err(DeferReason::NotInMemory.into())
        }
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        let content = self.all_known.then_some(&self.content);
        content.map_or(Err(DeferReason::NotInMemory.into()), |content| {
            content.visit_back(from, to, visitor)
        })
    }
}

impl SimDiskEngine {
    pub(super) fn fresh(state: StateFiles) -> Self {
        Self::new(state, MemoryEngine::new(), false)
    }

    pub(super) fn sealed(state: StateFiles, content: MemoryEngine) -> Self {
        Self::new(state, content, true)
    }

    fn new(state: StateFiles, content: MemoryEngine, sealed: bool) -> Self {
        let durable = content.applied();
        Self {
            resident: MemoryLayer {
                content: Box::new(content),
                known: BTreeSet::new(),
                plain: BTreeMap::new(),
                all_known: !sealed,
            },
            state,
            sealed,
            durable,
            epoch: 0,
            flushing: false,
            wanted: false,
            full: false,
            waits: false,
            flushes: 0,
            flushed: FlushResult::default(),
            is_copy: false,
        }
    }
}

impl Reader for SimDiskEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.resident.content.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.resident.content.visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.resident.content.visit_back(from, to, visitor)
    }
}

impl Engine for SimDiskEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.resident.known.insert(key.to_vec());
        self.resident.plain.remove(key);
        self.resident.content.put(key, value)
    }

    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        self.resident.plain.insert(key.to_vec(), expire_ms);
    }

    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        if !self.resident.knows(key)
            && let Some(expire_ms) = self.resident.plain.get(key)
        {
            return Ok(OldRecord::Plain(*expire_ms));
        }
        self.get(key).map(OldRecord::from)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.resident.known.insert(key.to_vec());
        self.resident.plain.remove(key);
        self.resident.content.delete(key)
    }

    fn set_savepoint(&mut self) -> bool {
        self.resident.content.set_savepoint()
    }

    fn release_savepoint(&mut self) {
        self.resident.content.release_savepoint();
    }

    fn roll_back(&mut self) {
        self.resident.plain.clear();
        self.resident.content.roll_back();
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        self.resident.content.write(applied)
    }

    fn applied(&self) -> u64 {
        self.resident.content.applied()
    }

    fn durable_applied(&self) -> u64 {
        self.durable
    }

    fn view(&self) -> Box<dyn View> {
        self.resident.content.view()
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        self.resident.content.view_within_batch()
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        let MemoryLayer { content, known, plain, all_known } = &self.resident;
        let (content, known, plain) = (content.read_only_copy()?, known.clone(), plain.clone());
        Some(Box::new(Self {
            resident: MemoryLayer { content, known, plain, all_known: *all_known },
            state: self.state.clone(),
            flushed: FlushResult::default(),
            is_copy: true,
            ..*self
        }))
    }

    fn reset(&mut self) {
        self.resident.content.reset();
        self.resident.known.clear();
        self.resident.plain.clear();
        self.resident.all_known = true;
        (self.durable, self.sealed) = (0, false);
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.resident.content.maintain(budget)
    }

    fn stats(&self) -> EngineStats {
        EngineStats { disk_full: self.full, flushes: self.flushes, ..self.resident.content.stats() }
    }

    fn resident(&self) -> &dyn Reader {
        &self.resident
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        Some(self)
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        Some(self)
    }

    fn seal(&mut self, note: &[u8]) -> Result<(), EngineError> {
        self.state = self.state.write(&*self.resident.content.view())?;
        self.state.seal(note)?;
        (self.sealed, self.durable) = (true, self.applied());
        Ok(())
    }

    fn note(&self) -> &[u8] {
        &self.state.note
    }

    fn retire(&mut self) {
        if self.sealed {
            // If the removal fails, the next start removes the state.
            drop(self.state.remove());
        }
    }
}

impl BackgroundOps for SimDiskEngine {
    fn fetch(&mut self, needs: &[PrefetchRequest]) -> Option<FetchJob> {
        // Like the filters of a real engine, this recognizes most keys that do not exist.
        let is_told = |key: &[u8]| key.last().is_none_or(|last| last % 4 > 0);
        let is_absent =
            |key: &[u8]| is_told(key) && matches!(self.resident.content.get(key), Ok(None));
        let is_enough = |need: &PrefetchRequest| match self.resident.plain.get(&need.key) {
            Some(expire_ms) => need.skips_plain(*expire_ms),
            None => need.replaced_at_ms.is_some() && is_absent(&need.key),
        };
        let cold = needs.iter().filter(|need| !self.resident.knows(&need.key) && !is_enough(need));
        let cold: Vec<Vec<u8>> = cold.map(|need| need.key.clone()).collect();
        if cold.is_empty() {
            return None;
        }
        let (epoch, state) = (self.epoch, self.state.clone());
        // A worker thread runs this read at a time that the simulator chooses. The read only
        // verifies the files, because the values are in memory.
        let read = move || match cold.iter().try_for_each(|key| state.probe(key)) {
            Ok(()) => {
                FetchResult::new(epoch, cold.into_iter().map(|key| (key.into(), None)).collect())
            }
            Err(error) => FetchResult::failed(error),
        };
        Some(FetchJob::new(read))
    }

    fn admit(&mut self, fetched: FetchResult) {
        let (epoch, records) = fetched.into_parts();
        if epoch == self.epoch {
            self.resident.known.extend(records.into_iter().map(|(key, _)| key.into_vec()));
        }
    }

    fn take_work(&mut self) -> Option<BackgroundJob> {
        let grown = self.applied() >= self.durable + FLUSH_BATCHES;
        let due = self.sealed && !self.flushing && !self.waits && (grown || self.wanted);
        if !due || self.is_copy || self.applied() == self.durable {
            return None;
        }
        (self.flushing, self.wanted) = (true, false);
        let (view, state) = (self.resident.content.view(), self.state.clone());
        let flushed = Arc::clone(&self.flushed);
        Some(BackgroundJob::new(WorkKind::Flush, move || {
            let written = state.write(&*view);
            *flushed.lock().unwrap_or_else(PoisonError::into_inner) =
                Some((view.applied(), written));
        }))
    }

    fn settle(&mut self) -> Result<(), EngineError> {
        let done = self.flushed.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some((applied, written)) = done else { return Ok(()) };
        self.flushing = false;
        match written {
            // The flushed state was discarded while the flush ran.
            Ok(_) if !self.sealed => {}
            Ok(state) => {
                tracing::info!("the engine has flushed");
                self.state = state;
                self.durable = applied;
                self.epoch += 1;
                self.flushes += 1;
                self.full = false;
                self.resident.known.clear();
                self.resident.all_known = false;
            }
            Err(EngineError::Io(error)) if error.kind() == io::ErrorKind::StorageFull => {
                (self.full, self.waits) = (true, true);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn has_space(&self) -> bool {
        self.applied() < self.durable + BEHIND_MAX || !self.sealed
    }

    fn checkpoint(&mut self) {
        (self.wanted, self.waits) = (true, false);
    }
}
