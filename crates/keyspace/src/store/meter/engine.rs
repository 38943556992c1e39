//! Wraps the storage engine with a [`WorkMeter`]. Commands access records only through this
//! wrapper, so every access is counted.

use std::cell::Cell;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use quorate_engine::engine::{OwnedRecord, StepCallback, Visitor};
use quorate_engine::{
    BackgroundOps, DeferReason, Engine, EngineError, EngineStats, FoundValue, OldRecord, Patch,
    Reader, View,
};

use super::{WorkMeter, WorkUnits, records_in, records_to_skip};
use crate::layout::{space, system_space};

/// The maximum memory overhead of a record in addition to its bytes, in an engine or in a reply.
const OVERHEAD_BYTES: usize = 128;

pub(crate) struct MeteredEngine {
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) meter: WorkMeter,
    memory: Option<DryRunMemory>,
}

/// The memory usage of a dry run, whose engine holds only what the dry run has written.
struct DryRunMemory {
    bytes_max: u64,
    /// The engine's memory usage before the dry run.
    base: u64,
    /// An upper bound for what the engine holds. Asking the engine after each record would be too
    /// slow.
    written: Cell<u64>,
    /// The bytes by which long strings have grown. They are counted here because the engine of a
    /// dry run does not allocate the zero padding of an extended string.
    extended: u64,
    /// Bytes of values from the disk that were patched or renamed. Applying the entry will hold
    /// them whole in memory.
    loaded: u64,
    /// The size of the retained replies, plus the data that the current command has read for its
    /// reply.
    replies: Cell<u64>,
    /// True if the current command returns the data that it reads.
    returns_values: bool,
}

impl MeteredEngine {
    pub(crate) fn new(engine: Box<dyn Engine>) -> Self {
        Self { engine, meter: WorkMeter::default(), memory: None }
    }

    /// Makes subsequent commands abort if the dry run would hold more than `bytes_max`.
    pub(crate) fn limit_memory(&mut self, bytes_max: u64) {
        let memory = self.memory.get_or_insert_with(|| DryRunMemory {
            bytes_max,
            base: self.engine.stats().memory_bytes,
            written: Cell::new(0),
            extended: 0,
            loaded: 0,
            replies: Cell::new(0),
            returns_values: false,
        });
        memory.bytes_max = bytes_max;
    }

    #[inline]
    pub(crate) fn memory_max(&self) -> Option<u64> {
        self.memory.as_ref().map(|memory| memory.bytes_max)
    }

    pub(crate) fn growth(&self, exact_from: u64) -> u64 {
        let Some(memory) = &self.memory else { return 0 };
        let bound = memory.written.get() + memory.extended;
        if bound < exact_from { bound } else { self.look_at(memory) + memory.extended }
    }

