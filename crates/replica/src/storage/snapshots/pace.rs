//! Decides when to snapshot a large state early, before the log has grown to the size of the state.
//!
//! A restart replays the log, which takes several times as long per key as loading a snapshot.
//! However, frequent snapshots of a large state are too expensive under heavy write load. So early
//! snapshots are taken only while the log grows slowly, and may use only a small fraction of the
//! time.

use std::time::Duration;

use quorate_env::Mono;

/// The log counts as growing slowly if it grows by at most [`CALM_BYTES`] within this interval.
const WINDOW: Duration = Duration::from_millis(250);
const CALM_BYTES: u64 = 1024 * 1024;
/// Early snapshots may take at most the elapsed time divided by this.
const TIME_PART: u32 = 20;
/// An early snapshot requires a log larger than the state divided by this, to limit disk writes.
const STATE_PART: u64 = 16;
/// An early snapshot also requires a log larger than `LogAndStateSizes::usual_bytes` divided by
/// this.
const USUAL_PART: u64 = 4;

/// The sizes that decide whether an early snapshot is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogAndStateSizes {
    /// The size of the log since the last snapshot.
    pub(super) log_bytes: u64,
    pub(super) state_bytes: u64,
    /// The log size that triggers an ordinary snapshot of a small state.
    pub(super) usual_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct EarlySnapshotPacer {
    /// When the current measurement interval began, and the size of the log at that time.
    window: (Mono, u64),
    began_at: Mono,
    rests_until: Mono,
}

impl EarlySnapshotPacer {
    /// On each tick: true if an early snapshot is due.
    pub(super) fn is_due(&mut self, now: Mono, sizes: LogAndStateSizes) -> bool {
        let (LogAndStateSizes { log_bytes, state_bytes, usual_bytes }, (since, before)) =
            (sizes, self.window);
        if now.since(since) < WINDOW {
            return false;
        }
        self.window = (now, log_bytes);
        log_bytes.abs_diff(before) <= CALM_BYTES
            && state_bytes > usual_bytes
            && log_bytes > (state_bytes / STATE_PART).max(usual_bytes / USUAL_PART)
            && now >= self.rests_until
    }

    /// Records the start of any snapshot, early or not.
    pub(super) fn begin(&mut self, now: Mono) {
        self.began_at = now;
    }

    /// Records the end of a snapshot, and pauses early snapshots in proportion to its duration.
    pub(super) fn end(&mut self, now: Mono) {
        self.rests_until = self.began_at + now.since(self.began_at).saturating_mul(TIME_PART);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Simulates ten minutes, and returns the start times of early snapshots, which take 3 s each.
    fn snapshots(state_bytes: u64, mut log_bytes: u64, bytes_per_second: u64) -> Vec<u64> {
        let (mut pace, mut begun) = (EarlySnapshotPacer::default(), Vec::new());
        for window in 1..2400 {
            let now = Mono::default() + WINDOW * window;
            log_bytes += bytes_per_second / 4;
            if pace.is_due(now, LogAndStateSizes { log_bytes, state_bytes, usual_bytes: 256 * MIB })
            {
                begun.push(now.0.as_secs());
                pace.begin(now);
                pace.end(now + Duration::from_secs(3));
                log_bytes = 0;
            }
        }
        begun
    }

    #[test]
    fn a_large_state_gets_one_snapshot_when_the_writes_have_ended() {
        assert_eq!(snapshots(1600 * MIB, 1500 * MIB, 0), [0]);
        assert_eq!(snapshots(1600 * MIB, 90 * MIB, 0), [], "little to replay");
        assert_eq!(snapshots(200 * MIB, 200 * MIB, 0), [], "a small state");
    }

    #[test]
    fn early_snapshots_are_a_minute_apart_and_are_skipped_under_heavy_writes() {
        let begun = snapshots(1600 * MIB, 0, 4 * MIB);
        assert!(begun.len() > 5 && begun.windows(2).all(|two| two[1] - two[0] >= 60), "{begun:?}");
        assert_eq!(snapshots(1600 * MIB, 0, 5 * MIB), []);
    }
}
