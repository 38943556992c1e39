//! Schedules the disk engine's background work (flushing, compacting and reopening the tree), and
//! processes the results.

use std::sync::Arc;

use super::DiskEngine;
use super::base::{CompactionParams, CompactionResult, TreeStats, WriteBatch};
use super::cache::RecordCache;
use super::errors::is_full;
use super::marks::PresenceTable;
use super::ranges::LoadedRanges;
use super::throttle::{RUNS_THROTTLED, Throttle};
use super::waste::LoadLevel;
use super::wire::TreeMeta;
use crate::engine::{Engine, EngineError};
use crate::memory::{MemoryEngine, ReclaimQueue};
use crate::work::{BackgroundJob, WorkKind};

/// The result of a piece of work.
pub(super) enum WorkResult {
    Flushed(Result<bool, EngineError>),
    Compacted(Result<CompactionResult, EngineError>),
    /// The result of reopening the tree, which is false if readers prevented it.
    Reopened(Result<bool, EngineError>),
    Loaded(Result<LoadedRanges, EngineError>),
}

/// The result, and the size of the tree after work that may have changed it.
pub(super) type WorkReport = (WorkResult, Option<TreeStats>);

/// The work in progress on other threads.
#[derive(Debug, Default)]
pub(super) struct RunningWork {
    pub(super) flush: bool,
    pub(super) compact: bool,
}

/// Work that is due.
#[derive(Debug, Default)]
pub(super) struct DueWork {
    pub(super) flush: bool,
    pub(super) compaction: bool,
    pub(super) reopening: ReopenState,
    /// A full compaction drops the tombstones as soon as this applied index is durable.
    pub(super) purge_from: Option<u64>,
}

/// Whether the tree must be closed and opened again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum ReopenState {
    #[default]
    No,
    Now,
    /// The tree is reopened at the next [`crate::BackgroundOps::checkpoint`].
    Later,
}

/// The state kept between calls of [`crate::BackgroundOps::tidy`], which come once a second.
#[derive(Debug, Default)]
pub(super) struct TickState {
    /// The number of calls since the last flush that was triggered by a full overlay.
    quiet: u32,
    /// The applied index at the last estimate of how much a flush would free.
    looked_up_to: u64,
    /// The number of tombstones that scans had skipped at the last purge.
    passed_at_purge: u64,
    pub(super) throttle: Throttle,
}

/// All tables are merged, which drops their tombstones, once scans have skipped this many
/// tombstones for each record that the merge must write. The merge then costs less than the scans
/// did.
const PASSED_PER_RECORD: u64 = 16;
/// The fixed cost of a flush and a merge, in records.
const PURGE_RECORDS: u64 = 16 * 1024;

/// After this many calls of `tidy` without a flush of a full overlay, the engine counts as idle and
/// merges tables even for a small gain. It also checks for such a gain at this interval.
const QUIET: u32 = 10;

/// The caches are not resized while their size differs from the target size by at most the target
/// divided by this number.
const TOLERATED_PART: u64 = 8;

/// Whether the disk has space.
#[derive(Debug, Default)]
pub(super) struct DiskSpace {
    /// The disk was full, and nothing has succeeded since.
    pub(super) full: bool,
    /// True while writes are suspended until [`crate::BackgroundOps::checkpoint`] requests a retry.
    pub(super) waits: bool,
    pub(super) is_short: bool,
}

/// The changes that a flush of `overlay` would make.
pub(super) fn changes_in(overlay: &MemoryEngine) -> WriteBatch {
    WriteBatch { view: overlay.view(), records: overlay.stats().records }
}

impl DiskEngine {
    /// Freezes the overlay for the next flush.
    pub(super) fn freeze(&mut self) {
        let frozen = std::mem::take(&mut self.resident.recent);
        self.resident.flushing = Some(frozen);
        self.flushing_applied = self.applied;
        self.wanted.flush = false;
    }

    fn flush_work(&mut self) -> Option<BackgroundJob> {
        let changes = changes_in(self.resident.flushing.as_ref()?);
        self.busy.flush = true;
        let (base, done) = (Arc::clone(&self.base), self.outcomes.0.clone());
        let meta = TreeMeta { applied: self.flushing_applied };
        Some(BackgroundJob::new(WorkKind::Flush, move || {
            let flushed = base.flush(&changes, meta);
            let figures = base.figures();
            drop((changes, base));
            // If the engine was dropped, nobody needs the result.
            drop(done.send((WorkResult::Flushed(flushed.map(|()| true)), Some(figures))));
        }))
    }

