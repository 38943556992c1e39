//! Divides the volume between log and state, so that the log can always be cut.
//!
//! ```text
//!   memory engine   | newest snapshot | space for the next one | log ...... |
//!   disk engine     | (the engine)    | space to merge tables  | log ...... |
//! ```
//!
//! Cutting the log needs a snapshot. If the log took the space for that snapshot, the disk would
//! stay full whatever was deleted. So the log is cut earlier. If the state leaves too little space
//! for a log, writes that may grow it are refused: see [`crate::write::growth`].

pub(crate) mod state;

use std::time::Duration;

use quorate_consensus::Index;
use quorate_engine::EngineStats;

use crate::replica::{Replica, Stop};
use crate::snapshots::disk_share::state::{Division, Measured};

/// The pause between two warnings that the disk is too small.
const TOLD_EVERY: Duration = Duration::from_secs(60);
/// This fraction of the volume is left for directories and the file system's metadata.
const SPARED_PART: u64 = 64;
/// A log has at least this many of its smallest segments: one in use, one spare, and what a
/// snapshot under way will cut.
const SEGMENTS_MIN: u64 = 6;
/// The log gets at least this fraction of the state's size. A smaller log would cause a snapshot
/// every few writes.
const LOG_PART_MIN: u64 = 8;
/// On a full disk, a snapshot is worth writing if it frees this fraction of its own size.
const WORTH_PART: u64 = 16;
/// Removing the segments that a cut has left takes a few syncs.
const CUT_WITHIN: Duration = Duration::from_millis(500);
/// How often a snapshot is written that frees little.
const FORCED_EVERY: Duration = Duration::from_secs(10);
/// How long growing writes wait for a disk engine to reclaim dead data, before they are refused.
const SPARED_WITHIN: Duration = Duration::from_secs(2);
/// The volume is divided anew after entries of so many bytes. Large values can fill what was kept
/// for the next snapshot within one tick.
const DIVIDED_EVERY_BYTES: u64 = 512 * 1024;
/// The overhead of a snapshot, and of each record in it.
const HEAD_BYTES: u64 = 64 * 1024;
const RECORD_BYTES: u64 = 9;
/// Checksums take at most this fraction of a snapshot.
const SUMS_PART: u64 = 8 * 1024;
/// The space that a disk engine needs: to flush its memory, and a fraction of its files to merge
/// them. It reclaims dead data by merging all files.
const FLUSHES_BYTES: u64 = 64 * 1024 * 1024;
const MERGED_PART: u64 = 2;

/// The space that the state needs, besides the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    /// Bytes that must be written before the log can be cut.
    next: u64,
    /// Measured bytes that stay on the disk until then.
    last: u64,
    /// Bytes on the disk afterwards.
    then: u64,
    /// The least that the log should have.
    log_min: u64,
}

impl State {
    fn divide(self, volume: u64) -> Division {
        let left = |last: u64| {
            let taken = self.next.saturating_add(last).saturating_add(volume / SPARED_PART);
            volume.saturating_sub(taken)
        };
        // The next one becomes the last.
        let is_short = left(self.last.max(self.then)) < self.log_min;
        Division { log_bytes: left(self.last), is_short }
    }
}

/// An upper bound for the size of a snapshot of this state.
fn snapshot_bytes(stats: &EngineStats) -> u64 {
    let records = stats.payload_bytes + RECORD_BYTES * stats.records;
    records + records / SUMS_PART + HEAD_BYTES
}

impl Replica {
    /// Divides the volume anew if much was applied since the last time, and says so.
    pub fn divide_volume_if_grown(&mut self) -> bool {
        let applied_bytes =
            self.machine.entry_bytes.abs_diff(self.snapshots.disk_share.divided_at_bytes);
        let has_grown = applied_bytes >= DIVIDED_EVERY_BYTES;
        if has_grown {
            self.divide_volume();
        }
        has_grown
    }

    /// On each tick: divides the volume anew.
    pub(crate) fn divide_volume(&mut self) {
        self.snapshots.disk_share.divided_at_bytes = self.machine.entry_bytes;
        let volume = self.snapshots.disk_share.volume.bytes();
        let stats = self.machine.keyspace().engine().stats();
        let log_min = SEGMENTS_MIN * self.log.borrow().least_bytes();
        let state = if self.settings.is_on_disk() {
            let merged = stats.disk_bytes / MERGED_PART;
            let flushes = FLUSHES_BYTES.min(volume / 8);
            State { next: merged + flushes, last: stats.disk_bytes, then: 0, log_min }
        } else {
            let next = snapshot_bytes(&stats);
            let log_min = log_min.max(next / LOG_PART_MIN);
            State { next, last: self.snapshots.bytes, then: next, log_min }
        };
        let division = state.divide(volume);
        self.snapshots.disk_share.division = Some(division);
        if let Some(background) = self.machine.background() {
            background.save_space(division.is_short);
        }
        let (now, spares) = (self.now(), division.is_short && self.settings.is_on_disk());
        let disk_share = &mut self.snapshots.disk_share;
        disk_share.spares_since = spares.then(|| disk_share.spares_since.unwrap_or(now));
        disk_share.is_sparing =
            disk_share.spares_since.is_some_and(|since| now.since(since) < SPARED_WITHIN);
        let (is_short, is_sparing) = (disk_share.is_short(), disk_share.is_sparing);
        let told_at = &mut disk_share.told_at;
        if is_short && told_at.is_none_or(|at| now.since(at) > TOLD_EVERY) {
            *told_at = Some(now);
            tracing::warn!(
                state_bytes = stats.payload_bytes,
                volume_bytes = volume,
                "the disk is too small for more data: only writes that free space are accepted"
            );
        }
        if is_sparing {
            self.start_engine_work();
        }
    }

