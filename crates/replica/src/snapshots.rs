//! Snapshots: when one is made, how it travels, and how a received one replaces the state.
//!
//! All disk work runs on lanes. The loop only switches to a state that was read and checked before.

pub(crate) mod disk_share;
pub(crate) mod file;
mod pace;
mod planted;
pub(crate) mod receiving;
pub(crate) mod sending;
pub(crate) mod state;

use quorate_consensus::planted::{self as plants, Planted};
use quorate_consensus::snapshot::SnapshotError;
use quorate_consensus::{Index, SnapshotMark};

use self::file::check;
use self::pace::Sizes;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::snapshots::state::{Failed, RETRY};

pub use self::disk_share::state::Measured;
pub(crate) use self::file::write;
pub use self::file::{Loading, Restored, note_of, place_of, read, read_telling};

impl Replica {
    /// On each tick: makes a snapshot when the log has grown, gives up transfers that are stuck.
    pub(crate) fn tick_snapshots(&mut self) -> Result<(), Stop> {
        let now = self.now();
        self.give_up_stuck_transfers(now);
        self.drop_abandoned_transfer(now);
        self.tell_of_refusals(now);
        self.repeat_lost_answer();
        self.divide_volume();
        if self.settings.is_on_disk() {
            return self.tick_storage();
        }
        let Some(group) = &mut self.group else { return Ok(()) };
        let wanted = group.take_snapshot_wanted();
        let since = group.snapshot().map_or(Index(0), |mark| mark.index);
        let log_bytes = group.log_bytes_since(since);
        // While the log is replayed it is always longer than the state, so one snapshot would
        // follow the other and slow the start down.
        let is_replayed = self.machine.applied() >= group.committed_at_start();
        self.cut_what_is_kept(since)?;
        let state_bytes = self.machine.keyspace().engine().stats().payload_bytes;
        let usual_bytes = self.settings.snapshot_log_bytes;
        // Leave space for entries that are written while a snapshot is made.
        let has_grown = log_bytes.max(self.snapshots.replay_bytes()) > usual_bytes.max(state_bytes)
            || self.snapshots.pace.is_due(now, Sizes { log_bytes, state_bytes, usual_bytes })
            || (log_bytes > self.snapshots.disk_share.log_bytes() / 2
                && !self.snapshots.disk_share.is_short());
        // A snapshot that does not fit fills the disk while it is tried. (The superuser has
        // reserved space that is not reported.)
        let pause = if self.lacks_space_for_snapshot() { 12 * RETRY } else { RETRY };
        let failed = self.snapshots.failed;
        let recently = failed.is_some_and(|failed| now.since(failed.at) < pause);
        // If the state has shrunk, retry at once: otherwise new writes take the freed space.
        let may_fit = failed.is_some_and(|failed| state_bytes < failed.state_bytes / 4 * 3);
        let is_due =
            wanted || (has_grown && is_replayed) || self.is_snapshot_due_for_space(log_bytes);
        if may_fit || (is_due && !recently) {
            self.make_snapshot();
        }
        self.note_whether_stuck(self.snapshots.making);
        Ok(())
    }

    /// Freezes the state and writes it to a file, off this thread.
    pub(crate) fn make_snapshot(&mut self) {
        let index = self.machine.applied();
        let Some(group) = &self.group else { return };
        let index = if plants::is(Planted::SnapshotWithoutIndex) {
            let oldest = group.snapshot().map_or(Index(0), |mark| mark.index).next();
            index.min(oldest.max(Index(index.0.saturating_sub(2))))
        } else {
            index
        };
        let damaged = self.snapshots.damaged;
        let newer =
            group.snapshot().is_none_or(|mark| mark.index < index || damaged == Some(mark.index));
        let Some(term) = group.term_at(index).filter(|_| newer && !self.snapshots.making) else {
            return;
        };
        (self.snapshots.making, self.snapshots.replay_records) = (true, 0);
        self.snapshots.making_bytes = self.machine.keyspace().engine().stats().payload_bytes;
        self.snapshots.pace.begin(self.env.clock.now());
        let mark =
            SnapshotMark { index, term, configuration: self.machine.configuration().clone() };
        if plants::is(Planted::LogCutTooEarly)
            && let Some(group) = &mut self.group
        {
            group.compact(index).map_err(|error| tracing::error!(%error)).unwrap_or_default();
        }
        let view = self.machine.keyspace().view();
        let store = self.snapshots.store.clone();
        self.jobs.run(&*self.lanes.snapshot_make, move || {
            let result = write(&store, &mark, &*view);
            Job::Made(mark, result)
        });
    }

    pub(crate) fn snapshot_made(
        &mut self,
        mark: &SnapshotMark,
        result: Result<u64, SnapshotError>,
    ) -> Result<(), Stop> {
        self.snapshots.making = false;
        let state_bytes = self.snapshots.making_bytes;
        self.snapshots.pace.end(self.env.clock.now());
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => {
                // Nothing is lost: the log stays as it is until a snapshot succeeds.
                tracing::warn!(%error, "snapshot could not be made");
                self.snapshots.failed = Some(Failed { at: self.now(), state_bytes });
                return Ok(());
            }
        };
        (self.snapshots.bytes, self.snapshots.failed) = (bytes, None);
        self.snapshots.made += 1;
        self.snapshots.damaged.take_if(|damaged| *damaged <= mark.index);
        let Some(group) = &mut self.group else { return Ok(()) };
        // One that was installed meanwhile may be newer.
        if group.snapshot().is_none_or(|known| known.index < mark.index) {
            group.snapshot_made(mark.clone());
            let bytes_kept =
                self.settings.bytes_kept().min(self.snapshots.disk_share.log_bytes() / 8);
            let cut = group.cut_before(mark.index, self.settings.entries_kept, bytes_kept);
            group.compact(cut).map_err(|error| Stop(error.to_string()))?;
        }
        tracing::info!(index = mark.index.0, bytes, "snapshot made");
        Ok(())
    }

    /// Checks our snapshot file on a lane, after a member has refused it or we could not read it.
    /// Checks are limited in rate, because a member with a full disk refuses every snapshot. The
    /// disk engine has no such file: it sends its state, and its log is cut up to the engine's
    /// durable index.
    pub(crate) fn check_own_snapshot(&mut self) {
        if self.settings.is_on_disk() {
            return;
        }
        let now = self.now();
        let Some(index) =
            self.group.as_ref().and_then(|group| group.snapshot()).map(|mark| mark.index)
        else {
            return;
        };
        if self.snapshots.checked_at.is_some_and(|at| now.since(at) < RETRY) {
            return;
        }
        self.snapshots.checked_at = Some(now);
        let store = self.snapshots.store.clone();
        let check = move || Job::Checked(index, check(&store, index));
        self.jobs.run(&*self.lanes.old_entries, check);
    }

    /// Our file was checked. If it is damaged, a new one is made from the state in memory.
    pub(crate) fn snapshot_checked(&mut self, index: Index, checked: Result<(), SnapshotError>) {
        if let Err(error) = checked {
            tracing::error!(%error, "this node's own snapshot can't be sent any more; making \
                another one");
            self.snapshots.damaged = Some(index);
            self.make_snapshot();
        }
    }
}
