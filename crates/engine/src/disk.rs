//! Implements the disk engine, which supports data sets larger than memory and restarts without
//! loading the data.
//!
//! ```text
//!                    cache      records read or written lately, by key
//!                    ranges     collections that are in use, each as a whole
//!                    marks      for far more keys: that the record is absent, or when it expires
//!   puts, deletes ─► recent     an ordered map of what is not durable yet (a memory engine)
//!                    flushing   the one before it, frozen, on its way to the disk
//!                    base       a tree of sorted tables: what is durable, with its applied index
//! ```
//!
//! A lookup checks these layers in order (`marks` only for a write that replaces a record). All
//! layers except the base are in memory, so writes never wait for the device, and a caller that
//! must not block ([`Engine::resident`]) is told when a lookup needs the base. The engine hands
//! flushes, compactions and reads of the base to its owner to run on other threads
//! ([`BackgroundOps::take_work`], [`BackgroundOps::fetch`]).
//!
//! The Raft log is the write-ahead log. When `recent` is large enough, it is frozen in O(1) and
//! written as sorted tables, atomically with its applied index. Only then does
//! [`Engine::durable_applied`] advance, allowing the log to be compacted up to that index. A crash
//! loses the in-memory layers, which the log can restore. A state that has not been sealed (marked
//! complete) is discarded entirely after a crash.
//!
//! A full disk loses no data either: records that could not be flushed stay in memory. Unless a
//! view keeps the tree open, the tree is reopened to remove partially written files. The flush is
//! retried on [`BackgroundOps::checkpoint`]. Until then, [`BackgroundOps::has_space`] returns false
//! once enough unflushed data has accumulated.

mod base;
mod below;
mod cache;
mod errors;
mod factory;
mod held;
mod home;
mod internals;
mod marks;
mod merge;
mod pin;
mod ranges;
mod read_only;
mod resident;
#[cfg(test)]
mod tests;
mod throttle;
mod upkeep;
mod view;
mod waste;
mod wire;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use bytes::{Bytes, BytesMut};

use self::base::{DiskTree, TreeStats};
use self::below::DiskScan;
use self::cache::RecordCache;
pub use self::factory::{DiskFactory, DiskOptions};
use self::held::PinnedRecords;
use self::marks::PresenceTable;
use self::ranges::RangeCache;
use self::read_only::ReadOnlyState;
use self::resident::MemoryLayers;
use self::upkeep::{DiskSpace, DueWork, RunningWork, TickState, WorkReport, changes_in};
use self::view::DiskView;
use self::wire::TreeMeta;
use crate::background::{BackgroundOps, RangeGrouping};
use crate::engine::{
    Engine, EngineError, EngineStats, FoundValue, OldRecord, Reader, View, Visitor,
};
use crate::memory::{MemoryEngine, ReclaimQueue, is_gone};
use crate::patch::Patch;
use crate::read_only::ReadOnlyCopy;
use crate::way::Direction;
use crate::work::{BackgroundJob, FetchJob, FetchResult, PrefetchRequest};

/// Writers must wait once the unflushed data reaches this multiple of the flush size.
const WAITING_MAX: u64 = 3;

/// Numbers the engines of a process, so that data read for one engine is never used by another.
static ENGINES: AtomicU64 = AtomicU64::new(0);

/// The number of keys whose lookups are prefetched together.
const EXPECTED: usize = 16;

/// The overlay is flushed when it takes this many times the flush size of memory, however small its
/// records are. The margin up to [`WAITING_MAX`] is for writes during the flush.
const GROWN_MAX: u64 = 2;
const _: () = assert!(GROWN_MAX < WAITING_MAX);

/// Memory that a record in the overlay takes besides its bytes.
const OVERHEAD_BYTES: u64 = 100;

/// Memory that an overlay takes.
fn weight(overlay: &EngineStats) -> u64 {
    overlay.payload_bytes + overlay.records * OVERHEAD_BYTES
}