    fn compact_work(&mut self) -> BackgroundJob {
        self.busy.compact = true;
        self.wanted.compaction = false;
        let (base, done) = (Arc::clone(&self.base), self.outcomes.0.clone());
        let (is_short, is_quiet) = (self.space.is_short, self.clock.quiet >= QUIET);
        let step = CompactionParams {
            table_bytes: self.options.table_bytes(),
            flush_bytes: self.options.flush_bytes,
            pace: if is_short || is_quiet { LoadLevel::Rest } else { LoadLevel::Busy },
            is_short,
            purges: self.wanted.purge_from.take_if(|index| *index <= self.durable).is_some(),
            recent: self.take_what_may_give_back(),
        };
        let mut work = BackgroundJob::new(WorkKind::Compact, move || {
            // Run only one step. The engine requests the next step unless it was dropped.
            let compacted = base.compact(&step);
            let figures = base.figures();
            drop((step, base));
            drop(done.send((WorkResult::Compacted(compacted), Some(figures))));
        });
        // A step keeps the priority with which it began. On a busy host, a large step at low
        // priority takes so long that it throttles the writes that continue meanwhile.
        work.is_urgent = !is_quiet || self.figures.runs >= RUNS_THROTTLED;
        work
    }

    /// Returns the overlay if the engine is idle and has not yet estimated the space that flushing
    /// it would free.
    fn take_what_may_give_back(&mut self) -> Option<WriteBatch> {
        let is_time = self.clock.quiet >= QUIET && self.clock.looked_up_to < self.applied;
        if !is_time || self.in_batch || self.resident.flushing.is_some() {
            return None;
        }
        self.clock.looked_up_to = self.applied;
        Some(changes_in(&self.resident.recent))
    }

    pub(super) fn tick(&mut self, free_bytes: u64) {
        self.base.note_free(free_bytes);
        self.clock.quiet = self.clock.quiet.saturating_add(1);
        self.wanted.compaction |= self.clock.quiet.is_multiple_of(QUIET);
        self.clock.throttle.on_second();
        let stats = self.stats();
        let passed = stats.passed_records.saturating_sub(self.clock.passed_at_purge);
        if passed > PASSED_PER_RECORD * (stats.records + PURGE_RECORDS) {
            self.clock.passed_at_purge = stats.passed_records;
            self.wanted.purge_from.get_or_insert(self.applied);
            (self.wanted.flush, self.wanted.compaction) = (true, true);
        }
    }

    fn reopen_work(&mut self) -> BackgroundJob {
        (self.busy.flush, self.busy.compact) = (true, true);
        let (base, done) = (Arc::clone(&self.base), self.outcomes.0.clone());
        BackgroundJob::new(WorkKind::Flush, move || {
            let reopened = base.reopen();
            let figures = base.figures();
            drop(base);
            drop(done.send((WorkResult::Reopened(reopened), Some(figures))));
        })
    }

    /// Drops an overlay. Freeing its records is slow, so another thread does that once no view can
    /// add to the garbage.
    pub(super) fn leave(&mut self, overlay: MemoryEngine) {
        self.garbage.push(overlay.reclaim().clone());
        drop(overlay);
    }

    fn leave_work(&mut self) -> Option<BackgroundJob> {
        let at = self.garbage.iter().position(ReclaimQueue::is_alone)?;
        let garbage = self.garbage.swap_remove(at);
        Some(BackgroundJob::new(WorkKind::Flush, move || garbage.finish()))
    }

    /// Resizes the caches to one of `parts` shares. The record and mark caches have fixed sizes, so
    /// resizing empties them. They are therefore kept if their size is nearly right.
    pub(super) fn resize(&mut self, parts: u16) {
        assert!(!self.in_batch, "the marks have the changes of an open batch");
        let (new, old) = (self.whole.part(parts), self.options.cache_bytes);
        self.parts = parts.max(1);
        if new.cache_bytes.abs_diff(old) <= new.cache_bytes / TOLERATED_PART {
            return;
        }
        self.options = new;
        let resident = &mut self.resident;
        let cache =
            std::mem::replace(&mut resident.cache, RecordCache::new(new.record_cache_bytes()));
        let marks = std::mem::replace(&mut resident.marks, PresenceTable::new(new.marks_bytes()));
        self.replaced.push((cache, marks));
        resident.ranges.resize(new.range_cache_bytes());
        self.base.limit_filters(new.filter_bytes());
    }

