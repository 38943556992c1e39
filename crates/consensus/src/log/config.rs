//! Defines and validates the settings of the log.

use std::time::Duration;

use super::error::LogError;
use crate::Share;

/// The largest segment: an offset always fits into 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The smallest segment.
pub const SEGMENT_BYTES_MIN: u64 = 4096;

const _: () = assert!(SEGMENT_BYTES_MAX * 3 < u32::MAX as u64);

/// The sizes and limits with which a log is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The size of a segment. At least two are allocated: the one in use and the next one. (A start
    /// begins with a smaller one. A log that must stay small has smaller ones, too, except for
    /// batches that need one of this size: see [`super::Log::keep_within`].)
    pub segment_bytes: u64,
    /// Its part of the process. Its segments usually have that part of their size.
    pub share: Share,
    /// The part of the allocated space that new proposals leave free. So on a full disk there is
    /// still space for votes, terms, commit indexes and purge points. In a small segment it is an
    /// eighth.
    pub reserve_bytes: u64,
    /// How long to wait on a full disk before asking for space again.
    pub retry_after: Duration,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * 1024 * 1024,
            share: Share::WHOLE,
            reserve_bytes: 4 * 1024 * 1024,
            retry_after: Duration::from_secs(1),
        }
    }
}

impl LogConfig {
    /// Checks the settings.
    pub(super) fn checked(&self) -> Result<(), LogError> {
        let sizes = SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX;
        if !sizes.contains(&self.segment_bytes) {
            return Err(LogError::Config(format!(
                "segment_bytes is {}, must be from {SEGMENT_BYTES_MIN} to {SEGMENT_BYTES_MAX}",
                self.segment_bytes
            )));
        }
        if self.reserve_bytes > self.segment_bytes / 4 {
            return Err(LogError::Config(format!(
                "reserve_bytes is {}, must not exceed a quarter of segment_bytes",
                self.reserve_bytes
            )));
        }
        Ok(())
    }
}
