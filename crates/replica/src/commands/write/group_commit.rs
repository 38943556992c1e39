//! Implements group commit: it decides how long writes accumulate before they are proposed as one
//! entry.
//!
//! An entry costs about the same for one command as for a hundred: messages, a sync and several
//! wake-ups. So while entries are uncommitted, the next entry is proposed only when it has at least
//! as many commands as all of them combined. This needs no timer: each commit lowers the threshold,
//! and a write is proposed immediately if no entry is uncommitted.
//!
//! On its own, that rule splits synchronous clients into two halves. One half commits while the
//! other accumulates, so every write waits for two entries. To avoid this, after an entry's replies
//! are sent, the next entry waits for most of those clients to write again, but no longer than an
//! entry takes. Each unsuccessful wait doubles the number of subsequent entries that skip the wait.
//!
//! If commits take long (a distant majority), a write waits at most [`GATHER_TIME`] for others.

use std::task::Context;
use std::time::Duration;

use quorate_env::Mono;
use quorate_env::clock::{Clock, Sleep};

/// The longest time that a write waits for other writes to join its log entry.
const GATHER_TIME: Duration = Duration::from_millis(3);
/// The wait for clients to write again ends when at most 1/`STRAGGLERS` of them are missing.
const STRAGGLERS: usize = 8;
/// The maximum number of consecutive entries that skip the wait for clients to write again.
const SKIPS_MAX: u32 = 255;

/// Decides whether the next entry should wait for more commands.
#[derive(Default)]
pub(crate) struct GroupCommit {
    timer: Option<Sleep>,
    is_over: bool,
    returning: Option<GroupCommitDelay>,
    /// How many more entries skip the wait for answered clients to write again.
    skips_left: u32,
    /// How many entries skip the wait for answered clients after that wait times out. The value
    /// doubles on each timeout, and halves when the clients write again in time.
    skip_backoff: u32,
}

/// A wait for the clients that have just received replies to send their next writes.
struct GroupCommitDelay {
    /// The number of accumulated commands that ends the wait.
    expected: usize,
    until: Mono,
    timer: Option<Sleep>,
}