/// An engine that keeps its records in sorted tables on disk, with caches and the writes that are
/// not durable yet in memory.
pub struct DiskEngine {
    resident: MemoryLayers,
    base: Arc<DiskTree>,
    /// This engine's share of `whole`, the options that the process divides among `parts` engines.
    options: DiskOptions,
    whole: DiskOptions,
    parts: u16,
    /// Caches that were replaced by a resize, and wait to be freed on another thread.
    replaced: Vec<(RecordCache, PresenceTable)>,
    /// The memory of dropped overlays that is still to be freed. Each queue stays here as long as a
    /// view may add to it.
    garbage: Vec<ReclaimQueue>,
    applied: u64,
    durable: u64,
    /// The applied index that the flush in progress will make durable.
    flushing_applied: u64,
    in_batch: bool,
    busy: RunningWork,
    wanted: DueWork,
    space: DiskSpace,
    clock: TickState,
    /// Increases whenever the on-disk tree or the engine's state changes, which may make previously
    /// fetched records stale.
    epoch: u64,
    flushes: u64,
    figures: TreeStats,
    outcomes: (mpsc::Sender<WorkReport>, mpsc::Receiver<WorkReport>),
    note: Vec<u8>,
    failed: Option<EngineError>,
    waited_reads: Cell<u64>,
    /// True while the engine is on another thread and a read-only copy serves its reads. Disk reads
    /// by the engine then delay no client.
    is_away: Cell<bool>,
    /// Counts the views: each of them holds a clone.
    views: Arc<()>,
}

impl fmt::Debug for DiskEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskEngine")
            .field("base", &self.base)
            .field("applied", &self.applied)
            .field("durable", &self.durable)
            .finish_non_exhaustive()
    }
}

impl DiskEngine {
    fn new(base: DiskTree, meta: TreeMeta, whole: DiskOptions, parts: u16) -> Self {
        let options = whole.part(parts);
        let note = base.home().note();
        let figures = base.figures();
        Self {
            resident: MemoryLayers {
                cache: RecordCache::new(options.record_cache_bytes()),
                ranges: RangeCache::new(options.range_cache_bytes()),
                marks: PresenceTable::new(options.marks_bytes()),
                recent: MemoryEngine::new(),
                flushing: None,
                held: PinnedRecords::default(),
                base_is_empty: Cell::new(base.is_empty()),
                gaps: RefCell::default(),
            },
            base: Arc::new(base),
            options,
            whole,
            parts,
            replaced: Vec::new(),
            garbage: Vec::new(),
            applied: meta.applied,
            durable: meta.applied,
            flushing_applied: 0,
            in_batch: false,
            busy: RunningWork::default(),
            wanted: DueWork { compaction: true, ..DueWork::default() },
            space: DiskSpace::default(),
            clock: TickState::default(),
            // Each engine starts at an epoch that no other engine in the process reaches.
            epoch: ENGINES.fetch_add(1, Ordering::Relaxed) << 40,
            flushes: 0,
            figures,
            outcomes: mpsc::channel(),
            note,
            failed: None,
            waited_reads: Cell::new(0),
            is_away: Cell::new(false),
            views: Arc::new(()),
        }
    }

    /// Bytes in memory that are not durable yet.
    fn waiting_bytes(&self) -> u64 {
        self.resident.layers().map(|layer| weight(&layer.stats())).sum()
    }

    /// Returns true if the overlay should be flushed: its records fill a table, or it uses most of
    /// its memory allowance. Many small records reach the memory limit long before they fill a
    /// table. Without that limit, memory could be full ([`BackgroundOps::has_space`]) with no flush
    /// in progress to free some.
    fn has_grown(&self) -> bool {
        let recent = self.resident.recent.stats();
        let flush_bytes = self.options.flush_bytes;
        recent.payload_bytes >= flush_bytes || weight(&recent) >= GROWN_MAX * flush_bytes
    }

