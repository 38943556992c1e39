//! Records the execution time of commands for the slow log and for admission.
//!
//! Only scripts and work on worker threads are timed. The event loop limits the work for any other
//! command, so fast commands avoid the cost of reading the clock.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_env::{Clock, Mono};

use super::{ReplyHandle, SharedSession};

/// Shorter execution times are neither recorded nor reported to another member.
const TIME_MIN: Duration = Duration::from_millis(1);
/// The most execution times that a session stores.
const COMMANDS_MAX: usize = 64;

/// The command numbers and execution times of a session's latest slow commands.
#[derive(Debug, Default)]
pub(super) struct SlowCommandTimes {
    times: VecDeque<(u64, Duration)>,
    /// One more than the highest command number in `times`.
    end: u64,
}

impl SlowCommandTimes {
    /// Returns how long the command `number` has run, or zero if it was not timed.
    #[inline]
    pub(super) fn time_of(&self, number: u64) -> Duration {
        if number >= self.end {
            return Duration::ZERO;
        }
        let times = self.times.iter().filter(|(of, _)| *of == number);
        times.map(|(_, took)| *took).fold(Duration::ZERO, Duration::saturating_add)
    }
}

/// Times commands that run one after the other.
pub(crate) struct Stopwatch<'a> {
    clock: &'a dyn Clock,
    since: Mono,
}

impl<'a> Stopwatch<'a> {
    pub(crate) fn start(clock: &'a dyn Clock) -> Self {
        Self { clock, since: clock.now() }
    }

    /// Returns the time since the previous lap, unless it is too short to record, and starts a new
    /// lap.
    pub(crate) fn lap(&mut self) -> Option<Duration> {
        let now = self.clock.now();
        Some(now.since(std::mem::replace(&mut self.since, now))).filter(|took| *took >= TIME_MIN)
    }
}

impl ReplyHandle {
    /// Adds `took` to the command's execution time. A command may run on several threads in turn.
    #[cold]
    pub(crate) fn executed(&self, took: Duration) {
        let SlowCommandTimes { times, end } = &mut self.session.0.borrow_mut().executed;
        *end = (self.number + 1).max(*end);
        if times.len() == COMMANDS_MAX {
            times.pop_front();
        }
        times.push_back((self.number, took));
    }
}

impl SharedSession {
    /// Returns the recorded execution time of a command whose reply has been collected.
    /// `answers_ago` is 0 for the most recently collected reply.
    pub fn execution_time(&self, answers_ago: u64) -> Duration {
        let state = self.0.borrow();
        let number = state.base.checked_sub(answers_ago.saturating_add(1));
        number.map_or(Duration::ZERO, |number| state.executed.time_of(number))
    }
}
