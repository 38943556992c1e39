//! Throttles the zero-filling of the next segment and the removal of old segments.
//!
//! A log write needs several device operations, and each could queue behind a chunk of zeros. So
//! while the log is being written, the next segment is filled only as fast as the active segment is
//! consumed.

use std::time::Duration;

use quorate_env::Mono;

use super::WriteQueue;
use crate::log::ballast;
use crate::log::draft::ZeroFillProgress;

/// The minimum number of bytes that one step fills with zeros.
pub(in crate::log) const STEP_BYTES: u32 = 128 * 1024;
/// The interval between zero-filling steps under a light write load. The log counts as idle after
/// this long without a write.
pub(in crate::log) const REST: Duration = Duration::from_millis(10);
/// The next segment must be complete when `1 / COMPLETE_AT_PART` of the active segment is used.
/// Until then the largest entry fits into the active segment, so no entry has to wait for the
/// throttled zero-filling.
const COMPLETE_AT_PART: u64 = 3;

/// A throttled removal job accepts no more segments once it has this many bytes, because the file
/// worker can't create the next segment while that job runs.
pub(in crate::log) const REMOVED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// When the latest log write and the latest zero-filling step finished.
#[derive(Debug, Default)]
pub(super) struct LastIoTimes {
    pub(super) written_at: Mono,
    pub(super) filled_at: Mono,
}

impl WriteQueue {
    /// Returns how far the next job should zero-fill the unfinished segment `draft`, or `None` if
    /// no step is due.
    pub(super) fn next_step(&self, draft: ZeroFillProgress) -> Option<ZeroFillProgress> {
        if self.is_in_a_hurry() {
            return Some(ZeroFillProgress::whole(draft.bytes));
        }
        let (bytes, filled) = (u64::from(draft.bytes), u64::from(draft.filled_bytes));
        let used = self.used_bytes();
        let owed = bytes.saturating_mul(COMPLETE_AT_PART * used) / u64::from(self.active.bytes);
        if filled > 0 && owed <= filled && self.is_resting() {
            return None;
        }
        let filled = owed.max(filled + 1).next_multiple_of(STEP_BYTES.into()).min(bytes);
        Some(ZeroFillProgress {
            filled_bytes: u32::try_from(filled).unwrap_or(draft.bytes),
            ..draft
        })
    }

    /// Returns true if there is time to remove old segments slowly, and then shortens `dead`, the
    /// IDs of the removable segments, to the amount for one job.
    ///
    /// Otherwise `dead` is unchanged, and one job removes all of those segments at full speed.
    pub(super) fn keep_gentle_part(&self, dead: &mut Vec<u64>) -> bool {
        let is_spare_late = self.spare.is_none() && self.owes_whole_spare();
        if dead.is_empty() || self.is_in_a_hurry() || is_spare_late {
            return false;
        }
        let mut bytes = 0;
        dead.retain(|id| {
            let is_in_job = bytes < REMOVED_BYTES_MAX;
            bytes += self.segments.0.get(id).map_or(0, |segment| u64::from(segment.name.bytes));
            is_in_job
        });
        true
    }

    /// Returns true if throttling must be skipped: writes are waiting or being rejected until a
    /// spare segment exists, or the emergency space file needs a refill, which also waits for the
    /// spare.
    fn is_in_a_hurry(&self) -> bool {
        self.wanted > 0
            || self.spare_retry.is_some()
            || self.ballast != ballast::EmergencySpaceState::Full
    }

    fn owes_whole_spare(&self) -> bool {
        COMPLETE_AT_PART * self.used_bytes() >= u64::from(self.active.bytes)
    }

    /// Returns the bytes written to the active segment, plus the bytes of queued batches.
    fn used_bytes(&self) -> u64 {
        u64::from(self.tail.at.offset) + self.queued_bytes
    }

    fn is_resting(&self) -> bool {
        let (now, LastIoTimes { written_at, filled_at }) = (self.clock.now(), &self.activity);
        let is_in_use = self.timing.is_some() || now.since(*written_at) < REST;
        is_in_use && now.since(*filled_at) < REST
    }
}