    /// Replaces the on-disk tree. The old tree stays alive as long as views use it.
    fn replace_base(&mut self, base: DiskTree) {
        self.base.home().retire();
        self.base = Arc::new(base);
        // Discard the results of background jobs that still work on the old tree.
        (self.busy, self.outcomes) = (RunningWork::default(), mpsc::channel());
        self.resident.ranges.end_load(Vec::new());
        (self.wanted, self.space) = (DueWork::default(), DiskSpace::default());
        self.resident.base_is_empty.set(true);
        self.figures = self.base.figures();
        self.note.clear();
    }

    /// Returns the entries of `needs` that can't be resolved from memory.
    fn missing(&self, needs: &[PrefetchRequest]) -> Vec<PrefetchRequest> {
        let mut missing = Vec::new();
        let is_open = |need: &&PrefetchRequest| {
            !self.resident.knows_at_once(&need.key) && !self.resident.is_marked_enough(need)
        };
        let needs: Vec<_> = needs.iter().filter(is_open).collect();
        for needs in needs.chunks(EXPECTED) {
            self.resident.expect(&needs.iter().map(|need| &*need.key).collect::<Vec<_>>());
            let unknown = needs.iter().filter(|need| !self.resident.overrides(&need.key));
            missing.extend(unknown.copied().cloned());
        }
        missing
    }

    /// Removes from `missing` the keys that certainly don't exist, and records their absence: as a
    /// mark if the batch only replaces the key, and in the record cache otherwise. The filters in
    /// memory prove the absence of most new keys. Returns true if a mark or a record was evicted.
    fn record_absent(&mut self, missing: &mut Vec<PrefetchRequest>) -> bool {
        // The marks do not yet reflect the changes of an open batch.
        if missing.is_empty() || self.in_batch {
            return false;
        }
        let is_absent = |need: &mut PrefetchRequest| self.base.lacks(&need.key);
        let MemoryLayers { marks, cache, .. } = &mut self.resident;
        let mut has_evicted = false;
        for PrefetchRequest { key, replaced_at_ms } in missing.extract_if(.., is_absent) {
            has_evicted |= if replaced_at_ms.is_some() {
                marks.mark_absent(&key)
            } else {
                cache.admit_absent(&key)
            };
        }
        has_evicted
    }

    /// Returns whether memory can prove that no layer below the newest overlay contains `key`.
    fn is_absent_below(&self, key: &[u8]) -> Result<bool, EngineError> {
        let flushing = self.resident.flushing.as_ref();
        Ok(self.base.lacks(key) && flushing.map_or(Ok(None), |layer| layer.get(key))?.is_none())
    }

    fn visit_either(
        &self,
        way: Direction,
        range: (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if let Some(whole) = self.resident.ranges.of_keys(range) {
            whole.visit(way, range, visitor);
            return Ok(());
        }
        let layers: Vec<_> = self.resident.layers().map(|layer| layer as &dyn Reader).collect();
        let pin = self.base.pin();
        let mut has_read = false;
        let known = self.resident.gaps.borrow().known();
        let visited = known.visit_around(way, range, |from, to, trail| {
            let held = self.resident.held.range(way, from, to);
            let mut below = DiskScan::new(&pin, held, way, (from, to));
            let visited = merge::visit(&layers, Some(&mut below), (from, to), trail, visitor);
            has_read |= below.has_read();
            visited
        });
        if has_read {
            self.resident.ranges.miss(range.0);
            self.note_wait();
        }
        self.resident.gaps.borrow_mut().learn(visited?);
        Ok(())
    }

    /// Returns a view of the current state, which must be between batches.
    fn freeze_all(&self) -> DiskView {
        assert!(!self.in_batch, "a view in the middle of a batch would show half of it");
        self.freeze_as_it_is()
    }

    fn freeze_as_it_is(&self) -> DiskView {
        let layers = self.resident.layers().filter_map(MemoryEngine::view_within_batch).collect();
        let (at, known) = ((self.applied, self.epoch), self.resident.gaps.borrow().known());
        DiskView::new(layers, self.base.pin(), at, known, Arc::clone(&self.views))
    }

    /// Counts a read that blocked the engine's own thread on the disk.
    fn note_wait(&self) {
        self.waited_reads.set(self.waited_reads.get() + u64::from(!self.is_away.get()));
    }

    /// Brings the value of `key` into the overlay, and returns the overlay so that the caller can
    /// change the value in place.
    fn overlay_with(&mut self, key: &[u8]) -> Result<&mut MemoryEngine, EngineError> {
        self.check_failed()?;
        let is_recent = self.resident.recent.get(key)?.is_some_and(|value| !is_gone(&value));
        if !is_recent {
            let value = self.get(key)?.map_or_else(BytesMut::new, |found| BytesMut::from(&*found));
            self.put(key, value.freeze())?;
        }
        self.in_batch = true;
        // Order matters: the cache must not own the value too, or it could not be changed in place.
        // Lookups still find the value in the overlay.
        self.resident.cache.forget(key);
        self.resident.ranges.forget(key);
        self.resident.marks.change(key);
        Ok(&mut self.resident.recent)
    }

    fn check_failed(&mut self) -> Result<(), EngineError> {
        self.failed.take().map_or(Ok(()), Err)
    }
}

impl Reader for DiskEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        match self.resident.get(key) {
            Err(EngineError::Deferred(_)) => {
                self.note_wait();
                Ok(self.base.get(key)?.map(FoundValue::Given))
            }
            known => known,
        }
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.resident.recent.expect(keys);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Back, (from, to), visitor)
    }
}

