//! Converts between the log's time, in which deadlines are stored, and the wall clock, in which
//! clients give and receive all times (`docs/design/replication.md#clocks`).
//!
//! The two are equal until the wall clock is stepped. The log's time does not follow the step, so
//! no stored TTL changes. It keeps its distance for a while, and then converges:
//!
//! ```text
//!   offset ─ ─ ┌──────────┐
//!              │           ╲
//!   ───────────┘            ╲──────────► wall clock
//!            step   hold    converge
//! ```
//!
//! The leader's timestamps follow this course, so the conversion is also right for future times.

use quorate_engine::{EngineError, Reader};

use crate::layout::codec::Decoder;
use crate::layout::space::damaged;
use crate::layout::system_space;

const HOUR: u64 = 60 * 60 * 1000;
/// The offset is held for a duration equal to the size of the wall clock's step, but at least
/// `HOLD_MS_MIN` and at most `HOLD_MS_MAX`. A wrong step that is undone during the hold expires no
/// key early.
const HOLD_MS_MIN: u64 = HOUR;
const HOLD_MS_MAX: u64 = 24 * HOUR;
/// To converge, the log's time runs `RATE` times as fast as the wall clock if it is behind, and
/// loses one of every `RATE` milliseconds if it is ahead.
const RATE: i64 = 10;

/// The two clocks directly after the latest step of the wall clock, in Unix milliseconds. The
/// default value makes the clocks equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffset {
    /// The log's time.
    pub log_ms: u64,
    /// The wall clock.
    pub wall_ms: u64,
    /// For how long after `wall_ms` the offset is held.
    pub hold_ms: u64,
}

