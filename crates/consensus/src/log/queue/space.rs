//! Accounts for the log's disk space: whether a write fits into the existing segments, how large
//! the next segment must be, and whether another segment is allowed.

use super::{WriteQueue, WriterState};
use crate::ResourceShare;
use crate::log::ballast;
use crate::log::draft::ZeroFillProgress;
use crate::log::encoder::END_BYTES;
use crate::log::files::EmergencySpaceAction;
use crate::log::record::record_bytes;
use crate::log::segment::SEGMENT_HEADER_BYTES;
use crate::log::state::STATE_BYTES;
use crate::log::{LogStats, SEGMENT_BYTES_MIN};

/// The approximate number of segments in a log with a size limit. The log shrinks only by whole
/// segments, and never removes the active segment.
const PARTS: u64 = 16;
/// Proposals leave `1 / RESERVED_PART` of a small segment free. See
/// [`crate::log::LogConfig::reserve_bytes`].
const RESERVED_PART: u64 = 8;
/// The next segment's size is a multiple of this.
const ROUND_BYTES: u64 = 4096;

/// Whether the file worker should create the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preallocation {
    /// A large enough spare segment already exists.
    IsThere,
    /// Another segment would exceed the log's size limit, so the log must be compacted first.
    IsTooMuch,
    /// Create a segment of this size.
    Make(u32),
    /// Continue zero-filling the partly created segment.
    Continue(ZeroFillProgress),
}

impl WriteQueue {
    pub(in crate::log) fn keep_within(&mut self, bytes: u64) {
        self.bytes_max = bytes;
    }

    pub(in crate::log) fn share(&self) -> ResourceShare {
        self.config.share
    }

    pub(in crate::log) fn keep_to(&mut self, share: ResourceShare) {
        self.config.share = share;
    }

    pub(in crate::log) fn usual_bytes(&self) -> u64 {
        let share = self.config.share;
        let of_many = if share == ResourceShare::WHOLE {
            u64::MAX
        } else {
            share.of_u64(self.config.segment_bytes)
        };
        let part = of_many.min(self.bytes_max / PARTS) / ROUND_BYTES * ROUND_BYTES;
        part.clamp(self.least_bytes(), self.config.segment_bytes)
    }

    pub(in crate::log) fn least_bytes(&self) -> u64 {
        let largest = self.config.segment_bytes;
        let least = (largest / PARTS).max(SEGMENT_BYTES_MIN).next_multiple_of(ROUND_BYTES);
        least.min(largest)
    }

    /// Decides whether to create the next segment, assuming that the segments in `removed` are
    /// gone.
    pub(super) fn next_segment(&self, removed: &[u64], groups: usize) -> Preallocation {
        if let Some(draft) = self.draft {
            return Preallocation::Continue(draft);
        }
        let spare = self.spare.as_ref().map(|spare| spare.name);
        let needed = match self.wanted {
            0 => 0,
            wanted => overhead(groups) + wanted + self.config.reserve_bytes,
        };
        if spare.is_some_and(|spare| needed <= u64::from(spare.bytes)) {
            return Preallocation::IsThere;
        }
        let size = needed.next_multiple_of(ROUND_BYTES).max(self.usual_bytes());
        let size = size.min(self.config.segment_bytes);
        let stays = |id: &u64| !removed.contains(id) && spare.is_none_or(|spare| spare.id != *id);
        let others = self.segments.0.iter().filter(|(id, _)| stays(id));
        let (count, bytes) = others.fold((0, 0), |(count, bytes), (_, segment)| {
            (count + 1, bytes + u64::from(segment.name.bytes))
        });
        // Count the unwritten space twice, because the data that will be written there may also be
        // stored outside the log.
        let unwritten = size + self.active_space();
        // One segment besides the active one is always allowed. Without it the log could neither
        // grow nor remove the active segment after compaction.
        if count > 1 && bytes + size + unwritten > self.bytes_max {
            return Preallocation::IsTooMuch;
        }
        u32::try_from(size).map_or(Preallocation::IsTooMuch, Preallocation::Make)
    }

    pub(in crate::log) fn is_limited(&self, groups: usize) -> bool {
        self.next_segment(&[], groups) == Preallocation::IsTooMuch
    }

    pub(super) fn active_space(&self) -> u64 {
        let used = u64::from(self.tail.at.offset) + END_BYTES;
        u64::from(self.active.bytes).saturating_sub(used)
    }

    pub(super) fn spare_space(&self, groups: usize) -> Option<u64> {
        let bytes = u64::from(self.spare.as_ref()?.name.bytes);
        Some(bytes.saturating_sub(overhead(groups)))
    }