impl Engine for DiskEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.check_failed()?;
        self.in_batch = true;
        self.resident.gaps.get_mut().put(key);
        self.resident.cache.put(key, value.len(), || value.clone());
        self.resident.ranges.change(key, || Some(value.clone()));
        self.resident.marks.change(key);
        self.resident.recent.put(key, value)
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.check_failed()?;
        self.in_batch = true;
        self.resident.gaps.get_mut().put(key);
        self.resident.cache.put(key, value.len(), || Bytes::copy_from_slice(value));
        self.resident.ranges.change(key, || Some(Bytes::copy_from_slice(value)));
        self.resident.marks.change(key);
        self.resident.recent.put_copy(key, value)
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        self.overlay_with(key)?.edit(key, edit)
    }

    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        self.overlay_with(key)?.patch(key, patches)
    }

    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        self.resident.marks.mark(key, expire_ms);
    }

    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        match self.resident.replaced(key) {
            Err(EngineError::Deferred(_)) => {
                self.note_wait();
                Ok(self.base.get(key)?.map(FoundValue::Given).into())
            }
            known => known,
        }
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.in_batch = true;
        self.resident.cache.forget(key);
        self.resident.ranges.change(key, || None);
        self.resident.marks.change(key);
        if self.resident.base_is_empty.get() && self.resident.flushing.is_none() {
            return self.resident.recent.delete(key);
        }
        // Queue elements are often added and deleted between two flushes. Their tombstones would
        // hide nothing, and every scan would have to skip them.
        if self.is_absent_below(key)? {
            // The next write of the key must not wait for the device to learn that it is absent.
            if self.resident.ranges.of_key(key).is_none() {
                self.resident.cache.admit(key.into(), None);
            }
            // Correct the key's mark now: no tombstone will hide the old mark, and the cache may
            // forget at any time that the key is absent.
            self.resident.marks.turn_absent(key);
            return self.resident.recent.delete(key);
        }
        self.resident.recent.put_tombstone(key);
        Ok(())
    }

    fn set_savepoint(&mut self) -> bool {
        self.resident.recent.set_savepoint()
    }

    fn release_savepoint(&mut self) {
        self.resident.recent.release_savepoint();
    }

    /// Restores the overlay's records. The caches, marks and gaps only need to forget the changed
    /// keys.
    fn roll_back(&mut self) {
        let MemoryLayers { recent, cache, ranges, marks, gaps, .. } = &mut self.resident;
        recent.roll_back_telling(|key| {
            cache.forget(key);
            ranges.forget(key);
            marks.change(key);
            gaps.get_mut().put(key);
        });
        marks.end_batch();
        self.in_batch = false;
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        assert!(
            applied > self.applied,
            "entry {applied} after {}: applied twice, or backwards",
            self.applied
        );
        self.check_failed()?;
        self.resident.recent.write(applied)?;
        self.resident.marks.end_batch();
        self.resident.gaps.get_mut().end_batch();
        self.applied = applied;
        self.in_batch = false;
        Ok(())
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn durable_applied(&self) -> u64 {
        self.durable
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(self.freeze_all())
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        Some(Box::new(self.freeze_as_it_is()))
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        let copy = ReadOnlyCopy::new(ReadOnlyState::of(self)?, self);
        self.is_away.set(true);
        Some(Box::new(copy))
    }

    fn reset(&mut self) {
        if !self.base.is_empty() || self.busy.flush || self.busy.compact {
            match self.base.successor() {
                Ok(base) => self.replace_base(base),
                // The next put or write reports the error. The delay loses nothing, because this
                // call discards the state anyway.
                Err(error) => self.failed = Some(error),
            }
        }
        let before = std::mem::take(&mut self.resident.recent);
        for overlay in self.resident.flushing.take().into_iter().chain([before]) {
            self.leave(overlay);
        }
        self.resident.held.clear();
        self.resident.cache.clear();
        self.resident.ranges.begin(self.resident.ranges.grouping(), None);
        self.resident.marks.clear();
        self.resident.gaps.get_mut().clear();
        (self.applied, self.durable) = (0, 0);
        self.in_batch = false;
        self.epoch += 1;
    }

    fn maintain(&mut self, budget: usize) -> bool {
        let more = self.resident.recent.maintain(budget);
        // This is a fallback: nearly always a worker thread frees the garbage first (`leave_work`).
        let Some(at) = self.garbage.iter().position(ReclaimQueue::is_alone) else { return more };
        if self.garbage.get(at).is_some_and(|garbage| !garbage.work(budget)) {
            self.garbage.swap_remove(at);
        }
        more || self.garbage.iter().any(ReclaimQueue::is_alone)
    }

    fn stats(&self) -> EngineStats {
        let TreeStats { bytes: disk_bytes, long_value_bytes, records: disk_records, runs } =
            self.figures;
        let recent: Vec<_> = self.resident.layers().map(MemoryEngine::stats).collect();
        let layers: u64 = recent.iter().map(|layer| layer.memory_bytes).sum();
        let garbage: u64 = self.garbage.iter().map(ReclaimQueue::memory_bytes).sum();
        let views = Arc::strong_count(&self.views) as u64 - 1;
        EngineStats {
            records: disk_records + recent.iter().map(|layer| layer.records).sum::<u64>(),
            estimated: true,
            payload_bytes: disk_bytes + recent.iter().map(|layer| layer.payload_bytes).sum::<u64>(),
            memory_bytes: layers
                + garbage
                + self.resident.cache.bytes()
                + self.resident.ranges.bytes()
                + self.resident.marks.bytes()
                + self.base.cached_bytes(self.parts),
            waiting_bytes: if views == 0 { garbage } else { 0 },
            held_bytes: if views == 0 {
                0
            } else {
                garbage + recent.iter().map(|layer| layer.held_bytes).sum::<u64>()
            },
            views,
            reclaimable: self.resident.recent.stats().reclaimable
                + self.garbage.iter().map(ReclaimQueue::waiting).sum::<u64>(),
            disk_bytes,
            long_value_bytes,
            disk_full: self.space.full,
            flushes: self.flushes,
            runs,
            waited_reads: self.waited_reads.get(),
            passed_records: self.resident.gaps.borrow().passed(),
        }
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
        assert!(!self.in_batch && !self.busy.flush, "a state is sealed at rest");
        self.base.end_filling()?;
        while self.base.lacks_meta() || self.applied > self.durable {
            if self.resident.flushing.is_none() {
                self.freeze();
            }
            let frozen = self.resident.flushing.as_ref().map(changes_in);
            let meta = TreeMeta { applied: self.flushing_applied };
            frozen.map_or(Ok(()), |changes| self.base.flush(&changes, meta))?;
            self.flushed();
        }
        self.base.home().seal(note)?;
        self.figures = self.base.figures();
        self.note = note.to_vec();
        Ok(())
    }

    fn note(&self) -> &[u8] {
        &self.note
    }

    fn retire(&mut self) {
        self.base.home().retire();
    }
}

