//! Creates snapshot files for an engine that keeps its state only in memory.

use std::time::Duration;

use quorate_api::size;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::snapshot::{SnapshotError, SnapshotStore};
use quorate_consensus::{Group, Index, SnapshotMetadata};
use quorate_env::Mono;

use super::file::{check, write};
use super::pace::{EarlySnapshotPacer, LogAndStateSizes};
use crate::context::disk_share::{RETRY, snapshot_bytes};
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::storage::jobs::StorageJobResult;

/// On a full disk, a snapshot is worth writing if it frees more than its size divided by this.
const WORTH_PART: u64 = 16;

/// How long a full log may take to regain space after compaction. Removing segments takes a few
/// syncs.
const CUT_WITHIN: Duration = Duration::from_millis(500);

/// The shortest pause between snapshots that free little space and are made only so that a full log
/// can be compacted.
const FORCED_EVERY: Duration = Duration::from_secs(10);

/// The last attempt to make a snapshot, if it has failed.
#[derive(Debug)]
pub(super) struct FailedSnapshot {
    at: Mono,
    pub(super) why: String,
    state_bytes: u64,
}

pub(crate) struct SnapshotBuilder {
    pub(super) store: SnapshotStore,
    /// The size of the state that is being written to a snapshot, or `None` if no snapshot is in
    /// progress.
    making: Option<u64>,
    pace: EarlySnapshotPacer,
    pub(super) failed: Option<FailedSnapshot>,
    /// When the last check of this node's newest snapshot file for damage began.
    checked_at: Option<Mono>,
    /// The index of a snapshot file of this node that was found to be damaged.
    damaged: Option<Index>,
    /// The size of the newest snapshot file.
    pub(crate) bytes: u64,
    pub(crate) made: u64,
    /// The work of applying the entries since the last snapshot, converted to the size of an
    /// ordinary log that would take as long to replay.
    pub(super) replay_bytes: u64,
}

impl SnapshotBuilder {
    /// Creates the snapshot maker. `bytes` is the size of the newest snapshot file in `store`.
    pub(super) fn new(store: SnapshotStore, bytes: u64) -> Self {
        let (making, pace, failed, checked_at, damaged, made, replay_bytes) = Default::default();
        Self { store, making, pace, failed, checked_at, damaged, bytes, made, replay_bytes }
    }

    /// On each tick: starts a snapshot if the log has grown enough. `is_refused` is true if a
    /// member has just refused a snapshot from this node.
    pub(super) fn on_tick(
        &mut self,
        on: &mut ReplicaContext,
        is_refused: bool,
    ) -> Result<(), FatalError> {
        let now = on.now();
        let Some(group) = &mut on.group else { return Ok(()) };
        let wanted = group.take_snapshot_wanted();
        let since = group.snapshot().map_or(Index(0), |mark| mark.index);
        let log_bytes = group.log_bytes_since(since);
        // Make no snapshot for log growth until the replay at startup has finished. The log is then
        // always larger than the state, so back-to-back snapshots would slow down the startup.
        let is_replayed = on.machine.applied() >= group.committed_at_start();
        on.cut_what_is_kept(since)?;
        let stats = on.keyspace().engine().stats();
        let state_bytes = stats.payload_bytes;
        let usual_bytes = on.settings.snapshot_log_bytes;
        // Don't count the pieces of large requests that are being written in several entries
        // (staged). A snapshot would delay such a request, and store pieces that are about to be
        // removed.
        let staged_bytes = on.keyspace().staged_bytes();
        let lasting_bytes = log_bytes.max(self.replay_bytes).saturating_sub(staged_bytes);
        let sizes = LogAndStateSizes { log_bytes, state_bytes, usual_bytes };
        // A snapshot is also due at half of the log's disk space, which leaves space for the
        // entries that are written while the snapshot is made.
        let has_grown = lasting_bytes > usual_bytes.max(state_bytes)
            || (self.pace.is_due(now, sizes) && staged_bytes == 0)
            || (log_bytes > on.disk_share.log_bytes() / 2 && !on.disk_share.is_short());
        // A snapshot that does not fit fills the disk during each attempt, so retry less often. It
        // may still fit, because the superuser has reserved space that is not reported as free.
        let lacks_space = on.disk_share.free_bytes < snapshot_bytes(&stats);
        let pause = if lacks_space { 12 * RETRY } else { RETRY };
        let failed = self.failed.as_ref();
        let recently = failed.is_some_and(|failed| now.since(failed.at) < pause);
        // If the state has shrunk since a snapshot failed, retry at once: otherwise new writes take
        // the freed space.
        let may_fit = failed.is_some_and(|failed| state_bytes < failed.state_bytes / 4 * 3);
        let is_due = wanted
            || on.snapshot_asked_after().is_some_and(|index| index >= since)
            || (has_grown && is_replayed)
            || self.is_due_for_space(on, log_bytes, is_refused);
        if may_fit || (is_due && !recently) {
            self.make(on);
        }
        self.note_whether_stuck(on);
        Ok(())
    }

