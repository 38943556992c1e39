//! Divides the volume's space between the log and the state, so that the log can always be
//! compacted.
//!
//! ```text
//!   memory engine   | newest snapshot | space for the next one | log ...... |
//!   disk engine     | (the engine)    | space to merge tables  | log ...... |
//! ```
//!
//! Compacting the log requires a snapshot. If the log used up the space for that snapshot, the disk
//! would stay full no matter how many keys were deleted, so the log is compacted before that
//! happens. If the state leaves too little space for the log, writes that may grow the state are
//! rejected.

use std::time::Duration;

use quorate_api::size;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Group, Index, SnapshotMetadata};
use quorate_engine::EngineStats;
use quorate_env::Mono;

use crate::context::disk_state::DiskObservations;
use crate::context::effects::FatalError;
use crate::context::local::{ReplicaContext, reserve};
use crate::context::memory_share::MemoryBudget;

/// The pause before a snapshot or flush is retried after a failure, such as a full disk.
pub(crate) const RETRY: Duration = Duration::from_secs(5);

/// The pause between two warnings that the disk is too small.
const TOLD_EVERY: Duration = Duration::from_secs(60);
/// The volume's size divided by this is left for directories and file system metadata.
const SPARED_PART: u64 = 64;
/// The log needs space for at least this many segments of the smallest size: one in use, one spare,
/// and the segments that will be removed when a running snapshot completes.
const SEGMENTS_MIN: u64 = 6;
/// The log gets at least the state's size divided by this. A smaller log would cause a snapshot
/// every few writes.
const LOG_PART_MIN: u64 = 8;
/// The log retained for lagging members or the archive may use this many quarters of the log's disk
/// space. With more, writes would have to wait for log compaction.
const KEPT_QUARTERS: u64 = 3;
/// The approximate memory that the log's index uses for each entry.
const INDEX_BYTES: u64 = 64;
/// How long writes that add data wait for a disk engine to reclaim dead data before they fail.
const SPARED_WITHIN: Duration = Duration::from_secs(2);
/// The division of the volume is recomputed after this many bytes of applied entries. Within one
/// tick, large values could otherwise fill the space reserved for the next snapshot.
const DIVIDED_EVERY_BYTES: u64 = 512 * 1024;
/// The overhead of a snapshot, and of each record in it.
const HEAD_BYTES: u64 = 64 * 1024;
const RECORD_BYTES: u64 = 9;
/// Checksums take at most the size of a snapshot divided by this.
const SUMS_PART: u64 = 8 * 1024;
/// A disk engine needs `FLUSHES_BYTES` to flush its memory, and the size of its files divided by
/// `MERGED_PART` to merge them. It reclaims dead data by merging all files.
const FLUSHES_BYTES: u64 = 64 * 1024 * 1024;
const MERGED_PART: u64 = 2;

/// The disk space that the state needs, excluding the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StateSpaceEstimate {
    /// The bytes that the next snapshot or flush must write before the log can be compacted.
    next: u64,
    /// The measured size of the existing files, which stay on disk until `next` is written.
    last: u64,
    /// The size of the snapshot file that replaces the existing one. 0 for a disk engine.
    then: u64,
    /// The minimum disk space for the log.
    log_min: u64,
}

impl StateSpaceEstimate {
    /// The space needed by a state that is saved as snapshot files. The newest file has `last`
    /// bytes.
    pub(crate) fn in_files(stats: &EngineStats, last: u64, log_min: u64) -> Self {
        let next = snapshot_bytes(stats);
        Self { next, last, then: next, log_min: log_min.max(next / LOG_PART_MIN) }
    }

    /// The space needed by a state that its engine flushes.
    pub(crate) fn in_engine(stats: &EngineStats, volume: u64, log_min: u64) -> Self {
        let next = stats.disk_bytes / MERGED_PART + FLUSHES_BYTES.min(volume / 8);
        Self { next, last: stats.disk_bytes, then: 0, log_min }
    }

    fn divide(self, volume: u64) -> LogSpaceBudget {
        let left = |last: u64| {
            let taken = self.next.saturating_add(last).saturating_add(volume / SPARED_PART);
            volume.saturating_sub(taken)
        };
        // The next snapshot will replace the last one, so the log must fit beside the larger of
        // them.
        let is_short = left(self.last.max(self.then)) < self.log_min;
        LogSpaceBudget { log_bytes: left(self.last), is_short }
    }
}