impl BackgroundOps for DiskEngine {
    fn fetch(&mut self, needs: &[PrefetchRequest]) -> Option<FetchJob> {
        let mut missing = self.missing(needs);
        if self.record_absent(&mut missing) {
            // Check again, because the evicted mark or record may belong to a key in `needs`.
            missing = self.missing(needs);
        }
        let mut missing: Vec<_> = missing.into_iter().map(|need| need.key).collect();
        let bytes_max = self.options.held_bytes_max();
        if missing.is_empty() || self.resident.held.bytes() >= bytes_max {
            return None;
        }
        // Neighbours share blocks, so sorted keys need fewer reads.
        missing.sort_unstable();
        missing.dedup();
        let (base, epoch) = (Arc::clone(&self.base), self.epoch);
        Some(FetchJob::new(move || {
            let mut fetched = FetchResult { epoch, ..FetchResult::default() };
            let mut bytes = 0;
            for key in missing {
                if bytes >= bytes_max {
                    break;
                }
                match base.get(&key) {
                    Ok(value) => {
                        bytes += value.as_ref().map_or(0, |value| value.len() as u64);
                        fetched.records.push((key.into(), value));
                    }
                    Err(error) => {
                        fetched.failed = Some(error);
                        break;
                    }
                }
            }
            fetched
        }))
    }

