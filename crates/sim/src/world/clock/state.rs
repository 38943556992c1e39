//! Stores the clock state and the pending timers of every simulated host.

use std::collections::BTreeMap;
use std::task::Waker;

use crate::world::host::HostId;
use crate::world::overlap::ActiveFaults;
use crate::world::rng::Random;
use crate::world::time::SimTime;
use crate::world::timeline::{Event, EventKey, Timeline};

const MILLION: i128 = 1_000_000;

pub(super) type TimerKey = (u64, u64);

pub(super) struct HostClock {
    /// The true time of the last rate change. `elapsed` is the host's elapsed time at that point.
    since: SimTime,
    elapsed: u64,
    pub(super) rates: ActiveFaults<i64>,
    pub(super) frozen: bool,
    /// When the current suspension began. `slept` is the total duration of earlier suspensions.
    pub(super) asleep_since: Option<SimTime>,
    pub(super) slept: u64,
    pub(super) origin: u64,
    pub(super) wall_offset_ms: i64,
    /// Jumps that still have an effect.
    pub(super) jumps: ActiveFaults<i64>,
    /// The pending timers, sorted by their deadline in elapsed time.
    pub(super) timers: BTreeMap<TimerKey, Waker>,
    armed: Option<EventKey>,
}

impl HostClock {
    /// Returns the clock's drift in parts per million. If several faults overlap, the latest
    /// applies.
    fn rate_ppm(&self) -> i64 {
        self.rates.iter().next_back().unwrap_or(0)
    }

    /// Corrects the wall clock, as NTP would, but keeps the jumps that are still in effect.
    pub(super) fn set_wall(&mut self, now: SimTime) {
        // Include a suspension in progress, which is added to `slept` only when it ends.
        let sleeping = self.asleep_since.map_or(0, |since| now.0.saturating_sub(since.0));
        let behind = i128::from(now.0) - i128::from(self.elapsed + self.slept + sleeping);
        let jumps: i64 = self.jumps.iter().sum();
        self.wall_offset_ms = i64::try_from(behind / MILLION).unwrap_or(0) + jumps;
    }

    pub(super) fn elapsed(&self, now: SimTime) -> u64 {
        if self.frozen {
            return self.elapsed;
        }
        let real = i128::from(now.0.saturating_sub(self.since.0));
        let bent = real * (MILLION + i128::from(self.rate_ppm())) / MILLION;
        self.elapsed.saturating_add(u64::try_from(bent).unwrap_or(0))
    }

    /// The first true time at which `elapsed` is reached.
    fn when(&self, elapsed: u64) -> SimTime {
        let bent = i128::from(elapsed.saturating_sub(self.elapsed));
        let rate = MILLION + i128::from(self.rate_ppm());
        if rate == 0 && bent > 0 {
            return SimTime(u64::MAX);
        }
        let real = (bent * MILLION + rate - 1) / rate.max(1);
        SimTime(self.since.0.saturating_add(u64::try_from(real).unwrap_or(u64::MAX)))
    }

    fn rebase(&mut self, now: SimTime) {
        self.elapsed = self.elapsed(now);
        self.since = now;
    }

    /// Ensures that exactly one event is scheduled, for the earliest timer.
    pub(super) fn arm(&mut self, host: HostId, timeline: &mut Timeline) {
        let first = self.timers.first_key_value().map(|(key, _)| key.0).filter(|_| !self.frozen);
        let at = first.map(|elapsed| self.when(elapsed));
        if at == self.armed.map(|place| place.at) {
            return;
        }
        if let Some(place) = self.armed.take() {
            timeline.remove(place);
        }
        self.armed = at.map(|at| timeline.insert(at, Event::Timers(host)));
    }
}

/// The clocks of all hosts.
pub(crate) struct Clocks {
    random: Random,
    pub(super) sequence: u64,
    pub(super) hosts: BTreeMap<HostId, HostClock>,
}

impl Clocks {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed, "clocks"), sequence: 0, hosts: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, host: HostId) {
        let clock = HostClock {
            since: SimTime::ZERO,
            elapsed: 0,
            rates: ActiveFaults::default(),
            frozen: false,
            asleep_since: None,
            slept: 0,
            origin: 0,
            wall_offset_ms: 0,
            jumps: ActiveFaults::default(),
            timers: BTreeMap::new(),
            armed: None,
        };
        self.hosts.insert(host, clock);
    }

    /// Gives the monotonic clock a new origin for a starting process. Returns the wakers of the old
    /// timers, which must be dropped after the lock is released.
    pub(crate) fn restart(&mut self, host: HostId, timeline: &mut Timeline) -> Vec<Waker> {
        let origin = self.random.below(1 << 50);
        let Some(clock) = self.hosts.get_mut(&host) else { return Vec::new() };
        clock.origin = origin;
        let dropped = std::mem::take(&mut clock.timers).into_values().collect();
        clock.arm(host, timeline);
        dropped
    }

    /// The wakers of timers that are due.
    pub(crate) fn due(
        &mut self,
        host: HostId,
        now: SimTime,
        timeline: &mut Timeline,
    ) -> Vec<Waker> {
        let Some(clock) = self.hosts.get_mut(&host) else { return Vec::new() };
        clock.armed = None;
        let elapsed = clock.elapsed(now);
        let later = clock.timers.split_off(&(elapsed + 1, 0));
        let due = std::mem::replace(&mut clock.timers, later).into_values().collect();
        clock.arm(host, timeline);
        due
    }

    pub(super) fn change(
        &mut self,
        host: HostId,
        now: SimTime,
        timeline: &mut Timeline,
        change: impl FnOnce(&mut HostClock),
    ) {
        if let Some(clock) = self.hosts.get_mut(&host) {
            clock.rebase(now);
            change(clock);
            clock.arm(host, timeline);
        }
    }
}
