//! Measures how long the router has tried to find a member that accepts a request.

use std::time::Duration;

use quorate_env::Mono;

/// One attempt uses up at most `1 / SLOW_ATTEMPTS_MAX` of a request's retry timeout. A request can
/// wait for admission on a busy member for much longer than the timeout, and must still be retried
/// if a split then rejects it. Slow attempts are not free, so that their number is bounded.
const SLOW_ATTEMPTS_MAX: u32 = 16;

/// The clock of one client's [`RetryTimer`]s. The clock stands still while held requests wait for a
/// drain, which can take much longer than the timeout on a busy member.
#[derive(Default)]
pub(super) struct RetryClock {
    /// The total duration of the completed pauses.
    behind: Duration,
    paused_at: Option<Mono>,
}

impl RetryClock {
    pub(super) fn read(&self, now: Mono) -> Mono {
        Mono(self.paused_at.unwrap_or(now).0.saturating_sub(self.behind))
    }

    pub(super) fn set_paused(&mut self, is_paused: bool, now: Mono) {
        self.behind += self.paused_at.map_or(Duration::ZERO, |at| now.since(at));
        self.paused_at = is_paused.then_some(now);
    }
}

/// Measures how long one request has been retried. The default timer is stopped.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetryTimer {
    since: Option<Mono>,
    /// When the request was last sent, if it has not been rejected since.
    sent_at: Option<Mono>,
}

impl RetryTimer {
    /// Starts the timer unless it is running, and returns the time from which the timeout counts.
    pub(super) fn start(&mut self, now: Mono) -> Mono {
        *self.since.get_or_insert(now)
    }

    pub(super) fn stop(&mut self) {
        *self = Self::default();
    }

    /// Records that a held request was sent.
    pub(super) fn on_send(&mut self, now: Mono) {
        self.sent_at = self.since.and(Some(now));
    }

    /// Records a rejection, and returns whether the request may be retried.
    pub(super) fn on_rejection(&mut self, now: Mono, timeout: Duration) -> bool {
        let in_flight = self.sent_at.take().map_or(Duration::ZERO, |at| now.since(at));
        let since = self.start(now) + in_flight.saturating_sub(timeout / SLOW_ATTEMPTS_MAX);
        self.since = Some(since);
        now.since(since) < timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(16);

    /// Returns how often a request is retried if each attempt takes `seconds`.
    fn retries(seconds: f64) -> usize {
        let mut timer = RetryTimer::default();
        let mut now = Mono::default();
        let mut count = 0;
        while timer.on_rejection(now, TIMEOUT) {
            timer.on_send(now);
            now = now + Duration::from_secs_f64(seconds);
            count += 1;
        }
        count
    }

    #[test]
    fn a_request_that_waits_long_on_each_member_is_retried_a_bounded_number_of_times() {
        assert_eq!([0.25, 1.0, 100.0].map(retries), [64, 16, 16]);
    }
}