impl ClockOffset {
    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let Some(stored) = reader.get(system_space::clock_offset_key().as_slice())? else {
            return Ok(Self::default());
        };
        let mut decoder = Decoder::new(&stored);
        let mut next = || decoder.u64().ok_or_else(|| damaged("clock offset"));
        Ok(Self { log_ms: next()?, wall_ms: next()?, hold_ms: next()? })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [self.log_ms, self.wall_ms, self.hold_ms].map(u64::to_be_bytes).concat()
    }

    /// Returns the offset after the wall clock has been stepped to `wall_ms` at the log's time
    /// `log_ms`. A further step does not restart the hold, which would move distant deadlines by
    /// much more than that step.
    #[must_use]
    pub fn stepped(self, log_ms: u64, wall_ms: u64) -> Self {
        let before_ms = self.to_wall(log_ms);
        let step_ms = wall_ms.abs_diff(before_ms);
        let left_ms = if before_ms.abs_diff(log_ms) > step_ms {
            self.hold().1.cast_unsigned().saturating_sub(before_ms)
        } else {
            HOLD_MS_MIN
        };
        Self { log_ms, wall_ms, hold_ms: step_ms.clamp(left_ms.min(HOLD_MS_MAX), HOLD_MS_MAX) }
    }

    /// Returns how far the wall clock is ahead, and the wall time at which the hold ends.
    fn hold(self) -> (i64, i64) {
        let ahead = signed(self.wall_ms) - signed(self.log_ms);
        (ahead, signed(self.wall_ms).saturating_add(signed(self.hold_ms)))
    }

    /// Returns the log's time at the wall time `wall_ms`. Zero stays zero, and any other time stays
    /// positive, because zero often means "none".
    #[inline]
    pub fn to_log(self, wall_ms: u64) -> u64 {
        if self.log_ms == self.wall_ms || wall_ms == 0 {
            return wall_ms;
        }
        let ((ahead, end), wall) = (self.hold(), signed(wall_ms));
        let beyond = (wall - end).max(0);
        let left = if ahead > 0 {
            (ahead - beyond.saturating_mul(RATE - 1)).max(0)
        } else {
            (ahead + beyond / RATE).min(0)
        };
        wall.saturating_sub(left).max(1).cast_unsigned()
    }

    /// Returns the wall time at which the log's time reaches `log_ms`.
    #[inline]
    pub fn to_wall(self, log_ms: u64) -> u64 {
        if self.log_ms == self.wall_ms {
            return log_ms;
        }
        let ((ahead, end), log) = (self.hold(), signed(log_ms));
        let held = log.saturating_add(ahead);
        let wall = if held <= end {
            held
        } else if ahead > 0 {
            (end + (held - end - 1) / RATE + 1).max(log)
        } else {
            held.saturating_add((held - end - 1) / (RATE - 1)).min(log)
        };
        wall.max(1).cast_unsigned()
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const HOUR_MS: i64 = HOUR.cast_signed();

    fn after_step(ms: i64) -> ClockOffset {
        ClockOffset::default().stepped(NOW, NOW.saturating_add_signed(ms))
    }

    #[test]
    fn the_offset_after_a_clock_jump_stays_constant_for_a_while_then_decays_to_zero() {
        for (hours, over_after) in [(8, 9), (-2, 22), (24 * 90, 24 * 11)] {
            let offset = after_step(hours * HOUR_MS);
            let held = hours.unsigned_abs().min(24) * HOUR;
            assert_eq!(offset.to_log(offset.wall_ms), NOW);
            assert_eq!(offset.to_log(offset.wall_ms + held), NOW + held);
            let later = offset.wall_ms + over_after * HOUR + 1;
            assert_ne!(offset.to_log(later - HOUR), later - HOUR, "{hours} hours");
            assert_eq!((offset.to_log(later), offset.to_wall(later)), (later, later));
        }
    }

    #[test]
    fn a_deadline_is_reported_as_the_first_wall_time_that_reaches_it() {
        for step in [1_001, -1_001, 8 * HOUR_MS, -2 * HOUR_MS, -400_000 * HOUR_MS] {
            let offset = after_step(step);
            let (_, end) = offset.hold();
            let near_end = (0..12_000).map(|ms| end.cast_unsigned() - 50 + ms);
            for wall_ms in near_end.chain((0..5_000).map(|it| offset.wall_ms + it * 60_001)) {
                let log_ms = offset.to_log(wall_ms);
                let first = offset.to_wall(log_ms);
                assert!(wall_ms - first <= 1, "step {step}: {wall_ms} became {first}");
                assert_eq!(offset.to_log(first), log_ms, "step {step}, {wall_ms}");
                assert!(offset.to_log(first - 1) < log_ms, "step {step}, {wall_ms}");
            }
        }
    }

    #[test]
    fn a_second_clock_jump_of_two_seconds_moves_deadlines_by_at_most_five_seconds() {
        for (first, after_minutes) in [(8, 6 * 60), (8, 8 * 60 + 20), (-2, 60), (-2, 6 * 60)] {
            let before = after_step(first * HOUR_MS);
            let wall_ms = before.wall_ms + after_minutes * 60_000;
            for step_ms in [2_000, -2_000] {
                let after =
                    before.stepped(before.to_log(wall_ms), wall_ms.saturating_add_signed(step_ms));
                for deadline_ms in (0..48).map(|hours| wall_ms + hours * HOUR) {
                    let moved_ms = after.to_wall(before.to_log(deadline_ms)).abs_diff(deadline_ms);
                    assert!(moved_ms <= 5_000, "{first} h, {after_minutes} min: {moved_ms} ms");
                }
            }
        }
    }

    #[test]
    fn the_earliest_and_the_latest_times_stay_in_range() {
        let latest = i64::MAX.cast_unsigned();
        for offset in [after_step(8 * HOUR_MS), after_step(-8 * HOUR_MS)] {
            assert_eq!((offset.to_log(latest), offset.to_wall(latest)), (latest, latest));
            assert!((1..NOW).contains(&offset.to_log(1)) && offset.to_log(0) == 0);
        }
    }
}
