//! Serves lookups from the disk engine's in-memory layers: the caches, the key marks, and the
//! overlays of unflushed records.

use std::cell::{Cell, RefCell};

use super::cache::RecordCache;
use super::held::PinnedRecords;
use super::marks::{PresenceMark, PresenceTable};
use super::ranges::RangeCache;
use super::{is_gone, merge};
use crate::engine::{DeferReason, EngineError, FoundValue, OldRecord, Reader, Visitor};
use crate::gaps::GapCache;
use crate::memory::MemoryEngine;
use crate::way::Direction;
use crate::work::{FetchResult, PrefetchRequest};

/// The in-memory layers, which can be read without disk access.
pub(super) struct MemoryLayers {
    pub(super) cache: RecordCache,
    pub(super) ranges: RangeCache,
    pub(super) marks: PresenceTable,
    pub(super) recent: MemoryEngine,
    pub(super) flushing: Option<MemoryEngine>,
    pub(super) held: PinnedRecords,
    pub(super) base_is_empty: Cell<bool>,
    /// Ranges that have no records in these layers or in the tree.
    pub(super) gaps: RefCell<GapCache>,
}

impl Reader for MemoryLayers {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        if let Some(range) = self.ranges.of_key(key) {
            return Ok(range.get(key));
        }
        if let Some(known) = self.cache.get(key) {
            return Ok(known.as_ref().map(FoundValue::Lent));
        }
        match self.recent.get(key)? {
            Some(found) => Ok(Some(found).filter(|value| !is_gone(value))),
            None => self.below_recent(key),
        }
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Back, (from, to), visitor)
    }
}

impl MemoryLayers {
    fn visit_either(
        &self,
        way: Direction,
        range: (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if let Some(whole) = self.ranges.of_keys(range) {
            whole.visit(way, range, visitor);
            return Ok(());
        }
        if !self.base_is_empty.get() {
            self.ranges.miss(range.0);
            return Err(DeferReason::NotInMemory.into());
        }
        let layers: Vec<_> = self.layers().map(|layer| layer as &dyn Reader).collect();
        let known = self.gaps.borrow().known();
        let found = known.visit_around(way, range, |from, to, trail| {
            merge::visit(&layers, None, (from, to), trail, visitor)
        })?;
        self.gaps.borrow_mut().learn(found);
        Ok(())
    }

    fn below_recent(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        if let Some(flushing) = &self.flushing
            && let Some(found) = flushing.get(key)?
        {
            return Ok(Some(found).filter(|value| !is_gone(value)));
        }
        if let Some(held) = self.held.get(key) {
            return Ok(held.as_ref().map(FoundValue::Lent));
        }
        if self.base_is_empty.get() {
            return Ok(None);
        }
        self.ranges.miss(key);
        Err(DeferReason::NotInMemory.into())
    }

    /// Records the gaps that `fetched` discovered, and counts its reads as range cache misses.
    pub(super) fn learn_from(&mut self, fetched: &mut FetchResult) {
        fetched.records.iter().for_each(|(key, _)| self.ranges.miss(key));
        fetched.ranges.iter().for_each(|range| self.ranges.miss(&range.from));
        if let Some(gaps) = fetched.gaps.take() {
            self.gaps.get_mut().admit(gaps);
        }
    }

    /// The overlays, the newest first.
    pub(super) fn layers(&self) -> impl Iterator<Item = &MemoryEngine> {
        std::iter::once(&self.recent).chain(&self.flushing)
    }

    /// Prefetches into the CPU cache the overlay nodes that lookups of `keys` will touch.
    pub(super) fn expect(&self, keys: &[&[u8]]) {
        for layer in self.layers() {
            layer.expect(keys);
        }
    }

    /// Returns what a write needs to know about the record of `key` before replacing or removing
    /// it.
    pub(super) fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        if let Some(range) = self.ranges.of_key(key) {
            return Ok(range.get(key).into());
        }
        if let Some(known) = self.cache.get(key) {
            return Ok(known.as_ref().map(FoundValue::Lent).into());
        }
        // Order matters: only the overlay knows the changes of the open batch. (When there is no
        // tree below, the overlay has no markers for deleted records, and knows everything.)
        if let Some(found) = self.recent.get(key)? {
            return Ok(Some(found).filter(|value| !is_gone(value)).into());
        }
        if self.base_is_empty.get() {
            return self.below_recent(key).map(OldRecord::from);
        }
        match self.marks.of(key) {
            Some(PresenceMark::Plain(expire_ms)) => Ok(OldRecord::Plain(expire_ms)),
            Some(PresenceMark::Absent) => Ok(OldRecord::Absent),
            None => self.below_recent(key).map(OldRecord::from),
        }
    }

    /// True if `need` requires no disk read, because the batch only replaces the key, and the key's
    /// mark says whether the record exists.
    pub(super) fn is_marked_enough(&self, need: &PrefetchRequest) -> bool {
        need.replaced_at_ms.is_some()
            && self.marks.of(&need.key).is_some_and(|mark| match mark {
                PresenceMark::Plain(expire_ms) => need.skips_plain(expire_ms),
                PresenceMark::Absent => true,
            })
    }

    /// True when the record of `key`, or its absence, is known without a search of the overlays.
    pub(super) fn knows_at_once(&self, key: &[u8]) -> bool {
        self.base_is_empty.get()
            || self.ranges.of_key(key).is_some()
            || self.cache.knows(key)
            || self.held.get(key).is_some()
    }

    /// True when an overlay has the newest record of `key`.
    pub(super) fn overrides(&self, key: &[u8]) -> bool {
        self.layers().any(|layer| matches!(layer.get(key), Ok(Some(_))))
    }
}
