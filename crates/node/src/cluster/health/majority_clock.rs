//! Tracks the majority's wall clock on a node whose own clock is wrong.
//!
//! The leader's clock decides when an absolute deadline passes. `TIME` must show that clock on every
//! node, or a deadline that a client computes from `TIME` could delete its key.

/// Smaller differences between two measurements are network delay.
const TOLERANCE_MS: u64 = 500;

/// Both fields are in the form of [`quorate_api::Status::majority_epoch_ms`].
#[derive(Debug, Default)]
pub(crate) struct MajorityClock {
    adopted: Option<i64>,
    last_measured: Option<i64>,
}

fn are_near(one: Option<i64>, other: Option<i64>) -> bool {
    one.zip(other).map_or(one == other, |(one, other)| one.abs_diff(other) <= TOLERANCE_MS)
}

impl MajorityClock {
    pub(crate) fn epoch_ms(&self) -> Option<i64> {
        self.adopted
    }

    /// Records the measurement of one tick, and returns true if [`Self::epoch_ms`] has changed. Two
    /// measurements must agree, because a node reads old health reports just after a pause.
    pub(crate) fn measure(&mut self, epoch_ms: Option<i64>) -> bool {
        let is_confirmed = are_near(std::mem::replace(&mut self.last_measured, epoch_ms), epoch_ms);
        let has_changed = is_confirmed && !are_near(self.adopted, epoch_ms);
        if has_changed {
            self.adopted = epoch_ms;
        }
        has_changed
    }
}