    fn group_keys(&mut self, grouping: RangeGrouping) -> Result<(), EngineError> {
        let last = self.freeze_all().last(&[grouping.space], &[grouping.space + 1])?;
        self.resident.ranges.begin(Some(grouping), last.as_ref().map(|(key, _)| key.as_slice()));
        Ok(())
    }

    fn has_range_of(&self, key: &[u8]) -> bool {
        self.resident.ranges.of_key(key).is_some()
    }

    fn admit(&mut self, mut fetched: FetchResult) {
        self.resident.learn_from(&mut fetched);
        // The cache must not admit stale records. A key that was written since the read is detected
        // in the in-memory overlay, but only if no flush has ended meanwhile.
        if fetched.epoch != self.epoch {
            return;
        }
        let mut records = fetched.records;
        for records in records.chunks_mut(EXPECTED) {
            self.resident.expect(&records.iter().map(|(key, _)| &**key).collect::<Vec<_>>());
            for (key, value) in records {
                if !self.resident.cache.knows(key) && !self.resident.overrides(key) {
                    // Copied, because memory that another thread has allocated would keep that
                    // thread's whole arena alive.
                    self.resident.cache.admit(Box::from(&**key), value.take());
                }
            }
        }
    }

    fn hold(&mut self, mut fetched: FetchResult) -> bool {
        self.resident.learn_from(&mut fetched);
        let valid = fetched.epoch == self.epoch;
        if valid {
            self.resident.held.take(fetched);
        }
        valid
    }

    fn release(&mut self) {
        self.resident.held.clear();
    }

    fn take_work(&mut self) -> Option<BackgroundJob> {
        self.next_work()
    }

    fn settle(&mut self) -> Result<(), EngineError> {
        self.is_away.set(false);
        self.take_reports()
    }

    fn has_space(&self) -> bool {
        let bytes_max = WAITING_MAX * self.options.flush_bytes;
        self.waiting_bytes() <= self.clock.throttle.buffer_bytes(self.figures.runs, bytes_max)
    }

    fn checkpoint(&mut self) {
        self.want_checkpoint();
    }

    fn save_space(&mut self, is_short: bool) {
        self.wanted.compaction |= is_short && !self.space.is_short;
        self.space.is_short = is_short;
    }

    fn keep_to(&mut self, parts: u16) {
        self.resize(parts);
    }

    fn tidy(&mut self, free_bytes: u64) {
        self.tick(free_bytes);
    }
}
