//! Limits how many heartbeat rounds or read index requests may be in flight at once.
//!
//! A read that arrives during a round needs a later round. If that round waits for the first to
//! finish, the read takes up to two round trips. On the other hand, a round costs the same for one
//! read as for a thousand. So the number of overlapping rounds grows with the round-trip time, and
//! members with low latency run one round at a time.

use std::time::Duration;

/// One concurrent round is allowed for each multiple of this interval in the round-trip time.
const SPACING: Duration = Duration::from_micros(300);
const ROUNDS_MAX: usize = 16;
/// Each round raises the round-trip estimate by at most the estimate divided by this. The estimate
/// follows the shortest recent round trip, because a busy node makes rounds slow, and more rounds
/// would not help then.
const RISE_SHARE: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct ReadIndexLimiter {
    round_trip: Option<Duration>,
}

impl ReadIndexLimiter {
    /// Updates the round-trip estimate with the duration of a completed round.
    pub(crate) fn note(&mut self, took: Duration) {
        let risen = |known: Duration| known + known / RISE_SHARE + Duration::from_micros(1);
        self.round_trip = Some(self.round_trip.map_or(took, |known| took.min(risen(known))));
    }

    /// True if another round may start while `under_way` rounds are in progress.
    pub(crate) fn is_open(&self, under_way: usize) -> bool {
        let spaced = |count: u32| SPACING * (count + 1) <= self.round_trip.unwrap_or_default();
        under_way == 0 || (under_way < ROUNDS_MAX && u32::try_from(under_way).is_ok_and(spaced))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(window: &ReadIndexLimiter) -> usize {
        (0..).take_while(|under_way| window.is_open(*under_way)).count()
    }

    #[test]
    fn read_index_rounds_overlap_more_as_the_round_trip_time_grows_up_to_a_limit() {
        for (micros, expected) in [(80, 1), (599, 1), (2_000, 6), (200_000, ROUNDS_MAX)] {
            let mut window = ReadIndexLimiter::default();
            assert_eq!(size(&window), 1);
            window.note(Duration::from_micros(micros));
            assert_eq!(size(&window), expected, "{micros} us");
        }
    }

    #[test]
    fn the_limit_on_concurrent_read_index_rounds_rises_only_after_many_slow_rounds() {
        let mut window = ReadIndexLimiter::default();
        window.note(Duration::from_micros(100));
        (0..10).for_each(|_| window.note(Duration::from_millis(20)));
        assert_eq!(size(&window), 1);
        (0..100).for_each(|_| window.note(Duration::from_millis(20)));
        assert_eq!(size(&window), ROUNDS_MAX);
    }
}
