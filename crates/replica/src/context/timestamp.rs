//! Generates the timestamps that the leader assigns to entries: Unix milliseconds that never go
//! backwards and never jump (`docs/design/replication.md#clocks`).
//!
//! The leader keeps an *estimate* of the wall clock. The estimate follows a monotonic clock that
//! includes system suspend, and runs up to [`SLEW_PERCENT`] faster or slower to correct drift. A
//! timestamp is that estimate, converted by the [`ClockOffset`] in the replicated state.
//!
//! If the wall clock is stepped, and no other voter's clock contradicts it, the estimate jumps with
//! the wall clock. The leader then replicates a new offset, so that the timestamps do not jump.
//!
//! A step can depose a leader before that leader has replicated the offset. Every member therefore
//! watches the log's time that its wall clock and the offset yield. After a jump of that time, a
//! new leader continues from the *anchor*, which is its last reading before the jump.
//!
//! The clock can also jump between the election and the first entry of the term. So a new leader
//! follows its wall clock from the last reading that was near the majority's.

use std::time::Duration;

use quorate_api::duration::millis;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::{Clock, Mono};
use quorate_keyspace::ClockOffset;

/// How much faster or slower than monotonic time the estimate may run.
const SLEW_PERCENT: u64 = 10;
/// A difference of more milliseconds than this is a step of the wall clock, rather than drift.
const STEP_MS: u64 = 1_000;
/// The maximum difference between two wall clocks that still counts as agreement. A node whose
/// clock disagrees with a majority of the voters can't become leader.
pub const CLOCK_SKEW_MS_MAX: u64 = 5_000;
/// How far apart the wall clocks of a majority may be, including the delay of their comparison.
const SKEW_MS: u64 = CLOCK_SKEW_MS_MAX + 1_000;
/// A wall clock reading older than this is stale.
const LATELY: Duration = Duration::from_secs(5);
/// The longest time for which writes wait until the other voters confirm a step.
const CONFIRMATION: Duration = Duration::from_secs(1);
/// For this long after a step, a new leader considers that no leader has recorded the step yet.
const UNRECORDED: Duration = Duration::from_secs(60);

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

#[derive(Clone, Copy, Debug)]
struct WallClockReading {
    wall_ms: u64,
    at: Mono,
    agreement: PeerClockAgreement,
    /// The latest offset that this member had applied.
    offset: ClockOffset,
}

impl WallClockReading {
    /// Returns the time nearest to `wall_ms` that the wall clock can show at `now` without a step.
    fn nearest(self, wall_ms: u64, now: Mono) -> u64 {
        let (slowest, fastest) = followed(self.wall_ms.saturating_mul(1000), self.at, now);
        // Allow one millisecond on each side, because readings are rounded down to milliseconds.
        wall_ms.clamp((slowest / 1000).saturating_sub(1), fastest / 1000 + 1)
    }

    fn leads_to(self, wall_ms: u64, now: Mono) -> bool {
        self.nearest(wall_ms, now).abs_diff(wall_ms) <= STEP_MS
    }

    /// Returns whether this reading shows that the wall clock is right to show `wall_ms` at `now`.
    fn confirms(self, wall_ms: u64, now: Mono) -> bool {
        now.since(self.at) < LATELY
            && match self.agreement {
                PeerClockAgreement::Majority => self.leads_to(wall_ms, now),
                PeerClockAgreement::Nobody => true,
                PeerClockAgreement::Contradiction => false,
            }
    }
}

/// The leader's clock for timestamps.
#[derive(Debug, Default)]
pub(crate) struct TimestampClock {
    /// The estimate at `read_at`. It counts microseconds, so that rounding errors do not add up.
    estimate_us: u64,
    read_at: Mono,
    /// The offset as of the end of the leader's log.
    offset: ClockOffset,
    /// The last wall clock reading that was close to the majority's clocks.
    near: Option<WallClockReading>,
    /// The time of the first such reading.
    near_since: Option<Mono>,
    /// The wall clock has been stepped between two such readings.
    has_seen_step: bool,
    /// The last such reading that continued the log's time without a jump.
    anchor: Option<WallClockReading>,
    /// Since when the anchors have continued each other.
    continuous_since: Mono,
    /// For how long the readings have contradicted the anchor.
    contradicted: Duration,
    /// See [`quorate_api::Status::majority_epoch_ms`].
    pub(crate) majority_epoch_ms: Option<i64>,
}

