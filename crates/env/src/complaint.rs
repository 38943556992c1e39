//! Rate-limits log messages about problems that can occur many times per second.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::clock::Mono;

/// The shortest time between two messages about the same problem.
const EVERY: Duration = Duration::from_secs(60);

/// A rate limiter for the log messages about one kind of problem.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<LimiterState>);

#[derive(Debug, Default)]
struct LimiterState {
    last: Option<Mono>,
    times: u64,
}

impl LogLimiter {
    /// Counts an occurrence of the problem. If a message should be logged now, returns the number
    /// of occurrences since the last message.
    pub fn due(&self, now: Mono) -> Option<u64> {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.times += 1;
        if told.last.is_some_and(|last| now.since(last) < EVERY) {
            return None;
        }
        told.last = Some(now);
        Some(std::mem::take(&mut told.times))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_reported_once_a_minute_with_its_count() {
        let complaint = LogLimiter::default();
        let at = |seconds| Mono(Duration::from_secs(seconds));
        assert_eq!(complaint.due(at(5)), Some(1));
        assert_eq!((complaint.due(at(6)), complaint.due(at(64))), (None, None));
        assert_eq!(complaint.due(at(65)), Some(3));
    }
}
