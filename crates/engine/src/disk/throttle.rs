//! Slows down flushes and writes while compaction is behind.
//!
//! One compaction step can rewrite several gigabytes, which takes minutes on a slow disk or a busy
//! host. If writes continued at full speed up to a limit, they would then stop for the rest of the
//! step, and time out. So each further sorted run lengthens the interval between flushes instead,
//! and the write buffer grows in equal parts during that interval.

/// From this many sorted runs on, flushes are throttled.
pub(super) const RUNS_THROTTLED: u64 = 32;
/// From this many sorted runs on, flushes wait for compaction. A lookup may search each run.
pub(super) const RUNS_MAX: u64 = 96;
/// The interval between flushes grows by one second for this many sorted runs. Reaching
/// [`RUNS_MAX`] therefore takes almost five minutes.
const RUNS_PER_SECOND: u64 = 8;

/// Decides from the number of sorted runs when to flush, and how much to buffer until then.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    seconds_since_flush: u64,
}

impl Throttle {
    pub(super) fn on_second(&mut self) {
        self.seconds_since_flush += 1;
    }

    pub(super) fn on_flushed(&mut self) {
        self.seconds_since_flush = 0;
    }

    pub(super) fn may_flush(&self, runs: u64) -> bool {
        runs < RUNS_MAX && self.seconds_since_flush >= interval_seconds(runs)
    }

    /// Returns the part of a write buffer of `bytes_max` that may be filled by now.
    pub(super) fn buffer_bytes(&self, runs: u64, bytes_max: u64) -> u64 {
        let interval = interval_seconds(runs);
        if self.seconds_since_flush >= interval {
            return bytes_max;
        }
        bytes_max * (self.seconds_since_flush + 1) / (interval + 1)
    }
}

/// Returns the minimum time from the end of a flush to the start of the next flush.
fn interval_seconds(runs: u64) -> u64 {
    runs.checked_sub(RUNS_THROTTLED).map_or(0, |excess| 1 + excess / RUNS_PER_SECOND)
}
