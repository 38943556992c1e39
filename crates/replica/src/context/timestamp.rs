//! Generates the timestamps that the leader assigns to entries: Unix milliseconds that never go
//! backwards and never jump.
//!
//! Expiry depends only on these timestamps. A new leader starts from the highest timestamp in its
//! log, or from its wall clock if that is later. Timestamps then follow a *monotonic* clock that
//! includes system suspend, running up to [`SLEW_PERCENT`] faster or slower to converge on the wall
//! clock. So setting the clock ahead by an hour does not expire an hour's worth of keys at once.
//!
//! A virtual machine that was paused looks the same: its clocks stood still, and then the wall
//! clock jumps ahead. But a clock that was set wrong is usually corrected soon. So a wall clock
//! that has run steadily for long enough is trusted, and timestamps catch up faster
//! ([`TRUSTED_PERCENT`]). It is trusted sooner if a majority of several machines agrees with it.
//!
//! The clock can also jump between the election and the first entry of the term. So a new leader
//! follows its wall clock from the last reading that was near the majority's.

use std::time::Duration;

use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::{Clock, Mono};

/// How much faster or slower than monotonic time timestamps may run.
const SLEW_PERCENT: u64 = 10;
/// How much faster than monotonic time, in percent, timestamps may run to catch up with a trusted
/// wall clock.
const TRUSTED_PERCENT: u64 = 900;
/// If the wall clock jumps by more milliseconds than this between two readings, it is not trusted
/// until it has run steadily for long enough again.
const STEADY_MS: u64 = 1_000;
/// A wall clock reading older than this is stale.
const LATELY: Duration = Duration::from_secs(5);

/// The evidence that the wall clock is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerClockAgreement {
    /// A majority of several nodes agrees with this wall clock.
    Majority,
    /// There is no other node to compare with.
    Nobody,
    /// Another node disagrees with this wall clock, and it is unknown which is right.
    Contradiction,
}