impl TimestampClock {
    /// Records a reading `wall_ms` of the wall clock that is near the clocks of a majority, or that
    /// nobody can prove wrong.
    pub(crate) fn found_near(
        &mut self,
        wall_ms: u64,
        at: Mono,
        agreement: PeerClockAgreement,
        offset: ClockOffset,
    ) {
        let reading = WallClockReading { wall_ms, at, agreement, offset };
        let before = self.near.replace(reading).unwrap_or(reading);
        self.near_since.get_or_insert(at);
        self.has_seen_step |= !before.leads_to(wall_ms, at);
        // The time during which this clock was far from the majority's does not count.
        self.contradicted += at.since(before.at).min(LATELY);
        // A lasting jump is real time that the monotonic clock has missed, as in a paused VM.
        if self.anchor.is_none() || self.contradicted > UNRECORDED {
            self.continuous_since = at;
        } else if self.anchored_ms(wall_ms, offset, at).is_some() {
            return;
        }
        (self.anchor, self.contradicted) = (Some(reading), Duration::ZERO);
    }

    /// Returns the log's time according to the anchor, if `wall_ms` and `offset` yield a jump.
    fn anchored_ms(&self, wall_ms: u64, offset: ClockOffset, now: Mono) -> Option<u64> {
        let anchor = self.anchor?;
        // All three times are on the wall clock as it ran at the anchor.
        let expected_ms = anchor.wall_ms + millis(now.since(anchor.at));
        let recorded_ms = anchor.offset.to_wall(offset.log_ms);
        let found_ms = anchor.offset.to_wall(offset.to_log(wall_ms));
        // A new offset overrules the anchor if the offset has just recorded this wall clock, or
        // predates the readings, as in a replayed log.
        let first_ms = expected_ms.saturating_sub(millis(now.since(self.continuous_since)));
        let observed = first_ms.saturating_sub(SKEW_MS)..=expected_ms + SKEW_MS;
        let is_overruled = offset != anchor.offset
            && (offset.wall_ms.abs_diff(wall_ms) <= millis(UNRECORDED)
                || !observed.contains(&recorded_ms));
        (!is_overruled && !anchor.leads_to(found_ms, now))
            .then(|| offset.to_log(offset.wall_ms + expected_ms.saturating_sub(recorded_ms)))
    }

    /// Starts the clock for this node's term as leader. `highest_ms` is the highest timestamp in
    /// its log, and `offset` is the latest offset.
    pub(crate) fn lead_from(&mut self, highest_ms: u64, offset: ClockOffset, clock: &dyn Clock) {
        let now = clock.boottime();
        (self.read_at, self.offset) = (now, offset);
        let wall_ms = self.near.map_or(clock.wall_ms(), |near| near.nearest(clock.wall_ms(), now));
        let converted_ms = offset.to_log(wall_ms);
        let may_have_rebooted =
            !self.has_seen_step && self.near_since.is_none_or(|at| now.since(at) <= UNRECORDED);
        let best_ms = match self.anchored_ms(wall_ms, offset, now) {
            Some(anchored_ms) => anchored_ms,
            None if may_have_rebooted && is_undone(highest_ms, wall_ms, converted_ms) => wall_ms,
            None => converted_ms,
        };
        let start_ms = best_ms.max(highest_ms);
        let estimate_ms = if start_ms == converted_ms { wall_ms } else { offset.to_wall(start_ms) };
        self.estimate_us = estimate_ms.saturating_mul(1000);
        if planted::is(PlantedBug::TimestampsAhead) {
            self.estimate_us += 1_000_000;
        }
    }

    /// Advances the clock, and returns the timestamp for an entry or a read.
    pub(crate) fn now_ms(&mut self, clock: &dyn Clock) -> u64 {
        let now = clock.boottime();
        if let Some(now_us) = self.at(now, clock.wall_ms()) {
            (self.read_at, self.estimate_us) = (now, now_us);
        }
        self.offset.to_log(self.estimate_us / 1000)
    }