    /// Takes a view of the state, and writes it to a snapshot file on a worker thread.
    pub(crate) fn make(&mut self, on: &mut ReplicaContext) {
        let index = on.applied();
        let Some(group) = &on.group else { return };
        let index = if planted::is(PlantedBug::SnapshotWithoutIndex) {
            let oldest = group.snapshot().map_or(Index(0), |mark| mark.index).next();
            index.min(oldest.max(Index(index.0.saturating_sub(2))))
        } else {
            index
        };
        let damaged = self.damaged;
        let newer =
            group.snapshot().is_none_or(|mark| mark.index < index || damaged == Some(mark.index));
        let Some(term) = group.term_at(index).filter(|_| newer && self.making.is_none()) else {
            return;
        };
        self.making = Some(on.keyspace().engine().stats().payload_bytes);
        self.replay_bytes = 0;
        self.pace.begin(on.now());
        let mark =
            SnapshotMetadata { index, term, configuration: on.machine.configuration().clone() };
        if planted::is(PlantedBug::LogCutTooEarly)
            && let Some(group) = &mut on.group
        {
            group.compact(index).map_err(|error| tracing::error!(%error)).unwrap_or_default();
        }
        let view = on.keyspace().view();
        let store = self.store.clone();
        on.jobs.run(&*on.lanes.snapshot_make, move || {
            let result = write(&store, &mark, &*view);
            StorageJobResult::Made(mark, result)
        });
    }

    pub(crate) fn written(
        &mut self,
        on: &mut ReplicaContext,
        mark: &SnapshotMetadata,
        result: Result<u64, SnapshotError>,
    ) -> Result<(), FatalError> {
        let state_bytes = self.making.take().unwrap_or_default();
        self.pace.end(on.now());
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => {
                // Nothing is lost: the log stays as it is until a snapshot succeeds.
                tracing::warn!(%error, "snapshot could not be made");
                self.failed =
                    Some(FailedSnapshot { at: on.now(), why: error.to_string(), state_bytes });
                return Ok(());
            }
        };
        (self.bytes, self.failed) = (bytes, None);
        self.made += 1;
        self.damaged.take_if(|damaged| *damaged <= mark.index);
        // A snapshot that was installed from the leader meanwhile may be newer than this one.
        if on.offer_to_members(mark) {
            on.cut_log(mark.index)?;
        }
        tracing::info!(index = mark.index.0, size = size::rounded(bytes), bytes, "snapshot made");
        Ok(())
    }

    /// Verifies this node's snapshot file on a worker thread, after a member has refused the file
    /// or reading it has failed. Checks are rate-limited, because a member with a full disk refuses
    /// every snapshot.
    pub(crate) fn check(&mut self, on: &ReplicaContext) {
        let now = on.now();
        let Some(index) = on.group().and_then(Group::snapshot).map(|mark| mark.index) else {
            return;
        };
        if self.checked_at.is_some_and(|at| now.since(at) < RETRY) {
            return;
        }
        self.checked_at = Some(now);
        let store = self.store.clone();
        let check = move || StorageJobResult::Checked(index, check(&store, index));
        on.jobs.run(&*on.lanes.old_entries, check);
    }

    /// Handles the result of a file check. Replaces a damaged file with a new snapshot of the
    /// state.
    pub(crate) fn checked(
        &mut self,
        on: &mut ReplicaContext,
        index: Index,
        checked: Result<(), SnapshotError>,
    ) {
        if let Err(error) = checked {
            tracing::error!(%error, "this node's own snapshot can't be sent any more; making \
                another one");
            self.damaged = Some(index);
            self.make(on);
        }
    }

    /// True when the log, or a transfer, can't continue without the space that a snapshot would
    /// free.
    fn is_due_for_space(&self, on: &mut ReplicaContext, log_bytes: u64, is_refused: bool) -> bool {
        let now = on.now();
        let next = snapshot_bytes(&on.keyspace().engine().stats());
        let shrunk = self.bytes.saturating_sub(next);
        let is_worth_it = log_bytes + shrunk > next / WORTH_PART;
        // A refused snapshot may fit once the receiving member has compacted its log, or once the
        // leader has recreated the snapshot without data that has since been deleted.
        let helps_transfer =
            on.disk_share.has_refused_snapshot(now) || (is_refused && shrunk > next / WORTH_PART);
        let (log, disk_share) = (on.log.borrow(), &mut on.disk_share);
        if is_worth_it {
            return log.is_disk_full()
                || log.is_limited()
                || disk_share.is_short()
                || helps_transfer;
        }
        // The snapshot frees little, but force it if the log stays full: entries that the leader
        // has already appended are waiting for space, and block all later entries.
        let waits = disk_share.uncut_since.is_some_and(|since| now.since(since) >= CUT_WITHIN);
        let due = waits && disk_share.forced_at.is_none_or(|at| now.since(at) >= FORCED_EVERY);
        if due {
            disk_share.forced_at = Some(now);
        }
        due
    }

    /// Records whether the log stays full although no snapshot is in progress. Called on each tick,
    /// after the decision whether to start a snapshot.
    fn note_whether_stuck(&self, on: &mut ReplicaContext) {
        let (now, disk_share) = (on.now(), &mut on.disk_share);
        // The retry of a failed snapshot will probably fail too, so it does not count as progress.
        let is_compacting = self.making.is_some() && self.failed.is_none();
        let is_uncut = !is_compacting && on.log.borrow().is_limited();
        disk_share.uncut_since = is_uncut.then(|| disk_share.uncut_since.unwrap_or(now));
        // Count the log as stuck only after a delay: a log that was just compacted will have space
        // in a moment, so writes should wait instead of failing.
        disk_share.is_stuck =
            disk_share.uncut_since.is_some_and(|since| now.since(since) >= CUT_WITHIN);
    }
}