impl PeerClockAgreement {
    /// How long a wall clock must have run steadily before it is trusted.
    fn trusts_after(self) -> Duration {
        match self {
            Self::Majority => Duration::from_secs(10 * 60),
            Self::Nobody => Duration::from_secs(60 * 60),
            Self::Contradiction => Duration::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct WallClockReading {
    wall_ms: u64,
    at: Mono,
    /// The time since which the wall clock has run without a jump.
    steady_since: Mono,
    is_trusted: bool,
}

/// The leader's clock for timestamps. It counts microseconds, so that rounding errors do not add
/// up.
#[derive(Debug, Default)]
pub(crate) struct TimestampClock {
    last_us: u64,
    read_at: Mono,
    /// The last wall clock reading that was close to the majority's clocks.
    near: Option<WallClockReading>,
}

impl TimestampClock {
    /// Records a reading `wall_ms` of the wall clock that is near the clocks of a majority, or that
    /// nobody can prove wrong.
    pub(crate) fn found_near(
        &mut self,
        wall_ms: u64,
        now: Mono,
        clock_agreement: PeerClockAgreement,
    ) {
        let is_steady = |before: &WallClockReading| {
            let passed_ms = u64::try_from(now.since(before.at).as_millis()).unwrap_or(u64::MAX);
            let expected_ms = before.wall_ms.saturating_add(passed_ms);
            now.since(before.at) < LATELY && wall_ms.abs_diff(expected_ms) <= STEADY_MS
        };
        let steady_since = self.near.filter(is_steady).map_or(now, |before| before.steady_since);
        let is_trusted = now.since(steady_since) >= clock_agreement.trusts_after();
        self.near = Some(WallClockReading { wall_ms, at: now, steady_since, is_trusted });
    }

    /// Starts the clock for this node's term as leader. `highest_ms` is the highest timestamp in
    /// its log.
    pub(crate) fn lead_from(&mut self, highest_ms: u64, clock: &dyn Clock) {
        self.read_at = clock.boottime();
        let wall_us = clock.wall_ms().saturating_mul(1000);
        let start_us = self.near.map_or(wall_us, |near| {
            let from_us = near.wall_ms.saturating_mul(1000);
            let (slowest, fastest) = followed(from_us, near.at, self.read_at, SLEW_PERCENT);
            // Allow one millisecond on each side, because wall clock readings are rounded down to
            // milliseconds.
            wall_us.clamp(slowest.saturating_sub(1000), fastest.saturating_add(1000))
        });
        self.last_us = start_us.max(highest_ms.saturating_mul(1000));
        if planted::is(PlantedBug::TimestampsAhead) {
            self.last_us += 1_000_000;
        }
    }

    /// Advances the clock, and returns the timestamp for an entry or a read.
    pub(crate) fn now_ms(&mut self, clock: &dyn Clock) -> u64 {
        let now = clock.boottime();
        if let Some(now_us) = self.at(now, clock) {
            (self.read_at, self.last_us) = (now, now_us);
        }
        self.last_us / 1000
    }

    /// The milliseconds by which the wall clock is ahead of this clock. Negative if it is behind.
    pub(crate) fn wall_ahead_ms(&self, clock: &dyn Clock) -> i64 {
        let now_us = self.at(clock.boottime(), clock).unwrap_or(self.last_us);
        clock.wall_ms().cast_signed().saturating_sub((now_us / 1000).cast_signed())
    }

    /// Returns this clock's time at `now`, or `None` if too little time has passed to advance it.
    fn at(&self, now: Mono, clock: &dyn Clock) -> Option<u64> {
        let trusts = |found: WallClockReading| found.is_trusted && now.since(found.at) < LATELY;
        let faster = if self.near.is_some_and(trusts) { TRUSTED_PERCENT } else { SLEW_PERCENT };
        let (slowest, fastest) = followed(self.last_us, self.read_at, now, faster);
        let wall_us = clock.wall_ms().saturating_mul(1000);
        (slowest > self.last_us).then(|| wall_us.clamp(slowest, fastest))
    }
}

/// The lowest and highest value at `now` of a timestamp that was `from_us` at `since`. It may run
/// `faster` percent faster than real time.
fn followed(from_us: u64, since: Mono, now: Mono, faster: u64) -> (u64, u64) {
    let passed_us = u64::try_from(now.since(since).as_micros()).unwrap_or(u64::MAX);
    let part = |percent: u64| passed_us.saturating_mul(percent) / 100;
    let slowest = from_us.saturating_add(passed_us - part(SLEW_PERCENT).min(passed_us));
    (slowest, from_us.saturating_add(passed_us.saturating_add(part(faster))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A clock whose monotonic time, suspended time and wall time the test sets.
    #[derive(Default)]
    struct ManualClock {
        mono_ms: AtomicU64,
        slept_ms: AtomicU64,
        wall_ms: AtomicU64,
    }

    impl Clock for ManualClock {
        fn now(&self) -> Mono {
            Mono(Duration::from_millis(self.mono_ms.load(Ordering::Relaxed)))
        }
        fn boottime(&self) -> Mono {
            self.now() + Duration::from_millis(self.slept_ms.load(Ordering::Relaxed))
        }
        fn wall_ms(&self) -> u64 {
            self.wall_ms.load(Ordering::Relaxed)
        }
        fn sleep_until(&self, _: Mono) -> quorate_env::clock::Sleep {
            Box::pin(std::future::pending())
        }
    }

    fn set(manual_clock: &ManualClock, mono_ms: u64, wall_ms: u64) {
        manual_clock.mono_ms.store(mono_ms, Ordering::Relaxed);
        manual_clock.wall_ms.store(wall_ms, Ordering::Relaxed);
    }

    #[test]
    fn a_new_leader_gives_no_timestamp_below_its_log() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 5_000);
        timestamps.lead_from(9_000, &manual_clock);
        assert_eq!(timestamps.now_ms(&manual_clock), 9_000);
        set(&manual_clock, 1_000, 6_000);
        assert_eq!(
            timestamps.now_ms(&manual_clock),
            9_900,
            "slowly, until the wall clock has caught up"
        );
    }

    #[test]
    fn a_wall_clock_that_jumps_ahead_is_followed_slowly() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, &manual_clock);
        set(&manual_clock, 1_000, 3_600_000);
        assert_eq!(timestamps.now_ms(&manual_clock), 11_100);
    }

    #[test]
    fn a_wall_clock_that_jumps_back_never_turns_timestamps_back() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, &manual_clock);
        set(&manual_clock, 100, 0);
        assert_eq!(timestamps.now_ms(&manual_clock), 10_090);
    }

    #[test]
    fn a_wall_clock_that_jumps_between_the_votes_and_the_term_is_not_believed() {
        for jumped_ms in [5 * 3_600_000, 0] {
            let manual_clock = ManualClock::default();
            let mut timestamps = TimestampClock::default();
            set(&manual_clock, 0, 1_000_000);
            timestamps.found_near(1_000_000, manual_clock.boottime(), PeerClockAgreement::Majority);
            set(&manual_clock, 100, jumped_ms);
            timestamps.lead_from(0, &manual_clock);
            let began_ms = timestamps.now_ms(&manual_clock);
            assert!((1_000_089..=1_000_111).contains(&began_ms), "{began_ms}");
        }
    }

    #[test]
    fn a_steady_wall_clock_is_kept_exactly() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, &manual_clock);
        for step in 1..100 {
            set(&manual_clock, step * 7, 10_000 + step * 7);
            assert_eq!(timestamps.now_ms(&manual_clock), 10_000 + step * 7);
        }
    }

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn time_that_passed_in_sleep_has_passed() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, &manual_clock);
        set(&manual_clock, 1_000, 11_000 + 8 * HOUR_MS);
        manual_clock.slept_ms.store(8 * HOUR_MS, Ordering::Relaxed);
        assert_eq!(timestamps.now_ms(&manual_clock), 11_000 + 8 * HOUR_MS);
    }

    /// Simulates a leader for `minutes`. Its wall clock is set ahead by `ahead_ms` at the start,
    /// and is read every second. Returns how far the wall clock is then ahead of the timestamps.
    fn left_after(minutes: u64, ahead_ms: u64, clock_agreement: PeerClockAgreement) -> i64 {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 1_000_000);
        timestamps.found_near(1_000_000, manual_clock.boottime(), clock_agreement);
        timestamps.lead_from(0, &manual_clock);
        let mut last = 0;
        for second in 1..=minutes * 60 {
            set(&manual_clock, second * 1000, 1_000_000 + second * 1000 + ahead_ms);
            timestamps.found_near(manual_clock.wall_ms(), manual_clock.boottime(), clock_agreement);
            let timestamp = timestamps.now_ms(&manual_clock);
            assert!(timestamp > last, "it went back");
            last = timestamp;
        }
        timestamps.wall_ahead_ms(&manual_clock)
    }

    #[test]
    fn a_wall_clock_that_was_set_by_mistake_and_put_right_soon_has_expired_little() {
        let (day, minutes) = (24 * HOUR_MS.cast_signed(), |ms: i64| ms / 60_000);
        assert_eq!(minutes(day - left_after(9, 24 * HOUR_MS, PeerClockAgreement::Majority)), 0);
        assert_eq!(minutes(day - left_after(59, 24 * HOUR_MS, PeerClockAgreement::Nobody)), 5);
    }

    #[test]
    fn timestamps_find_back_when_the_machine_was_paused_with_its_clocks() {
        assert_eq!(left_after(70, 8 * HOUR_MS, PeerClockAgreement::Majority), 0);
        assert_eq!(left_after(120, 8 * HOUR_MS, PeerClockAgreement::Nobody), 0);
        let left = left_after(120, 8 * HOUR_MS, PeerClockAgreement::Contradiction);
        assert_eq!(left, 8 * HOUR_MS.cast_signed() - 12 * 60_000);
    }
}