    /// Returns the offset to replicate, if the wall clock has been stepped.
    pub(crate) fn step(&mut self, clock: &dyn Clock) -> Option<ClockOffset> {
        let (log_ms, wall_ms) = (self.now_ms(clock), clock.wall_ms());
        let is_stepped = wall_ms.abs_diff(self.estimate_us / 1000) > STEP_MS
            && self.near?.confirms(wall_ms, clock.boottime())
            && !planted::is(PlantedBug::ClockStepNotReplicated);
        // After a step has been undone, the rest of the difference is mere drift.
        let wall_ms = if wall_ms.abs_diff(log_ms) <= STEP_MS { log_ms } else { wall_ms };
        is_stepped.then(|| self.offset.stepped(log_ms, wall_ms))
    }

    /// Returns whether the wall clock has just been stepped, and the other voters have yet to
    /// confirm that step. Until then, a new absolute deadline would be wrong by the step.
    pub(crate) fn awaits_confirmation(&self, clock: &dyn Clock) -> bool {
        let (wall_ms, now) = (clock.wall_ms(), clock.boottime());
        self.near.is_some_and(|near| {
            near.agreement != PeerClockAgreement::Contradiction
                && !near.leads_to(wall_ms, now)
                && now.since(near.at) < CONFIRMATION
        })
    }

    /// Continues from the result of [`TimestampClock::step`], which has been proposed.
    pub(crate) fn adopt(&mut self, offset: ClockOffset) {
        (self.offset, self.estimate_us) = (offset, offset.wall_ms.saturating_mul(1000));
    }

    /// The milliseconds by which the wall clock is ahead of the timestamps. Negative if it is
    /// behind.
    pub(crate) fn wall_ahead_ms(&self, clock: &dyn Clock) -> i64 {
        let wall_ms = clock.wall_ms();
        let now_us = self.at(clock.boottime(), wall_ms).unwrap_or(self.estimate_us);
        wall_ms.cast_signed().saturating_sub(self.offset.to_log(now_us / 1000).cast_signed())
    }

    /// Returns the Unix microseconds for `TIME` in a script that only reads.
    pub(crate) fn time_us(&self, clock: &dyn Clock) -> u64 {
        let Some(epoch_ms) = self.majority_epoch_ms else { return clock.wall_us() };
        millis(clock.boottime().0).saturating_add_signed(epoch_ms).saturating_mul(1000)
    }

    /// Returns the estimate at `now`, or `None` if too little time has passed to advance it.
    fn at(&self, now: Mono, wall_ms: u64) -> Option<u64> {
        let (slowest, fastest) = followed(self.estimate_us, self.read_at, now);
        (slowest > self.estimate_us).then(|| wall_ms.saturating_mul(1000).clamp(slowest, fastest))
    }
}

/// Guesses whether a reboot has undone a recorded backward step, from the wall clock and its
/// conversion to the log's time. That looks like an outage as long as the step. The guess only ever
/// selects the earlier time, because the later one could expire all keys.
fn is_undone(highest_ms: u64, wall_ms: u64, converted_ms: u64) -> bool {
    const DOWNTIME_MS_MAX: u64 = 24 * 60 * 60 * 1000;
    const LARGE_STEP_MS: u64 = 20 * 60 * 1000;
    (wall_ms + LARGE_STEP_MS >= highest_ms && converted_ms > wall_ms + LARGE_STEP_MS)
        || converted_ms > wall_ms.max(highest_ms + DOWNTIME_MS_MAX)
}

