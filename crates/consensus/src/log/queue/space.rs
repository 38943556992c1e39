//! Accounts for the log's disk space: whether a write fits into the existing segments, how large
//! the next segment must be, and whether another segment is allowed.

use super::{WriteQueue, WriterState};
use crate::Share;
use crate::log::ballast;
use crate::log::draft::Progress;
use crate::log::encoder::END_BYTES;
use crate::log::files::Handling;
use crate::log::record::record_bytes;
use crate::log::segment::SEGMENT_HEADER_BYTES;
use crate::log::state::STATE_BYTES;
use crate::log::{LogStats, SEGMENT_BYTES_MIN};

/// About how many segments a log has when its size is limited. It shrinks only by whole segments,
/// and the one in use always stays.
const PARTS: u64 = 16;
/// Proposals leave this part of a small segment free. See [`crate::log::LogConfig::reserve_bytes`].
const RESERVED_PART: u64 = 8;
/// The next segment's size is a multiple of this.
const ROUND_BYTES: u64 = 4096;

/// What to do about the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Nothing: it exists.
    IsThere,
    /// Nothing until the log is cut, because it is too large.
    IsTooMuch,
    /// Create it, with this size.
    Make(u32),
    /// Go on with the one that is begun.
    Continue(Progress),
}

impl WriteQueue {
    pub(in crate::log) fn keep_within(&mut self, bytes: u64) {
        self.bytes_max = bytes;
    }

    pub(in crate::log) fn share(&self) -> Share {
        self.config.share
    }

    pub(in crate::log) fn keep_to(&mut self, share: Share) {
        self.config.share = share;
    }

    pub(in crate::log) fn usual_bytes(&self) -> u64 {
        let share = self.config.share;
        let of_many =
            if share == Share::WHOLE { u64::MAX } else { share.of_u64(self.config.segment_bytes) };
        let part = of_many.min(self.bytes_max / PARTS) / ROUND_BYTES * ROUND_BYTES;
        part.clamp(self.least_bytes(), self.config.segment_bytes)
    }

    pub(in crate::log) fn least_bytes(&self) -> u64 {
        let largest = self.config.segment_bytes;
        let least = (largest / PARTS).max(SEGMENT_BYTES_MIN).next_multiple_of(ROUND_BYTES);
        least.min(largest)
    }

    /// What to do about the next segment, once `removed` are gone.
    pub(super) fn next_segment(&self, removed: &[u64], groups: usize) -> Next {
        if let Some(draft) = self.draft {
            return Next::Continue(draft);
        }
        let spare = self.spare.as_ref().map(|spare| spare.name);
        let needed = match self.wanted {
            0 => 0,
            wanted => overhead(groups) + wanted + self.config.reserve_bytes,
        };
        if spare.is_some_and(|spare| needed <= u64::from(spare.bytes)) {
            return Next::IsThere;
        }
        let size = needed.next_multiple_of(ROUND_BYTES).max(self.usual_bytes());
        let size = size.min(self.config.segment_bytes);
        let stays = |id: &u64| !removed.contains(id) && spare.is_none_or(|spare| spare.id != *id);
        let others = self.segments.0.iter().filter(|(id, _)| stays(id));
        let (count, bytes) = others.fold((0, 0), |(count, bytes), (_, segment)| {
            (count + 1, bytes + u64::from(segment.name.bytes))
        });
        // If the log's data is also kept elsewhere, everything that will be written into these
        // segments takes the same space once more.
        let unwritten = size + self.active_space();
        // One segment besides the one in use is always allowed. Without it the log could neither
        // grow nor be cut.
        if count > 1 && bytes + size + unwritten > self.bytes_max {
            return Next::IsTooMuch;
        }
        u32::try_from(size).map_or(Next::IsTooMuch, Next::Make)
    }

    pub(in crate::log) fn is_limited(&self, groups: usize) -> bool {
        self.next_segment(&[], groups) == Next::IsTooMuch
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
            // The caller gets the same grant before each attempt. In a segment for the entry alone
            // it would never fit.
            self.want((self.granted + record_bytes(bytes)).min(self.batch_bytes_max(groups)));
        }
        fits
    }

    /// What to do about the ballast now.
    pub(super) fn ballast_needs(&mut self) -> Option<Handling> {
        if self.ballast == ballast::State::Full {
            return self.is_stuck().then_some(Handling::Empty);
        }
        let now = self.clock.now();
        let due = self.ballast_retry.is_none_or(|retry| now >= retry);
        // The log can work without ballast, but not without a spare segment.
        if !due || self.spare.is_none() || self.is_stuck() {
            return None;
        }
        self.ballast_retry = Some(now + self.config.retry_after);
        Some(Handling::Fill)
    }

    /// Notes the state of the ballast that the file worker has reported.
    pub(super) fn note_ballast(&mut self, found: ballast::State) {
        let now = self.clock.now();
        if let WriterState::Refused(.., retry) = &mut self.writer
            && (self.ballast, found) == (ballast::State::Full, ballast::State::Empty)
        {
            *retry = now;
        }
        self.ballast = found;
    }

    /// Makes the next segment large enough for `bytes` of records.
    pub(super) fn want(&mut self, bytes: u64) {
        self.wanted = self.wanted.max(bytes);
    }

    /// Whether an entry of `bytes` fits behind everything that is queued or promised.
    pub(in crate::log) fn fits(&self, bytes: u64, groups: usize) -> bool {
        self.fits_after(self.granted, bytes, groups)
    }

    /// Whether an entry of `bytes` fits behind everything that is queued and `granted` more bytes.
    pub(in crate::log) fn fits_after(&self, granted: u64, bytes: u64, groups: usize) -> bool {
        if self.failure.is_some() || self.is_stuck() || self.ballast == ballast::State::Empty {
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
            || self.ballast == ballast::State::Empty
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

/// Bytes of a segment that are not batches.
fn overhead(groups: usize) -> u64 {
    let heads = record_bytes(STATE_BYTES as u64) * groups as u64;
    u64::from(SEGMENT_HEADER_BYTES) + heads + END_BYTES
}
