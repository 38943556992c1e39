//! Defines and validates the settings of the log.

use std::time::Duration;

use super::error::LogError;
use crate::ResourceShare;

/// The maximum size of a segment. It ensures that an offset always fits into 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The minimum size of a segment.
pub const SEGMENT_BYTES_MIN: u64 = 4096;

const _: () = assert!(SEGMENT_BYTES_MAX * 3 < u32::MAX as u64);

/// The sizes and limits with which a log is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The size of a segment. The log allocates at least two: the active segment and a spare. The
    /// first segment after start-up is smaller. A log with a size limit also uses smaller segments,
    /// unless a batch needs this size: see [`super::Log::keep_within`].
    pub segment_bytes: u64,
    /// This Raft member's share of the process-wide limits, which scales the usual segment size.
    pub share: ResourceShare,
    /// The preallocated space that new proposals must leave free, so that votes, terms, commit
    /// indexes and compaction records can be written on a full disk. At most an eighth of a segment
    /// is reserved.
    pub reserve_bytes: u64,
    /// How long the log waits on a full disk before it retries an allocation or a write.
    pub retry_after: Duration,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * 1024 * 1024,
            share: ResourceShare::WHOLE,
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
