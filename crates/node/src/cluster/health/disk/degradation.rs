//! Detects a *degraded* disk, which works but is persistently much slower than another voter's.
//!
//! Each write is compared with the other voter's slowest recent write. All voters write the same
//! entries, so a bulk load slows them all down, and makes no disk count as degraded.

use std::time::Duration;

use quorate_env::Mono;
use quorate_replica::disk_state::DEGRADED_ABOVE;

use super::SPEEDUP_MIN;
use super::report::DiskReport;

/// How long slow writes must predominate until a disk is degraded, and fast writes until the disk
/// has recovered.
const PERIOD: Duration = Duration::from_secs(5);

/// The most time that one write represents, so that a single stall cannot decide the result.
const SAMPLE_MAX: Duration = Duration::from_secs(1);

/// If a disk recovers after a leadership transfer, the leader's own work may have been the cause.
/// The node then tolerates a degraded disk for this long, so that leadership does not circulate.
const COOLDOWN: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct SlowDiskDetector {
    /// The number of log writes at the latest sample.
    writes: u64,
    sampled_at: Mono,
    /// The time with slow writes minus the time with fast writes, between zero and [`PERIOD`].
    slow_time: Duration,
    /// The duration of the latest slow write, while the disk is degraded.
    latency: Option<Duration>,
    has_transferred: bool,
    cooldown_until: Mono,
}

impl SlowDiskDetector {
    /// Samples the latest log write, if it is new. `fastest_voter` returns the lowest latency that
    /// another voter has reported.
    pub(super) fn record(
        &mut self,
        (writes, latency): (u64, Duration),
        fastest_voter: impl FnOnce() -> Option<DiskReport>,
        now: Mono,
    ) {
        if std::mem::replace(&mut self.writes, writes) == writes {
            return;
        }
        let elapsed = now.since(std::mem::replace(&mut self.sampled_at, now)).min(SAMPLE_MAX);
        // The threshold for recovery is lower, so that a disk near the limit does not flap.
        let factor = if self.latency.is_some() { SPEEDUP_MIN / 2 } else { SPEEDUP_MIN };
        let is_faster = |other| other <= DiskReport::of(latency / factor);
        if latency > DEGRADED_ABOVE && fastest_voter().is_some_and(is_faster) {
            self.slow_time = (self.slow_time + elapsed).min(PERIOD);
            if self.slow_time == PERIOD {
                self.latency = Some(latency);
            }
            return;
        }
        self.slow_time = self.slow_time.saturating_sub(elapsed);
        if self.slow_time.is_zero() {
            self.latency = None;
            if std::mem::take(&mut self.has_transferred) {
                self.cooldown_until = now + COOLDOWN;
            }
        }
    }

    /// Returns the write latency if the disk is degraded.
    pub(super) fn latency(&self) -> Option<Duration> {
        self.latency
    }

    pub(super) fn is_cooling_down(&self, now: Mono) -> bool {
        now < self.cooldown_until
    }

    pub(super) fn record_transfer(&mut self) {
        self.has_transferred = self.latency.is_some();
    }
}