    /// The node has measured the volume, and gives `share` of it to this replica.
    pub fn set_share_of_volume(&mut self, share: Measured) {
        let (engine_bytes, now) = (self.machine.keyspace().engine().stats().disk_bytes, self.now());
        self.snapshots.disk_share.note(share, engine_bytes, now);
    }

    /// The space of its share that the state leaves for the log.
    pub fn log_bytes_max(&self) -> u64 {
        self.snapshots.disk_share.log_bytes()
    }

    /// On each tick, after deciding how to cut the log. `will_be_cut` is true if a cut is under
    /// way.
    pub(crate) fn note_whether_stuck(&mut self, will_be_cut: bool) {
        let (now, disk_share) = (self.now(), &mut self.snapshots.disk_share);
        let is_uncut = !will_be_cut && self.log.borrow().is_limited();
        disk_share.uncut_since = is_uncut.then(|| disk_share.uncut_since.unwrap_or(now));
        // A log that was just cut will have space in a moment, so writes wait.
        disk_share.is_stuck =
            disk_share.uncut_since.is_some_and(|since| now.since(since) >= CUT_WITHIN);
    }

    /// If the log is full, or a snapshot needs its space, drops the entries up to `durable` that
    /// are kept only for lagging members.
    pub(crate) fn cut_what_is_kept(&mut self, durable: Index) -> Result<(), Stop> {
        let ends = self.log.borrow().is_disk_full()
            || self.log.borrow().is_limited()
            || (!self.is_leading() && self.snapshots.lacks_space(self.now()));
        match &mut self.group {
            Some(group) if ends && group.first() <= durable => {
                group.compact(durable).map_err(|error| Stop(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// True when the log, or a transfer, can't continue without the space that a snapshot would
    /// free.
    pub(super) fn is_snapshot_due_for_space(&mut self, log_bytes: u64) -> bool {
        let now = self.now();
        let next = snapshot_bytes(&self.machine.keyspace().engine().stats());
        let shrunk = self.snapshots.bytes.saturating_sub(next);
        let is_worth_it = log_bytes + shrunk > next / WORTH_PART;
        // The leader's snapshot may fit once the member's log is cut, or once it is made anew
        // without the data that were deleted.
        let helps_transfer = self.snapshots.lacks_space(now)
            || (!self.snapshots.refused.is_empty() && shrunk > next / WORTH_PART);
        let (log, disk_share) = (self.log.borrow(), &mut self.snapshots.disk_share);
        if is_worth_it {
            return log.is_disk_full()
                || log.is_limited()
                || disk_share.is_short()
                || helps_transfer;
        }
        // Entries that the leader has appended are waiting, and block all later ones.
        let waits = disk_share.uncut_since.is_some_and(|since| now.since(since) >= CUT_WITHIN);
        let due = waits && disk_share.forced_at.is_none_or(|at| now.since(at) >= FORCED_EVERY);
        if due {
            disk_share.forced_at = Some(now);
        }
        due
    }

    /// True when there is no space for a snapshot, as far as is known.
    pub(super) fn lacks_space_for_snapshot(&self) -> bool {
        let stats = self.machine.keyspace().engine().stats();
        self.snapshots.disk_share.free.is_some_and(|free| free < snapshot_bytes(&stats))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn of(data: u64) -> State {
        State { next: data, last: 0, then: data, log_min: (24 * MIB).max(data / LOG_PART_MIN) }
    }

    #[test]
    fn a_volume_of_three_times_the_data_leaves_as_much_for_the_log() {
        let Division { log_bytes, is_short } =
            State { last: 300 * MIB, ..of(300 * MIB) }.divide(1000 * MIB);
        assert!(!is_short && log_bytes > 300 * MIB, "{log_bytes}");
    }

    #[test]
    fn a_state_that_leaves_too_little_for_a_log_may_not_grow_and_may_again_when_it_has_shrunk() {
        assert!(of(480 * MIB).divide(1000 * MIB).is_short);
        assert!(of(1000 * MIB).divide(1000 * MIB).is_short, "nothing is left");
        assert!(!of(400 * MIB).divide(1000 * MIB).is_short);
        assert!(of(0).divide(20 * MIB).is_short, "a volume that is too small for anything");
    }
}