    pub(in crate::log) fn batch_bytes_max(&self, groups: usize) -> u64 {
        let reserved = overhead(groups) + self.config.reserve_bytes;
        self.config.segment_bytes.saturating_sub(reserved)
    }

    pub(in crate::log) fn grant(&mut self, bytes: u64, groups: usize) -> bool {
        let granted = self.fits(bytes, groups);
        if granted {
            self.granted += record_bytes(bytes);
        } else {
            self.want(record_bytes(bytes));
        }
        granted
    }

    pub(in crate::log) fn make_space(&mut self, bytes: u64, groups: usize) -> bool {
        let fits = self.fits(bytes, groups);
        if !fits {
            // Include the space that `grant` has reserved, because the caller may reserve it again
            // before each retry. The entry would never fit into a segment that is sized for the
            // entry alone.
            self.want((self.granted + record_bytes(bytes)).min(self.batch_bytes_max(groups)));
        }
        fits
    }

    /// Decides whether the file worker should now empty or refill the file that reserves emergency
    /// disk space.
    pub(super) fn ballast_needs(&mut self) -> Option<EmergencySpaceAction> {
        if self.ballast == ballast::EmergencySpaceState::Full {
            return self.is_stuck().then_some(EmergencySpaceAction::Empty);
        }
        let now = self.clock.now();
        let due = self.ballast_retry.is_none_or(|retry| now >= retry);
        // Refill the emergency space file only once a spare segment exists, because the log can
        // work without that file but not without a spare segment.
        if !due || self.spare.is_none() || self.is_stuck() {
            return None;
        }
        self.ballast_retry = Some(now + self.config.retry_after);
        Some(EmergencySpaceAction::Fill)
    }

    /// Records the state of the emergency space file that the file worker has reported. If the file
    /// was just emptied, a write that failed on the full disk is retried immediately.
    pub(super) fn note_ballast(&mut self, found: ballast::EmergencySpaceState) {
        let now = self.clock.now();
        if let WriterState::Refused(.., retry) = &mut self.writer
            && (self.ballast, found)
                == (ballast::EmergencySpaceState::Full, ballast::EmergencySpaceState::Empty)
        {
            *retry = now;
        }
        self.ballast = found;
    }

    /// Makes the next segment large enough for `bytes` of records.
    pub(super) fn want(&mut self, bytes: u64) {
        self.wanted = self.wanted.max(bytes);
    }

    /// Returns true if an entry of `bytes` fits after all queued batches and the space reserved for
    /// proposals.
    pub(in crate::log) fn fits(&self, bytes: u64, groups: usize) -> bool {
        self.fits_after(self.granted, bytes, groups)
    }

    /// Returns true if an entry of `bytes` fits after all queued batches and `granted` more bytes.
    pub(in crate::log) fn fits_after(&self, granted: u64, bytes: u64, groups: usize) -> bool {
        if self.failure.is_some()
            || self.is_stuck()
            || self.ballast == ballast::EmergencySpaceState::Empty
        {
            return false;
        }
        let need = self.queued_bytes + granted + record_bytes(bytes);
        let reserve =
            |segment: u32| self.config.reserve_bytes.min(u64::from(segment) / RESERVED_PART);
        let spare = self.spare.as_ref().map_or(0, |spare| spare.name.bytes);
        need + reserve(self.active.bytes) <= self.active_space()
            || self.spare_space(groups).is_some_and(|space| need + reserve(spare) <= space)
    }

    pub(in crate::log) fn is_stuck(&self) -> bool {
        matches!(self.writer, WriterState::Refused(..))
    }

    pub(in crate::log) fn is_short_of_files(&self) -> bool {
        self.spare_retry.is_some() && self.short_of_files
    }

    /// True when the disk had no space for a segment or for a write.
    pub(in crate::log) fn is_disk_full(&self) -> bool {
        (self.spare_retry.is_some() && !self.short_of_files)
            || self.is_stuck()
            || self.ballast == ballast::EmergencySpaceState::Empty
    }

    pub(in crate::log) fn stats(&self) -> LogStats {
        LogStats {
            segments: self.segments.0.len() as u64,
            bytes: self.segments.0.values().map(|segment| u64::from(segment.name.bytes)).sum(),
            fsyncs: self.latency.count(),
            fsync_last: self.latency.last(),
            fsync_p99: self.latency.p99(),
            in_flight: self.in_flight() as u64,
            disk_full: self.is_disk_full(),
        }
    }
}

/// Returns a segment's fixed overhead: its header, one state record per group, and an end record.
fn overhead(groups: usize) -> u64 {
    let heads = record_bytes(STATE_BYTES as u64) * groups as u64;
    u64::from(SEGMENT_HEADER_BYTES) + heads + END_BYTES
}