    /// Returns a job that frees replaced caches or dropped ranges, or that loads ranges.
    fn range_work(&mut self) -> Option<BackgroundJob> {
        if let Some(caches) = self.replaced.pop() {
            return Some(BackgroundJob::new(WorkKind::Flush, move || drop(caches)));
        }
        if let Some(dropped) = self.resident.ranges.take_dropped() {
            return Some(BackgroundJob::new(WorkKind::Flush, move || drop(dropped)));
        }
        let load = (!self.in_batch).then(|| self.resident.ranges.begin_load())??;
        let (state, done) = (self.freeze_all(), self.outcomes.0.clone());
        Some(BackgroundJob::new(WorkKind::Flush, move || {
            let loaded = load.run(&state);
            drop(state);
            drop(done.send((WorkResult::Loaded(loaded), None)));
        }))
    }

    pub(super) fn flushed(&mut self) {
        if let Some(overlay) = self.resident.flushing.take() {
            self.leave(overlay);
        }
        // A flush makes records that were read before it out of date.
        self.resident.held.clear();
        self.resident.base_is_empty.set(false);
        self.durable = self.flushing_applied;
        self.epoch += 1;
        self.flushes += 1;
        self.clock.throttle.on_flushed();
        self.wanted.compaction = true;
    }

    /// Updates the disk's state from the result of some work. A full disk becomes `Ok(false)`
    /// instead of an error, because the records stay in memory.
    fn judge(&mut self, result: Result<bool, EngineError>) -> Result<bool, EngineError> {
        match result {
            Ok(done) => {
                // `full` stays set while a job that found the disk full waits for its retry,
                // because the success of another job does not show that the retry would find space.
                // `full` also stays set if this job did nothing while a flush is pending.
                if done || self.resident.flushing.is_none() {
                    self.space.full = self.space.waits;
                }
                Ok(done)
            }
            Err(EngineError::Io(error)) if is_full(error.kind()) => {
                (self.space.full, self.space.waits) = (true, true);
                self.wanted.reopening = ReopenState::Now;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn next_work(&mut self) -> Option<BackgroundJob> {
        if self.wanted.reopening == ReopenState::Now && !self.busy.flush && !self.busy.compact {
            self.wanted.reopening = ReopenState::No;
            return Some(self.reopen_work());
        }
        if let Some(work) = self.leave_work().or_else(|| self.range_work()) {
            return Some(work);
        }
        if self.space.waits {
            return None;
        }
        if !self.busy.flush && !self.in_batch && self.clock.throttle.may_flush(self.figures.runs) {
            let has_grown = self.has_grown();
            if self.resident.flushing.is_none()
                && (has_grown || self.wanted.flush)
                && self.applied > self.durable
            {
                if has_grown {
                    self.clock.quiet = 0;
                }
                self.freeze();
            }
            if let Some(work) = self.flush_work() {
                return Some(work);
            }
        }
        (self.wanted.compaction && !self.busy.compact).then(|| self.compact_work())
    }

    pub(super) fn take_reports(&mut self) -> Result<(), EngineError> {
        while let Ok((outcome, figures)) = self.outcomes.1.try_recv() {
            if let Some(figures) = figures {
                self.figures = figures;
            }
            match outcome {
                WorkResult::Loaded(loaded) => self.resident.ranges.end_load(loaded?),
                WorkResult::Flushed(result) => {
                    self.busy.flush = false;
                    if self.judge(result)? {
                        self.flushed();
                    }
                }
                WorkResult::Compacted(result) => {
                    self.busy.compact = false;
                    // Compaction continues until a step changes nothing.
                    let wants_flush = result.as_ref().is_ok_and(|step| step.wants_flush);
                    self.wanted.flush |= wants_flush;
                    self.wanted.compaction |= self.judge(result.map(|step| step.is_changed))?;
                }
                WorkResult::Reopened(result) => {
                    (self.busy.flush, self.busy.compact) = (false, false);
                    // A live view prevents reopening the tree. The next flush need not wait for the
                    // reopening: files of a failed flush have other names than those of the next
                    // one, or are written again before any manifest names them.
                    self.wanted.reopening =
                        if result? { ReopenState::No } else { ReopenState::Later };
                }
            }
        }
        Ok(())
    }

    pub(super) fn want_checkpoint(&mut self) {
        self.wanted.flush = true;
        if self.wanted.reopening == ReopenState::Later {
            self.wanted.reopening = ReopenState::Now;
        }
        // Restart compaction, which has stopped if it found the disk full. Otherwise, with many
        // sorted runs, flushes would wait for it forever.
        self.wanted.compaction |= self.space.full;
        self.space.waits = false;
    }
}
