//! Simulates each host's clocks, which start at an arbitrary time and can drift, jump and stop.
//!
//! A host's *elapsed* time is the true time scaled by the host's clock rate, excluding the time
//! during which the host was suspended. The monotonic clock is the elapsed time plus an origin that
//! differs for every process, so code that compares the clocks of two processes fails immediately.
//! The boot time is the monotonic clock plus the suspended time. The wall clock is the sum of the
//! elapsed time, the suspended time, the epoch and an offset that can jump.

pub(super) mod state;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_env::clock::Sleep;
use quorate_env::{Clock, Mono};

use self::state::{HostClock, TimerKey};
use super::host::{HostId, Incarnation, Pause};
use super::lock::lock;
use super::shared::WorldState;
use super::time::nanos;

/// The start time of the simulation, in Unix milliseconds.
pub const EPOCH_MS: u64 = 1_790_000_000_000;

/// Injection of clock faults.
impl WorldState {
    fn change_clock(&self, host: HostId, change: impl FnOnce(&mut HostClock)) {
        lock(&self.clocks).change(host, self.now(), &mut lock(&self.timeline), change);
    }

    pub(crate) fn bend_clock(&self, host: HostId, ppm: i64) {
        self.change_clock(host, |clock| clock.rates.begin(ppm.clamp(-1_000_000, 1_000_000)));
    }

    /// Ends the effect of one [`WorldState::bend_clock`]. Once no drift remains, the wall clock is
    /// corrected.
    pub(crate) fn unbend_clock(&self, host: HostId, ppm: i64) {
        let now = self.now();
        self.change_clock(host, |clock| {
            clock.rates.end(ppm.clamp(-1_000_000, 1_000_000));
            if clock.rates.iter().next().is_none() {
                clock.set_wall(now);
            }
        });
    }

    /// Stops the clock, if this kind of pause does so.
    pub(crate) fn freeze_clock(&self, host: HostId, pause: Pause) {
        let now = self.now();
        self.change_clock(host, |clock| {
            clock.frozen = pause != Pause::Process;
            clock.asleep_since = (pause == Pause::Sleep).then_some(now);
        });
    }

    pub(crate) fn unfreeze_clock(&self, host: HostId) {
        let now = self.now();
        self.change_clock(host, |clock| {
            clock.frozen = false;
            clock.slept +=
                clock.asleep_since.take().map_or(0, |since| now.0.saturating_sub(since.0));
        });
    }

    pub(crate) fn jump_wall(&self, host: HostId, ms: i64) {
        self.change_clock(host, |clock| {
            clock.jumps.begin(ms);
            clock.wall_offset_ms += ms;
        });
    }

    /// Ends the effect of one [`WorldState::jump_wall`].
    pub(crate) fn unjump_wall(&self, host: HostId, ms: i64) {
        let now = self.now();
        self.change_clock(host, |clock| {
            clock.jumps.end(ms);
            clock.wall_offset_ms -= ms;
            if clock.rates.iter().next().is_none() {
                clock.set_wall(now);
            }
        });
    }

    /// Sets the right time and the right rate, as a good NTP server would.
    pub(crate) fn set_clock_right(&self, host: HostId) {
        let now = self.now();
        self.change_clock(host, |clock| {
            clock.rates.end_all();
            clock.jumps.end_all();
            clock.set_wall(now);
        });
    }

    fn elapsed(&self, life: &Incarnation) -> (u64, u64) {
        let clocks = lock(&self.clocks);
        clocks.hosts.get(&life.host).map_or((0, 0), |it| (it.origin, it.elapsed(self.now())))
    }
}

/// The clock of a host, as a process sees it.
pub(crate) struct SimClock {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
}

impl Clock for SimClock {
    fn now(&self) -> Mono {
        let (origin, elapsed) = self.shared.elapsed(&self.life);
        Mono(Duration::from_nanos(origin + elapsed))
    }

    fn boottime(&self) -> Mono {
        let slept = lock(&self.shared.clocks).hosts.get(&self.life.host).map_or(0, |it| it.slept);
        Mono(self.now().0 + Duration::from_nanos(slept))
    }

    fn wall_ms(&self) -> u64 {
        let clocks = lock(&self.shared.clocks);
        let Some(clock) = clocks.hosts.get(&self.life.host) else { return EPOCH_MS };
        let right = EPOCH_MS + (clock.elapsed(self.shared.now()) + clock.slept) / 1_000_000;
        right.saturating_add_signed(clock.wall_offset_ms)
    }

    fn sleep_until(&self, at: Mono) -> Sleep {
        let (shared, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
        Box::pin(SimSleep { shared, life, at: nanos(at.0), key: None })
    }
}

struct SimSleep {
    shared: Arc<WorldState>,
    life: Arc<Incarnation>,
    at: u64,
    key: Option<TimerKey>,
}

impl SimSleep {
    /// Registers or replaces the timer's waker. The old waker is dropped after the lock is
    /// released.
    fn arm(&mut self, deadline: u64, waker: Waker) {
        let old = {
            let mut clocks = lock(&self.shared.clocks);
            let key = self.key.unwrap_or_else(|| {
                clocks.sequence += 1;
                (deadline, clocks.sequence)
            });
            self.key = Some(key);
            let Some(clock) = clocks.hosts.get_mut(&self.life.host) else { return };
            let old = clock.timers.insert(key, waker);
            clock.arm(self.life.host, &mut lock(&self.shared.timeline));
            old
        };
        drop(old);
    }
}

impl Future for SimSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.life.is_dead() {
            return Poll::Pending;
        }
        let (origin, elapsed) = self.shared.elapsed(&self.life);
        let deadline = self.at.saturating_sub(origin);
        if elapsed >= deadline {
            return Poll::Ready(());
        }
        self.arm(deadline, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for SimSleep {
    fn drop(&mut self) {
        let Some(key) = self.key.filter(|_| !self.life.is_dead()) else { return };
        let old = {
            let mut clocks = lock(&self.shared.clocks);
            let Some(clock) = clocks.hosts.get_mut(&self.life.host) else { return };
            let old = clock.timers.remove(&key);
            clock.arm(self.life.host, &mut lock(&self.shared.timeline));
            old
        };
        drop(old);
    }
}