/// The lowest and highest value at `now` of an estimate that was `from_us` at `since`.
fn followed(from_us: u64, since: Mono, now: Mono) -> (u64, u64) {
    let passed_us = u64::try_from(now.since(since).as_micros()).unwrap_or(u64::MAX);
    let slew_us = passed_us.saturating_mul(SLEW_PERCENT) / 100;
    let exact_us = from_us.saturating_add(passed_us);
    (exact_us - slew_us, exact_us.saturating_add(slew_us))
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
        timestamps.lead_from(9_000, ClockOffset::default(), &manual_clock);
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
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        set(&manual_clock, 1_000, 3_600_000);
        assert_eq!(timestamps.now_ms(&manual_clock), 11_100);
    }

    #[test]
    fn a_wall_clock_that_jumps_back_never_turns_timestamps_back() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        set(&manual_clock, 100, 0);
        assert_eq!(timestamps.now_ms(&manual_clock), 10_090);
    }

    #[test]
    fn a_new_leader_ignores_a_wall_clock_jump_since_its_election() {
        for jumped_ms in [5 * 3_600_000, 0] {
            let manual_clock = ManualClock::default();
            let mut timestamps = TimestampClock::default();
            set(&manual_clock, 0, 1_000_000);
            timestamps.found_near(
                1_000_000,
                manual_clock.boottime(),
                PeerClockAgreement::Majority,
                ClockOffset::default(),
            );
            set(&manual_clock, 100, jumped_ms);
            timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
            let began_ms = timestamps.now_ms(&manual_clock);
            assert!((1_000_089..=1_000_111).contains(&began_ms), "{began_ms}");
        }
    }

    #[test]
    fn a_steady_wall_clock_is_kept_exactly() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        for step in 1..100 {
            set(&manual_clock, step * 7, 10_000 + step * 7);
            assert_eq!(timestamps.now_ms(&manual_clock), 10_000 + step * 7);
        }
    }

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn timestamps_include_the_time_during_which_the_machine_was_suspended() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, 10_000);
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        set(&manual_clock, 1_000, 11_000 + 8 * HOUR_MS);
        manual_clock.slept_ms.store(8 * HOUR_MS, Ordering::Relaxed);
        assert_eq!(timestamps.now_ms(&manual_clock), 11_000 + 8 * HOUR_MS);
    }

    const START_MS: u64 = 1_000 * HOUR_MS;

    /// Simulates a leader for `minutes`. Its wall clock is stepped by `step_ms` at the start, and
    /// is read every second. Returns how far the wall clock is then ahead of the timestamps, and
    /// the number of offsets that the leader has proposed.
    fn after(minutes: u64, step_ms: i64, agreement: PeerClockAgreement) -> (i64, u32) {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, START_MS);
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        let (mut last, mut offsets) = (START_MS, 0);
        for ms in (1..=minutes * 60).map(|second| second * 1000) {
            set(&manual_clock, ms, (START_MS + ms).saturating_add_signed(step_ms));
            timestamps.found_near(
                manual_clock.wall_ms(),
                manual_clock.boottime(),
                agreement,
                timestamps.offset,
            );
            if let Some(offset) = timestamps.step(&manual_clock) {
                timestamps.adopt(offset);
                offsets += 1;
            }
            let timestamp = timestamps.now_ms(&manual_clock);
            assert!((last + 900..=last + 10_000).contains(&timestamp), "{last}, then {timestamp}");
            last = timestamp;
        }
        (timestamps.wall_ahead_ms(&manual_clock), offsets)
    }

    #[test]
    fn timestamps_converge_after_a_wall_clock_jump_and_record_at_most_one_clock_offset() {
        let hour = HOUR_MS.cast_signed();
        for agreement in [PeerClockAgreement::Majority, PeerClockAgreement::Nobody] {
            assert_eq!(after(7 * 60, 8 * hour, agreement), (8 * hour - 100, 1));
            assert_eq!(after(9 * 60, 8 * hour, agreement), (0, 1));
            assert_eq!(after(60, -2 * hour, agreement), (100 - 2 * hour, 1));
            assert_eq!(after(22 * 60, -2 * hour, agreement), (0, 1));
        }
        let slewed = (8 * hour - 12 * 60_000, 0);
        assert_eq!(after(120, 8 * hour, PeerClockAgreement::Contradiction), slewed);
    }

    #[test]
    fn a_wall_clock_jump_that_no_majority_has_confirmed_is_not_recorded() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        set(&manual_clock, 0, START_MS);
        timestamps.found_near(
            START_MS,
            manual_clock.boottime(),
            PeerClockAgreement::Majority,
            ClockOffset::default(),
        );
        timestamps.lead_from(0, ClockOffset::default(), &manual_clock);
        set(&manual_clock, 100, START_MS + HOUR_MS);
        assert_eq!(timestamps.step(&manual_clock), None);
    }

    #[test]
    fn a_step_awaits_its_confirmation_for_at_most_a_second() {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        timestamps.found_near(
            START_MS,
            manual_clock.boottime(),
            PeerClockAgreement::Majority,
            ClockOffset::default(),
        );
        let (behind_ms, ahead_ms) = (START_MS - HOUR_MS, START_MS + HOUR_MS);
        for (mono_ms, wall_ms, awaits) in
            [(99, START_MS, false), (99, ahead_ms, true), (99, behind_ms, true), (1_000, 0, false)]
        {
            set(&manual_clock, mono_ms, wall_ms);
            assert_eq!(timestamps.awaits_confirmation(&manual_clock), awaits, "{wall_ms}");
        }
        // In a tie, the reading is the earliest of the clocks, and nobody can confirm a step.
        let (now, tie) = (manual_clock.boottime(), PeerClockAgreement::Contradiction);
        timestamps.found_near(START_MS, now, tie, ClockOffset::default());
        set(&manual_clock, 1_000, ahead_ms);
        assert!(!timestamps.awaits_confirmation(&manual_clock));
    }

    #[test]
    fn a_new_leader_keeps_the_clock_offset_unless_the_wall_clock_jump_was_undone() {
        for wall_ms in [START_MS - 900 * HOUR_MS, START_MS + 8 * HOUR_MS] {
            let offset = ClockOffset::default().stepped(START_MS, wall_ms);
            for (restarted_ms, is_undone) in [(wall_ms, false), (START_MS, true)] {
                let manual_clock = ManualClock::default();
                let mut timestamps = TimestampClock::default();
                set(&manual_clock, 0, restarted_ms + 5_000);
                timestamps.found_near(
                    restarted_ms + 5_000,
                    Mono::default(),
                    PeerClockAgreement::Nobody,
                    offset,
                );
                timestamps.lead_from(START_MS, offset, &manual_clock);
                // The downtime does not count if the clock is behind the log.
                let downtime_ms = if restarted_ms < wall_ms { 0 } else { 5_000 };
                assert_eq!(timestamps.now_ms(&manual_clock), START_MS + downtime_ms);
                assert_eq!(timestamps.step(&manual_clock).is_some(), is_undone);
            }
        }
    }

    #[test]
    fn a_reboot_with_a_slow_clock_after_a_forward_step_expires_no_key_early() {
        let offset = ClockOffset::default().stepped(START_MS, START_MS + 8 * HOUR_MS);
        for behind_ms in [15_000, HOUR_MS, 5 * HOUR_MS, 8 * HOUR_MS, 30 * HOUR_MS] {
            let (manual_clock, mut timestamps) =
                (ManualClock::default(), TimestampClock::default());
            set(&manual_clock, 0, offset.wall_ms - behind_ms);
            timestamps.lead_from(START_MS, offset, &manual_clock);
            assert_eq!(timestamps.now_ms(&manual_clock), START_MS, "{behind_ms} ms");
        }
    }

    #[test]
    fn a_restart_does_not_mistake_idle_time_for_the_undoing_of_a_backward_clock_jump() {
        for (step_ms, idle_ms) in
            [(20_000, 21_000), (20_000, 60_000), (HOUR_MS / 4, HOUR_MS * 3 / 4)]
        {
            let offset = ClockOffset::default().stepped(START_MS, START_MS - step_ms);
            let (manual_clock, mut timestamps) =
                (ManualClock::default(), TimestampClock::default());
            set(&manual_clock, 0, offset.wall_ms + idle_ms);
            timestamps.lead_from(START_MS, offset, &manual_clock);
            assert_eq!(timestamps.now_ms(&manual_clock), START_MS + idle_ms, "{step_ms} ms");
        }
    }

    #[test]
    fn a_reboot_that_roughly_undoes_a_large_backward_step_expires_no_key_early() {
        let offset = ClockOffset::default().stepped(START_MS, START_MS - 8 * HOUR_MS);
        for wall_ms in [START_MS + HOUR_MS, START_MS - 15_000] {
            let (manual_clock, mut timestamps) =
                (ManualClock::default(), TimestampClock::default());
            set(&manual_clock, 0, wall_ms);
            timestamps.lead_from(START_MS, offset, &manual_clock);
            assert!(timestamps.now_ms(&manual_clock).abs_diff(wall_ms.max(START_MS)) <= 1);
        }
    }

    #[test]
    fn timestamps_stay_continuous_when_a_follower_that_saw_a_clock_jump_becomes_leader() {
        for step_ms in [-20_000, 20_000, -7_200_000, 7_200_000] {
            let wall_ms = START_MS.saturating_add_signed(step_ms);
            let recorded = ClockOffset::default().stepped(START_MS, wall_ms);
            for (offset, idle_ms) in
                [(ClockOffset::default(), 2_000), (recorded, 30_000), (recorded, 600_000)]
            {
                let manual_clock = ManualClock::default();
                let mut timestamps = TimestampClock::default();
                let none = ClockOffset::default();
                for (mono_ms, wall_ms, offset) in
                    [(0, START_MS, none), (0, wall_ms, none), (idle_ms, wall_ms + idle_ms, offset)]
                {
                    set(&manual_clock, mono_ms, wall_ms);
                    timestamps.found_near(
                        wall_ms,
                        manual_clock.now(),
                        PeerClockAgreement::Majority,
                        offset,
                    );
                }
                timestamps.lead_from(START_MS, offset, &manual_clock);
                let error_ms = timestamps.now_ms(&manual_clock).abs_diff(START_MS + idle_ms);
                assert!(error_ms <= 201, "{error_ms} ms off after {step_ms} and {idle_ms} ms");
            }
        }
    }

    /// Gives a follower `readings` of (seconds since its start, error of its wall clock in hours,
    /// offset), and makes it the leader of an idle log. Returns the error of its first timestamp.
    fn error_ms_after(readings: &[(u64, i64, ClockOffset)]) -> u64 {
        let (manual_clock, mut timestamps) = (ManualClock::default(), TimestampClock::default());
        let (mut true_ms, mut latest) = (START_MS, ClockOffset::default());
        for &(seconds, hours, offset) in readings {
            (true_ms, latest) = (START_MS + seconds * 1000, offset);
            let wall_ms = true_ms.saturating_add_signed(hours * HOUR_MS.cast_signed());
            set(&manual_clock, seconds * 1000, wall_ms);
            timestamps.found_near(
                wall_ms,
                manual_clock.now(),
                PeerClockAgreement::Majority,
                offset,
            );
        }
        timestamps.lead_from(latest.log_ms, latest, &manual_clock);
        timestamps.now_ms(&manual_clock).abs_diff(true_ms)
    }

    #[test]
    fn a_new_leader_continues_the_logs_time_whichever_steps_and_offsets_it_has_seen() {
        for hours in [-8, -1, 1, 8] {
            let stepped = |log_ms: u64| {
                let wall_ms = log_ms.saturating_add_signed(hours * HOUR_MS.cast_signed());
                ClockOffset::default().stepped(log_ms, wall_ms)
            };
            let (none, new, old) =
                (ClockOffset::default(), stepped(START_MS + 100_000), stepped(START_MS - 600_000));
            let cases: [(&str, &[_]); 4] = [
                ("undone", &[(0, 0, none), (100, hours, none), (101, hours, new), (110, 0, new)]),
                ("only others stepped", &[(0, 0, none), (100, 0, new), (900, 0, new)]),
                ("seen late", &[(0, 0, none), (900, hours, new)]),
                ("replayed", &[(0, hours, none), (1, hours, old)]),
            ];
            for (case, readings) in cases {
                assert!(error_ms_after(readings) <= 1, "{case}, {hours} hours");
            }
        }
    }

    #[test]
    fn a_follower_accepts_a_jump_that_no_leader_records_within_a_minute() {
        let none = ClockOffset::default();
        let readings = Vec::from_iter((0..=70).map(|second| (second, i64::from(second > 0), none)));
        assert_eq!(error_ms_after(&readings[..50]), 0);
        assert_eq!(error_ms_after(&readings), HOUR_MS);
    }

    #[test]
    fn an_offset_that_arrives_after_an_accepted_jump_overrules_the_anchor() {
        let (none, step_s) = (ClockOffset::default(), 7_200);
        let log_ms = START_MS + step_s * 1000;
        let mut readings = vec![(0, 0, none), (step_s - 1, 0, none)];
        readings.extend((step_s..step_s + 70).map(|second| (second, 1, none)));
        readings.push((step_s + 70, 1, none.stepped(log_ms, log_ms + HOUR_MS)));
        assert_eq!(error_ms_after(&readings), 0);
    }

    #[test]
    fn a_follower_adopts_the_offset_that_a_paused_majority_has_recorded() {
        let none = ClockOffset::default();
        let resumed = none.stepped(START_MS, START_MS + HOUR_MS);
        assert_eq!(error_ms_after(&[(0, 0, none), (3_601, 0, resumed)]), HOUR_MS);
    }
}