/// Some file systems free a removed file only at their next commit, so a measurement of the
/// available space can be too low. The largest measurement is therefore used for between one and
/// two times this duration.
const FREED_WITHIN: Duration = Duration::from_secs(20);

/// A measurement of the disk space for the log and the snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// The free bytes on the volume.
    pub free: u64,
    /// The bytes that the log and the snapshots occupy.
    pub used: u64,
}

impl DiskUsage {
    /// The space that is available for log and snapshots.
    pub fn bytes(self) -> u64 {
        self.free.saturating_add(self.used)
    }
}

/// The largest recent measurement of the available disk space: see [`FREED_WITHIN`].
#[derive(Clone, Copy, Debug, Default)]
struct PeakFreeSpace {
    since: Mono,
    now: u64,
    before: u64,
}

impl PeakFreeSpace {
    fn note(&mut self, bytes: u64, now: Mono) {
        if now.since(self.since) > FREED_WITHIN {
            (self.since, self.before, self.now) = (now, self.now, 0);
        }
        self.now = self.now.max(bytes);
    }

    fn bytes(self) -> u64 {
        self.now.max(self.before)
    }
}

/// The log's share of the disk space, after the state's needs are subtracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogSpaceBudget {
    pub(crate) log_bytes: u64,
    /// True if the state leaves less than the minimum space for the log.
    pub(crate) is_short: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DiskSpaceAllocator {
    volume: PeakFreeSpace,
    /// The free bytes at the last measurement.
    pub(crate) free_bytes: u64,
    told_at: Option<Mono>,
    log_budget: Option<LogSpaceBudget>,
    /// The total bytes of applied entries when `log_budget` was computed.
    divided_at_bytes: u64,
    /// Since when the files of a disk engine, including deleted data that is not reclaimed yet,
    /// have been too large for the volume.
    spares_since: Option<Mono>,
    /// True while writes wait briefly for the disk engine to reclaim space.
    pub(crate) is_sparing: bool,
    /// Since when the log has been full with no snapshot in progress that would allow compaction.
    pub(crate) uncut_since: Option<Mono>,
    pub(crate) is_stuck: bool,
    /// When this node last forced a snapshot that frees little space, only to compact the log.
    pub(crate) forced_at: Option<Mono>,
    /// When this node last refused the leader's snapshot because it had no disk space for it.
    pub(crate) no_space_at: Option<Mono>,
    /// Lagging members need the entries after this index (see `storage::snapshots::catching_up`).
    pub(crate) kept_after: Option<Index>,
    /// The last archived index. Later entries are retained for the log archive.
    pub(crate) archived: Option<Index>,
    /// True if `kept_after` or `archived` made the last compaction retain more entries than usual.
    is_cut_short: bool,
    /// The last index of a member that needs a snapshot instead of the later entries. The log is
    /// compacted beyond this index, which makes Raft send the snapshot.
    pub(crate) cut_beyond: Option<Index>,
    pub(crate) disks: DiskObservations,
}

impl DiskSpaceAllocator {
    /// Starts from the space that was measured at startup.
    pub(crate) fn new(measured: DiskUsage, engine_bytes: u64, now: Mono) -> Self {
        let mut disk_share = Self::default();
        disk_share.note(measured, engine_bytes, now);
        disk_share
    }

    /// Records a measurement of the volume. `engine_bytes` is the size of the engine's files.
    pub(crate) fn note(&mut self, measured: DiskUsage, engine_bytes: u64, now: Mono) {
        self.volume.note(measured.bytes().saturating_add(engine_bytes), now);
        self.free_bytes = measured.free;
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_budget.map_or(u64::MAX, |log_budget| log_budget.log_bytes)
    }

    /// True when the state leaves too little disk space for the log, or for the snapshot that log
    /// compaction requires.
    pub(crate) fn is_short(&self) -> bool {
        self.is_stuck || (self.takes_too_much() && !self.is_sparing)
    }

    /// True when the state leaves too little disk space for the log, perhaps only because of
    /// deleted data that is not reclaimed yet.
    pub(crate) fn takes_too_much(&self) -> bool {
        self.log_budget.is_some_and(|log_budget| log_budget.is_short)
    }