    pub(crate) fn net_growth(&self) -> Result<u64, EngineError> {
        let size = |key: &[u8], value: usize| key.len() + value + OVERHEAD_BYTES;
        let (mut added, mut replaced, mut records) = (0, 0, 0);
        let (orphan_prefix, mut orphans) = (system_space::orphan_prefix(), Vec::new());
        let is_known = self.engine.visit_changes(&mut |key, before, after| {
            added += after.map_or(0, |value| size(key, value));
            replaced += before.map_or(0, |value| size(key, value));
            records += 2;
            if before.is_none() && after.is_some() && key.starts_with(orphan_prefix.as_slice()) {
                orphans.push(key.to_vec());
            }
        })?;
        // The elements of a removed collection stay until housekeeping clears them, but they are
        // as good as freed. Count no more of them than it takes to offset the added bytes.
        for orphan in orphans {
            let (object, part) = system_space::parts_of_orphan_key(&orphan)?;
            let elements = space::sub(object, part);
            self.engine.visit(elements.as_slice(), &elements.end(), &mut |key, value| {
                (replaced, records) = (replaced + size(key, value.len()), records + 1);
                if replaced < added { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        self.meter.add(WorkUnits { records, excess: records });
        Ok(if is_known { added.saturating_sub(replaced) as u64 } else { u64::MAX })
    }

    /// Begins a command of a dry run. Pass the result to [`MeteredEngine::end_reply`].
    pub(crate) fn begin_reply(&mut self, returns_values: bool) -> u64 {
        let Some(memory) = &mut self.memory else { return 0 };
        memory.returns_values = returns_values;
        memory.replies.get()
    }

    /// Ends a command of a dry run, and stops counting what it read for its reply.
    pub(crate) fn end_reply(&mut self, before: u64) {
        if let Some(memory) = &mut self.memory {
            memory.returns_values = false;
            memory.replies.set(before);
        }
    }

    /// Counts `bytes` towards a dry run's memory, for a reply that stays in memory or for data that
    /// the current command collects.
    pub(crate) fn keep_reply(&self, bytes: usize) -> Result<(), EngineError> {
        self.memory.as_ref().map_or(Ok(()), |memory| self.hold(memory, &memory.replies, bytes))
    }

    fn look_at(&self, memory: &DryRunMemory) -> u64 {
        memory.written.set(self.engine.stats().memory_bytes.saturating_sub(memory.base));
        memory.written.get()
    }

    fn hold(
        &self,
        memory: &DryRunMemory,
        count: &Cell<u64>,
        bytes: usize,
    ) -> Result<(), EngineError> {
        count.update(|held| held + (bytes + OVERHEAD_BYTES) as u64);
        let besides = memory.extended + memory.loaded + memory.replies.get();
        let fits = |written| written + besides <= memory.bytes_max;
        if fits(memory.written.get()) || fits(self.look_at(memory)) {
            return Ok(());
        }
        Err(self.meter.exceed(DeferReason::OverMemory))
    }

    /// Counts a write that the engine has accepted.
    #[inline]
    fn written(&self, bytes: usize) -> Result<(), EngineError> {
        self.memory.as_ref().map_or(Ok(()), |memory| self.hold(memory, &memory.written, bytes))
    }

    /// Counts a record that a command is about to get.
    #[inline]
    fn read(&self, records: u64, bytes: usize) -> Result<(), EngineError> {
        self.meter.spend(records)?;
        match &self.memory {
            Some(memory) if memory.returns_values => self.hold(memory, &memory.replies, bytes),
            _ => Ok(()),
        }
    }

    #[inline]
    fn visit_with(
        &self,
        visitor: Visitor<'_>,
        visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut counted = Ok(());
        visit(&mut |key, value| {
            let bytes = key.len() + value.len();
            if let Err(error) = self.read(1 + records_in(bytes), bytes) {
                counted = Err(error);
                return ControlFlow::Break(());
            }
            visitor(key, value)
        })?;
        counted
    }

    /// Counts the work of `skip`, which skips `before` records and returns the next.
    fn skip_with(
        &self,
        before: usize,
        skip: impl FnOnce() -> Result<Option<OwnedRecord>, EngineError>,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.meter.spend(1 + records_to_skip(before))?;
        let found = skip()?;
        let bytes = found.as_ref().map_or(0, |(key, value)| key.len() + value.len());
        self.read(records_in(bytes), bytes).map(|()| found)
    }

    /// The address and length of the value of `key`, which is being changed. A value from the disk
    /// counts as loaded.
    fn place_of(&mut self, key: &[u8]) -> Result<(Option<usize>, usize), EngineError> {
        let found = self.engine.get(key)?;
        if let (Some(memory), Some(FoundValue::Given(value))) = (&mut self.memory, &found) {
            memory.loaded += value.len() as u64;
        }
        Ok(match found {
            // The engine of a dry run copies only the pages that are changed.
            Some(found @ FoundValue::Patched(_)) => (None, found.len()),
            Some(found) => (Some(found.as_ptr().addr()), found.len()),
            None => (Some(0), 0),
        })
    }
}

impl Reader for MeteredEngine {
    #[inline]
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        let found = self.engine.get(key)?;
        let bytes = found.as_ref().map_or(0, FoundValue::len);
        self.read(1 + self.meter.weight(key, bytes), bytes).map(|()| found)
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.engine.expect(keys);
    }

    fn expect_nth(&self, places: &[(&[u8], usize)]) {
        self.engine.expect_nth(places);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.engine.visit(from, to, visitor))
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.engine.visit_back(from, to, visitor))
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.engine.count(from, to, &mut || self.meter.spend(1).and_then(|()| step()))
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.engine.sum(from, to, &mut || self.meter.spend(1).and_then(|()| step()))
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.skip_with(before, || self.engine.nth(from, to, before))
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        self.skip_with(before, || self.engine.nth_back(from, to, before))
    }
}

impl Engine for MeteredEngine {
    #[inline]
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        let bytes = key.len() + value.len();
        self.meter.spend_write(bytes)?;
        self.engine.put(key, value)?;
        self.written(bytes)
    }

    #[inline]
    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        let bytes = key.len() + value.len();
        self.meter.spend_write(bytes)?;
        self.engine.put_copy(key, value)?;
        self.written(bytes)
    }

    /// The whole value counts, because there is no way to know how much `edit` changes.
    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        self.meter.spend(1)?;
        self.engine.edit(key, edit)?;
        let (_, bytes) = self.place_of(key)?;
        self.meter.add(WorkUnits { records: records_in(bytes), excess: 0 });
        self.written(bytes)
    }

    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        self.meter.spend(1)?;
        let (before, old_bytes) = self.place_of(key)?;
        self.engine.patch(key, patches)?;
        let (after, bytes) = self.place_of(key)?;
        let patched: usize = patches.iter().map(|patch| patch.bytes.len()).sum();
        // If the value has moved, it was copied whole, as happens when a view or a reply shares it.
        let is_copied = after.is_some() && after != before;
        let touched = if is_copied { bytes } else { patched + bytes - old_bytes };
        self.meter.add(WorkUnits { records: records_in(touched), excess: 0 });
        if let Some(memory) = &mut self.memory {
            memory.extended += (bytes - old_bytes) as u64;
        }
        self.written(patched + patches.len() * quorate_engine::patch::PAGE_BYTES)
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        self.meter.spend_write(from.len() + to.len())?;
        if self.memory.is_some() {
            self.place_of(from)?;
        }
        self.engine.rename(from, to)?;
        self.written(from.len() + to.len())
    }

    #[inline]
    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        self.engine.mark_plain(key, expire_ms);
    }

    #[inline]
    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        self.meter.spend(1)?;
        self.engine.replaced(key)
    }

    #[inline]
    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.meter.spend_write(key.len())?;
        self.engine.delete(key)?;
        self.written(key.len())
    }

    fn delete_all(&mut self, keys: &[&[u8]]) -> Result<(), EngineError> {
        let bytes: usize = keys.iter().map(|key| key.len()).sum();
        self.meter.spend(keys.len() as u64 + records_in(bytes))?;
        self.engine.delete_all(keys)?;
        self.written(bytes + keys.len() * OVERHEAD_BYTES)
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
        self.engine.view()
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
}
