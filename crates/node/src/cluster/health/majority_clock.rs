//! Tracks the majority's wall clock on a node whose own clock is wrong.
//!
//! The leader's clock decides when an absolute deadline passes. `TIME` must show that clock on
//! every node, or a deadline that a client computes from `TIME` could delete its key.

use std::time::Duration;

use quorate_env::Mono;

/// Smaller differences between two measurements are network delay.
const TOLERANCE_MS: u64 = 500;
/// How long a measurement must hold. Just after a pause, a node reads old health reports, and its
/// clock appears to be ahead.
const STABLE_AFTER: Duration = Duration::from_millis(1_500);

/// The measurements are in the form of [`quorate_api::Status::majority_epoch_ms`].
#[derive(Debug, Default)]
pub(crate) struct MajorityClock {
    adopted: Option<i64>,
    candidate: Option<i64>,
    candidate_since: Mono,
}

impl MajorityClock {
    /// Records the measurement of one tick, and returns the latest stable measurement.
    pub(crate) fn measure(&mut self, epoch_ms: Option<i64>, now: Mono) -> Option<i64> {
        let both = self.candidate.zip(epoch_ms);
        if !both.map_or(self.candidate == epoch_ms, |(old, new)| old.abs_diff(new) <= TOLERANCE_MS)
        {
            (self.candidate, self.candidate_since) = (epoch_ms, now);
        } else if now.since(self.candidate_since) >= STABLE_AFTER {
            self.adopted = self.candidate;
        }
        self.adopted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_measurement_that_holds_is_adopted() {
        let mut clock = MajorityClock::default();
        for (ms, measured, adopted) in [
            (0, Some(-8_000), None),
            (200, Some(-8_000), None),
            (300, None, None),
            (2_000, Some(9_000), None),
            (3_500, Some(9_020), Some(9_000)),
            (4_000, None, Some(9_000)),
            (5_500, None, None),
        ] {
            assert_eq!(clock.measure(measured, Mono(Duration::from_millis(ms))), adopted, "{ms}");
        }
    }
}
