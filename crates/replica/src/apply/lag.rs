//! Detects a backlog of committed entries while the state machine is still making progress.
//!
//! A backlog builds up behind a slow entry, or when clients send work faster than the engine can
//! apply it. The affected commands are merely queued, so they must not time out as if the quorum
//! were lost.

use std::time::Duration;

use quorate_consensus::Index;
use quorate_env::Mono;

/// An entry's wait counts as long beyond the commands' patience divided by this.
const LONG_PART: u32 = 4;
/// A backlog still counts as one if applying pauses, as for a flush, for up to this multiple of the
/// patience.
const PAUSE_TIMES: u32 = 4;
/// Long work, such as one long entry, may take this multiple of the patience, also in a backlog.
pub(crate) const PATIENCE_TIMES: u32 = 8;

/// How far applying has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) applied: Index,
    /// The last entry that waits for its turn.
    pub(crate) waiting: Option<Index>,
    /// A long entry is on its lane.
    pub(crate) is_busy: bool,
}

/// What commands wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// One entry, of which no progress can be seen.
    LongEntry,
    /// Many entries, which are applied one after the other.
    Backlog,
}

/// What the last ticks have shown of the progress.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The waiting entry whose wait is being timed, and when it was first seen waiting.
    watched: Option<(Index, Mono)>,
    applied: Index,
    applied_at: Mono,
    long_entry_until: Mono,
    backlog_until: Mono,
}

impl Lag {
    /// Call this on each tick. A lag counts for one more `patience` after it ends, so that commands
    /// which it held up before their commit still get their turn.
    pub(crate) fn observe(&mut self, now: Mono, progress: Progress, patience: Duration) {
        let Progress { applied, waiting, is_busy } = progress;
        let goes_on = std::mem::replace(&mut self.applied, applied) != applied;
        let still_waiting = self.watched.filter(|(index, _)| applied < *index);
        // A long wait counts even if the watched entry has just been applied: the entries behind it
        // have waited, too.
        let is_long = self.watched.is_some_and(|(_, at)| now.since(at) > patience / LONG_PART)
            && waiting.is_some();
        if is_busy {
            self.long_entry_until = now + patience;
        }
        if goes_on {
            self.applied_at = now;
        }
        let pause = patience * if is_busy { PATIENCE_TIMES } else { PAUSE_TIMES };
        let pauses = now < self.backlog_until && now.since(self.applied_at) < pause;
        if is_long && (goes_on || pauses) {
            self.backlog_until = now + patience;
        }
        self.watched = still_waiting.or(waiting.map(|index| (index, now)));
    }

    /// Why commands must wait longer than usual, if they must.
    pub(crate) fn cause(&self, now: Mono) -> Option<Cause> {
        if now < self.backlog_until {
            return Some(Cause::Backlog);
        }
        (now < self.long_entry_until).then_some(Cause::LongEntry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tenths of a second, of 200, in which a lag has this `cause`. `at` gives what is applied
    /// and committed in each, and whether the lane is busy.
    fn lags(cause: Cause, at: impl Fn(u64) -> (u64, u64, bool)) -> Vec<u64> {
        let mut lag = Lag::default();
        let lasts = |tenth: &u64| {
            let now = Mono::default() + Duration::from_millis(100 * tenth);
            let (applied, committed, is_busy) = at(*tenth);
            let waiting = (committed > applied).then_some(Index(committed));
            let progress = Progress { applied: Index(applied), waiting, is_busy };
            lag.observe(now, progress, Duration::from_secs(3));
            lag.cause(now) == Some(cause)
        };
        (0..200).filter(lasts).collect()
    }

    #[test]
    fn a_lag_lasts_while_a_long_backlog_is_worked_off_and_for_one_patience_more() {
        assert_eq!(
            lags(Cause::Backlog, |tenth| (tenth.min(100), 100, false)),
            Vec::from_iter(8..129)
        );
        assert_eq!(lags(Cause::LongEntry, |tenth| (0, 0, tenth < 50)), Vec::from_iter(0..79));
    }

    #[test]
    fn a_backlog_of_long_entries_is_one_too_unless_it_stands_still() {
        let slowly = lags(Cause::Backlog, |tenth| (tenth / 50, 100, true));
        assert_eq!(slowly, Vec::from_iter(50..200));
        let two = lags(Cause::Backlog, |tenth| (u64::from(tenth >= 20), 100, true));
        assert_eq!(two, Vec::from_iter(20..200), "the second one may take as long as one alone");
        let one_by_one = |tenth| (u64::from(tenth >= 130), 1 + u64::from(tenth >= 5), true);
        assert_eq!(lags(Cause::Backlog, one_by_one), Vec::from_iter(130..200), "two are a backlog");
        let stuck = lags(Cause::Backlog, |tenth| (tenth.min(10), 100, false));
        assert_eq!(stuck, Vec::from_iter(8..159));
    }

    #[test]
    fn short_waits_are_no_lag_and_neither_is_an_engine_that_is_stuck() {
        assert_eq!(lags(Cause::Backlog, |tenth| (tenth, tenth + 5, false)), []);
        assert_eq!(lags(Cause::Backlog, |_| (7, 100, false)), []);
    }
}