    /// True when so many bytes of entries were applied that the division of disk space between the
    /// state and the log must be recomputed.
    pub(crate) fn is_outdated(&self, entry_bytes: u64) -> bool {
        entry_bytes.abs_diff(self.divided_at_bytes) >= DIVIDED_EVERY_BYTES
    }

    /// True when this node recently had no space for the leader's snapshot. The leader keeps
    /// retrying.
    pub(crate) fn has_refused_snapshot(&self, now: Mono) -> bool {
        self.no_space_at.is_some_and(|at| now.since(at) < 2 * RETRY)
    }
}

/// An upper bound for the size of a snapshot of this state.
pub(crate) fn snapshot_bytes(stats: &EngineStats) -> u64 {
    let records = stats.payload_bytes + RECORD_BYTES * stats.records;
    records + records / SUMS_PART + HEAD_BYTES
}

/// Disk space accounting and log compaction.
impl ReplicaContext {
    /// Recomputes how the volume is divided between the state and the log. `state` computes the
    /// state's needs from the engine's statistics, the volume's size and the minimum log size.
    pub(crate) fn divide_volume(
        &mut self,
        state: impl FnOnce(&EngineStats, u64, u64) -> StateSpaceEstimate,
    ) {
        // Update this shard's share of the volume now: the share grows with the shard's data, which
        // may double between two measurements of the volume.
        if let Some(part) = self.memory_share.as_ref().and_then(MemoryBudget::volume) {
            self.disk_share.note(part, 0, self.now());
        }
        let (volume, now) = (self.disk_share.volume.bytes(), self.now());
        let stats = self.keyspace().engine().stats();
        let log_budget =
            state(&stats, volume, SEGMENTS_MIN * self.log.borrow().least_bytes()).divide(volume);
        let share = &mut self.disk_share;
        (share.log_budget, share.divided_at_bytes) = (Some(log_budget), self.machine.entry_bytes);
        share.spares_since = self.machine.background().and_then(|background| {
            background.save_space(log_budget.is_short);
            log_budget.is_short.then(|| share.spares_since.unwrap_or(now))
        });
        share.is_sparing = share.spares_since.is_some_and(|since| now.since(since) < SPARED_WITHIN);
        if share.is_short() && share.told_at.is_none_or(|at| now.since(at) > TOLD_EVERY) {
            share.told_at = Some(now);
            tracing::warn!(
                state_bytes = stats.payload_bytes,
                volume_bytes = volume,
                "the disk is too small for more data: only writes that free space are accepted. \
                 The data has {}, the volume {}",
                size::rounded(stats.payload_bytes),
                size::rounded(volume),
            );
        }
        if share.is_sparing {
            self.start_engine_work();
        }
    }

    /// Returns the part of this replica's disk space that the state leaves for the log.
    pub fn log_bytes_max(&self) -> u64 {
        self.disk_share.log_bytes()
    }

    /// Returns the limits, in bytes and in entries, on the log retained for a member or the
    /// archive.
    pub fn log_kept_max(&self) -> (u64, u64) {
        let entries =
            self.settings.share.of_u64(reserve(self.settings.live.max_memory_bytes)) / INDEX_BYTES;
        (self.disk_share.log_bytes() / 4 * KEPT_QUARTERS, entries)
    }

    /// True when the entries after `index` are within the limits for the retained log.
    pub(crate) fn can_keep(&self, index: Index) -> bool {
        let (bytes_max, entries_max) = self.log_kept_max();
        self.group().is_some_and(|group| {
            group.log_bytes_since(index) <= bytes_max
                && group.last().0.0.saturating_sub(index.0) <= entries_max
        })
    }

    /// Returns the index after which entries are retained for the archive. Returns `None` if those
    /// entries exceed the retention limits, because writes never wait for the archive.
    fn kept_for_archive(&self) -> Option<Index> {
        let after = self.disk_share.archived?.max(self.group()?.first().prev());
        (self.can_keep(after) && !planted::is(PlantedBug::LogCutBeforeArchive)).then_some(after)
    }