impl GroupCommit {
    /// Records that an entry's replies were sent, `took` after its proposal. `expected` is the
    /// number of commands there will be if all its clients write again, including those already
    /// accumulated.
    pub(crate) fn answered(&mut self, expected: usize, took: Duration, now: Mono) {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return;
        }
        let expected = expected - expected / STRAGGLERS;
        let until = now + took.min(GATHER_TIME);
        self.returning = Some(GroupCommitDelay { expected, until, timer: None });
    }

    /// Returns whether the `accumulated` commands should wait for more, given the number of
    /// commands `in_flight`. If so, `cx` is woken when the wait times out.
    pub(crate) fn should_wait(
        &mut self,
        accumulated: usize,
        in_flight: usize,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
    ) -> bool {
        if self.is_over {
            return false;
        }
        let waits = if accumulated < in_flight {
            self.timer.get_or_insert_with(|| clock.sleep(GATHER_TIME))
        } else {
            let Some(returning) = &mut self.returning else { return false };
            if accumulated >= returning.expected {
                self.skip_backoff /= 2;
                return false;
            }
            returning.timer.get_or_insert_with(|| clock.sleep_until(returning.until))
        };
        self.is_over = waits.as_mut().poll(cx).is_ready();
        if self.is_over && accumulated >= in_flight {
            self.skip_backoff = (2 * self.skip_backoff + 1).min(SKIPS_MAX);
            self.skips_left = self.skip_backoff;
        }
        !self.is_over
    }

    /// True while the wait for answered clients to write again has not timed out.
    pub(crate) fn expects_more_writes(&self, clock: &dyn Clock) -> bool {
        self.returning.as_ref().is_some_and(|returning| clock.now() < returning.until)
    }

    /// Resets the wait, because the accumulated commands have been proposed or forwarded.
    pub(crate) fn reset(&mut self) {
        (self.timer, self.is_over, self.returning) = (None, false, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Poll, Wake, Waker};

    /// A clock whose timers fire when they are polled for the second time.
    struct InstantTimerClock;

    impl Clock for InstantTimerClock {
        fn now(&self) -> Mono {
            Mono::default()
        }
        fn wall_ms(&self) -> u64 {
            0
        }
        fn sleep_until(&self, _: Mono) -> Sleep {
            let mut waited = false;
            Box::pin(std::future::poll_fn(move |cx| {
                if std::mem::replace(&mut waited, true) {
                    return Poll::Ready(());
                }
                cx.waker().wake_by_ref();
                Poll::Pending
            }))
        }
    }

    #[derive(Default)]
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    const TOOK: Duration = Duration::from_micros(500);

    fn wakes(woken: &Arc<WakeFlag>) -> bool {
        woken.0.swap(false, Ordering::Relaxed)
    }

    #[test]
    fn a_write_is_not_delayed_if_no_other_write_is_in_flight() {
        let mut cx = Context::from_waker(Waker::noop());
        assert!(!GroupCommit::default().should_wait(1, 0, &InstantTimerClock, &mut cx));
    }

    #[test]
    fn writes_are_delayed_only_if_they_are_fewer_than_the_writes_in_flight() {
        let mut cx = Context::from_waker(Waker::noop());
        assert!(!GroupCommit::default().should_wait(10, 10, &InstantTimerClock, &mut cx));
        assert!(GroupCommit::default().should_wait(9, 10, &InstantTimerClock, &mut cx));
    }

    #[test]
    fn the_group_commit_timer_wakes_the_node_and_ends_the_wait() {
        let woken = Arc::new(WakeFlag::default());
        let waker = Waker::from(Arc::clone(&woken));
        let mut cx = Context::from_waker(&waker);
        let mut group_commit = GroupCommit::default();
        assert!(group_commit.should_wait(1, 10, &InstantTimerClock, &mut cx));
        assert!(wakes(&woken), "nothing else may come along and wake the node");
        assert!(!group_commit.should_wait(1, 10, &InstantTimerClock, &mut cx), "the time is over");
        assert!(
            !group_commit.should_wait(1, 10, &InstantTimerClock, &mut cx),
            "and stays so until they have gone"
        );
        group_commit.reset();
        assert!(
            group_commit.should_wait(1, 10, &InstantTimerClock, &mut cx),
            "the next ones gather anew"
        );
    }

    #[test]
    fn a_write_waits_until_most_clients_of_the_previous_entry_have_written_again() {
        let woken = Arc::new(WakeFlag::default());
        let waker = Waker::from(Arc::clone(&woken));
        let mut cx = Context::from_waker(&waker);
        let mut group_commit = GroupCommit::default();
        group_commit.answered(32, TOOK, Mono::default());
        assert!(group_commit.should_wait(16, 0, &InstantTimerClock, &mut cx));
        assert!(wakes(&woken), "should they not come, the node must be woken");
        assert!(
            !group_commit.should_wait(28, 0, &InstantTimerClock, &mut cx),
            "one in eight may stay away"
        );
        group_commit.reset();
        assert!(
            !group_commit.should_wait(1, 0, &InstantTimerClock, &mut cx),
            "nobody was answered since"
        );
    }

    #[test]
    fn group_commit_never_delays_the_writes_of_a_single_client() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut group_commit = GroupCommit::default();
        for _ in 0..10 {
            group_commit.answered(1, TOOK, Mono::default());
            assert!(!group_commit.should_wait(1, 0, &InstantTimerClock, &mut cx));
            group_commit.reset();
        }
    }

    /// How many of `entries` waited although no entry was uncommitted.
    fn waits(group_commit: &mut GroupCommit, entries: usize, come_back: bool) -> usize {
        let mut cx = Context::from_waker(Waker::noop());
        let waits = |_: &usize| {
            group_commit.answered(2, TOOK, Mono::default());
            let waits = group_commit.should_wait(1, 0, &InstantTimerClock, &mut cx);
            assert!(!group_commit.should_wait(
                if come_back { 2 } else { 1 },
                0,
                &InstantTimerClock,
                &mut cx
            ));
            group_commit.reset();
            waits
        };
        (0..entries).filter(waits).count()
    }

    #[test]
    fn group_commit_backs_off_after_futile_waits_and_resumes_when_clients_return() {
        let mut group_commit = GroupCommit::default();
        assert_eq!(waits(&mut group_commit, 1_000, false), 10, "after 1, 3, 7, ... 255 entries");
        assert!(waits(&mut group_commit, 1_000, true) > 500);
    }
}
