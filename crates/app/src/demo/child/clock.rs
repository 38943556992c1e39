//! Implements the clock for the demo's slow motion, whose speed can change while the node runs.
//!
//! Only the monotonic clock slows down, as it does on a host that is suspended most of the time.
//! This is safe because key expiry and leases use the wall clock and the boot-time clock, which
//! keep running at normal speed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_env::clock::{Clock, Mono, Sleep};
use tokio::sync::watch;

/// How the node's time follows the real time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    slowdown: u32,
    /// The real time and the node's time at the last change.
    since: (Instant, Mono),
}

impl Speed {
    /// Begins at zero, `slowdown` times slower than the real time.
    pub(super) fn new(slowdown: u32) -> Self {
        Self { slowdown, since: (Instant::now(), Mono::default()) }
    }

    /// Changes the speed, continuing from the clock's current time.
    pub(super) fn change(&mut self, slowdown: u32) {
        let now = Instant::now();
        *self = Self { slowdown, since: (now, self.at(now)) };
    }

    fn at(&self, real: Instant) -> Mono {
        self.since.1 + real.saturating_duration_since(self.since.0) / self.slowdown
    }

    /// The real time that is left until `at`, if the speed stays.
    fn until(&self, at: Mono) -> Duration {
        at.since(self.at(Instant::now())).saturating_mul(self.slowdown)
    }
}

pub(super) struct SlowClock {
    pub(super) real: Arc<dyn Clock>,
    pub(super) speed: watch::Receiver<Speed>,
}

impl Clock for SlowClock {
    fn now(&self) -> Mono {
        // Read the real time under the lock, or a speed change could make the clock go backwards.
        self.speed.borrow().at(Instant::now())
    }

    fn boottime(&self) -> Mono {
        self.real.boottime()
    }

    fn wall_ms(&self) -> u64 {
        self.real.wall_ms()
    }

    fn wall_us(&self) -> u64 {
        self.real.wall_us()
    }

    fn sleep_until(&self, at: Mono) -> Sleep {
        let mut speed = self.speed.clone();
        Box::pin(async move {
            loop {
                let left = speed.borrow_and_update().until(at);
                if left.is_zero() {
                    return;
                }
                if let Ok(Err(_no_more_changes)) = tokio::time::timeout(left, speed.changed()).await
                {
                    tokio::time::sleep(left).await;
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::real::Executor;

    use super::*;

    #[test]
    fn the_clock_continues_without_a_jump_after_a_speed_change() {
        let mut speed = Speed::new(1);
        let before = speed.at(Instant::now());
        speed.change(10);
        let (real, own) = speed.since;
        assert!(own >= before);
        assert_eq!(speed.at(real + Duration::from_secs(10)), own + Duration::from_secs(1));
    }

    #[test]
    fn a_timer_that_runs_follows_a_change_of_speed() {
        Executor::new().unwrap().run(async {
            let (sender, speed) = watch::channel(Speed::new(u32::MAX));
            let clock = SlowClock { real: quorate_env::real::env().clock, speed };
            let at = clock.now() + Duration::from_millis(1);
            let mut timer = clock.sleep_until(at);
            assert!(tokio::time::timeout(Duration::from_millis(5), &mut timer).await.is_err());
            sender.send_modify(|speed| speed.change(1));
            tokio::time::timeout(Duration::from_secs(60), timer).await.unwrap();
            assert!(clock.now() >= at);
        });
    }
}