    /// Drops the entries up to `durable` that were kept for members or the archive and are no
    /// longer needed. If the log is full, or the leader's snapshot needs the space, all entries up
    /// to `durable` are dropped.
    pub(crate) fn cut_what_is_kept(&mut self, durable: Index) -> Result<(), FatalError> {
        let ends = self.log.borrow().is_disk_full()
            || self.log.borrow().is_limited()
            || self.disk_share.has_refused_snapshot(self.now());
        let is_asked_for = self.snapshot_asked_after().is_some_and(|index| index < durable);
        match &mut self.group {
            Some(group) if ends && group.first() <= durable => {
                group.compact(durable).map_err(|error| FatalError(error.to_string()))
            }
            _ if self.disk_share.is_cut_short || is_asked_for => self.cut_log(durable),
            _ => Ok(()),
        }
    }

    /// Returns the last index of a member that has asked for a snapshot, while Raft would still
    /// send entries to that member.
    pub(crate) fn snapshot_asked_after(&self) -> Option<Index> {
        let group = self.group()?;
        self.disk_share.cut_beyond.filter(|index| group.reaches_back_to(*index))
    }

    /// Compacts the log after the state has become durable up to `index`. Retains the entries that
    /// lagging members or the archive may need.
    pub(crate) fn cut_log(&mut self, index: Index) -> Result<(), FatalError> {
        // Limit the retained bytes too, so that large values do not fill the disk.
        let bytes_kept = (self.settings.snapshot_log_bytes / 4).max(1024 * 1024);
        let bytes_kept = bytes_kept.min(self.disk_share.log_bytes() / 8);
        let kept = self.disk_share.kept_after.into_iter().chain(self.kept_for_archive());
        let asked_after = self.snapshot_asked_after();
        let Some(group) = &mut self.group else { return Ok(()) };
        let usual = group.cut_before(index, self.settings.entries_kept, bytes_kept);
        let usual = usual.max(asked_after.map_or(Index(0), Index::next).min(index));
        let cut = kept.fold(usual, Index::min);
        self.disk_share.is_cut_short = cut < usual;
        // While entries are retained for a member or the archive, skip a compaction that frees less
        // than a segment: each compaction costs a sync, and removes only whole segments.
        let freed = group.log_bytes_since(Index(0)).saturating_sub(group.log_bytes_since(cut));
        if cut < usual && freed < self.log.borrow().usual_bytes() {
            return Ok(());
        }
        group.compact(cut).map_err(|error| FatalError(error.to_string()))
    }

    /// Returns the index, term and configuration of the applied state.
    pub(crate) fn present_mark(&self) -> Option<SnapshotMetadata> {
        let (index, configuration) = (self.applied(), self.configuration().clone());
        Some(SnapshotMetadata { index, term: self.group()?.term_at(index)?, configuration })
    }

    /// Tells Raft that a snapshot at `mark` can be sent to members. Returns false if Raft already
    /// knows a snapshot that is at least as new.
    pub(crate) fn offer_to_members(&mut self, mark: &SnapshotMetadata) -> bool {
        let is_older = |group: &&mut Group| group.snapshot().is_none_or(|it| it.index < mark.index);
        self.group
            .as_mut()
            .filter(is_older)
            .map(|group| group.snapshot_made(mark.clone()))
            .is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn of(data: u64) -> StateSpaceEstimate {
        StateSpaceEstimate {
            next: data,
            last: 0,
            then: data,
            log_min: (24 * MIB).max(data / LOG_PART_MIN),
        }
    }

    #[test]
    fn a_volume_of_three_times_the_state_size_gives_the_log_a_third_of_its_space() {
        let LogSpaceBudget { log_bytes, is_short } =
            StateSpaceEstimate { last: 300 * MIB, ..of(300 * MIB) }.divide(1000 * MIB);
        assert!(!is_short && log_bytes > 300 * MIB, "{log_bytes}");
    }

    #[test]
    fn disk_space_is_reported_as_short_only_if_the_state_leaves_too_little_for_the_log() {
        assert!(of(480 * MIB).divide(1000 * MIB).is_short);
        assert!(of(1000 * MIB).divide(1000 * MIB).is_short, "nothing is left");
        assert!(!of(400 * MIB).divide(1000 * MIB).is_short);
        assert!(of(0).divide(20 * MIB).is_short, "a volume that is too small for anything");
    }
}
