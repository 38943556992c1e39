//! Adapts the admission window's size, so that a full window delays a write by about
//! [`QUEUE_TIME`].
//!
//! Each *round* measures how long the window's current content takes to complete. That time
//! reflects the disks, the network and the execution, so no resource needs a signal of its own.

use std::time::Duration;

use quorate_env::Mono;

use super::window::{AdmissionWindow, SIZE_MIN};

/// The time that admitted writes should spend in queues, beyond the latency of an idle Raft group.
const QUEUE_TIME: Duration = Duration::from_millis(60);
const SIZE_MAX: u64 = 32 * 1024 * 1024;
/// One latency measurement can raise the admission window to at most this multiple of the write
/// cost that it measured.
const GROWTH_MAX: u64 = 4;
/// The admission window shrinks by up to half if no latency measurement has confirmed its size for
/// this long, because the Raft group may have slowed.
const DECAY_INTERVAL: Duration = Duration::from_secs(1);
/// The most by which one slow measurement can raise the estimate of the idle latency.
const LATENCY_STEP_MAX: Duration = Duration::from_millis(25);
/// After this many consecutive measurements under load, the admission window drains once to measure
/// the idle latency again. Under a sustained load, no other measurement would reveal that the
/// latency has fallen.
const REMEASURE_ROUNDS: u32 = 40;

#[derive(Clone, Copy, Debug)]
struct LatencyRound {
    began: Mono,
    /// The measurement ends when the total cost of completed writes reaches this value.
    end: u64,
    cost: u64,
    /// So few writes were in flight that the measured duration is the latency of an idle Raft
    /// group.
    is_uncongested: bool,
}

#[derive(Debug, Default)]
pub(crate) struct WindowSizer {
    round: Option<LatencyRound>,
    /// The window's admitted cost at the previous call of [`WindowSizer::observe`].
    admitted: u64,
    idle_latency: Option<Duration>,
    /// The largest window size that a latency measurement has justified since `decayed_at`.
    confirmed: u64,
    decayed_at: Mono,
    /// The number of consecutive latency measurements that were made under load.
    congested_rounds: u32,
    /// The size that the admission window had before it was shrunk to measure the idle latency
    /// again.
    size_before_draining: Option<u64>,
}

impl WindowSizer {
    /// Ends or begins a latency measurement. Must be called soon after writes are admitted or
    /// answered.
    #[inline]
    pub(crate) fn observe(&mut self, window: &AdmissionWindow, now: impl Fn() -> Mono) {
        if let Some(round) = self.round.take_if(|round| window.completed.get() >= round.end)
            && !window.has_failure.get()
        {
            self.resize(window, round, now().since(round.began));
        }
        // A measurement begins only when a write has just been admitted. Older writes have already
        // spent part of their latency, so the measured time would be too short.
        let has_new = std::mem::replace(&mut self.admitted, window.admitted()) != self.admitted;
        if has_new && self.round.is_none() && window.occupied() > 0 {
            let cost = window.occupied();
            let is_uncongested = cost <= SIZE_MIN + window.last_cost.get();
            if self.size_before_draining.is_some() && !is_uncongested {
                return;
            }
            self.round =
                Some(LatencyRound { began: now(), end: self.admitted, cost, is_uncongested });
            window.has_failure.set(false);
        }
    }

    fn resize(&mut self, window: &AdmissionWindow, round: LatencyRound, took: Duration) {
        let latency = self.idle_latency.get_or_insert(took.min(QUEUE_TIME));
        // Only a measurement without load may raise the idle latency estimate. Otherwise the
        // window's own queue would justify an ever larger window.
        match took.checked_sub(*latency) {
            None => *latency = took,
            Some(excess) if round.is_uncongested => *latency += (excess / 4).min(LATENCY_STEP_MAX),
            Some(_) => {}
        }
        // The factor 3/2 allows for the fact that, under load, a write also waits for part of the
        // previous entry's commit.
        let target = *latency * 3 / 2 + QUEUE_TIME;
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
        let justified = round.cost.saturating_mul(micros(target)) / micros(took);
        let justified = justified.min(GROWTH_MAX * round.cost);
        let least = if took <= target { window.size.get() } else { window.size.get() / 2 };
        window.size.set(justified.max(least).clamp(SIZE_MIN, SIZE_MAX));
        self.confirmed = self.confirmed.max(justified);
        self.congested_rounds = if round.is_uncongested { 0 } else { self.congested_rounds + 1 };
        if let Some(size) = self.size_before_draining.take() {
            // An empty window refills in one burst, which would exceed the target at the full size.
            window.size.set((size / 2).max(SIZE_MIN));
        } else if self.congested_rounds >= REMEASURE_ROUNDS && target > QUEUE_TIME * 2 {
            self.size_before_draining = Some(window.size.replace(SIZE_MIN));
            self.congested_rounds = 0;
        }
    }

    pub(crate) fn on_tick(&mut self, window: &AdmissionWindow, now: Mono) {
        if now.since(self.decayed_at) >= DECAY_INTERVAL {
            self.decayed_at = now;
            let confirmed = std::mem::take(&mut self.confirmed);
            window.size.update(|size| confirmed.clamp(size / 2, size).max(SIZE_MIN));
            window.estimates.borrow_mut().distrust_newcomers();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::context::admission::demand::WriteCostEstimate;
    use crate::context::admission::window::{AdmissionStatus, MeasuredCost, WritePermit};

    /// An endless load on a group that processes writes at a fixed rate, and then takes a fixed
    /// time to commit each.
    #[derive(Default)]
    struct SimulatedLoad {
        window: AdmissionWindow,
        sizing: WindowSizer,
        now_us: u64,
        busy_until_us: u64,
        in_flight: VecDeque<(u64, WritePermit)>,
    }

    impl SimulatedLoad {
        /// Returns the throughput in MB/s, and the longest latency in milliseconds.
        fn run(&mut self, seconds: u64, mb_per_second: u64, latency_ms: u64) -> (u64, u64) {
            let before = self.window.completed.get();
            let mut longest_us = 0;
            for _ in 0..1000 * seconds {
                self.now_us += 1000;
                while let Some((_, permit)) = self.in_flight.pop_front_if(|it| it.0 <= self.now_us)
                {
                    self.window.release(permit, Some(MeasuredCost::default()));
                }
                let demand = WriteCostEstimate { cost: 20_000, ..WriteCostEstimate::default() };
                while let Some(permit) = self.window.admit(demand, AdmissionStatus::Writing) {
                    self.busy_until_us =
                        self.busy_until_us.max(self.now_us) + 20_000 / mb_per_second;
                    let done_us = self.busy_until_us + 1000 * latency_ms;
                    longest_us = longest_us.max(done_us - self.now_us);
                    self.in_flight.push_back((done_us, permit));
                }
                let now = Mono(Duration::from_micros(self.now_us));
                self.sizing.observe(&self.window, || now);
                self.sizing.on_tick(&self.window, now);
            }
            ((self.window.completed.get() - before) / seconds / 1_000_000, longest_us / 1000)
        }
    }

    #[test]
    fn the_admission_window_adapts_to_throughput_and_latency_without_building_a_queue() {
        let mut model = SimulatedLoad::default();
        for (rate, latency_ms) in [(200, 1), (20, 10), (50, 200), (10, 5)] {
            model.run(15, rate, latency_ms);
            let (achieved, longest_ms) = model.run(30, rate, latency_ms);
            assert!(achieved >= rate * 9 / 10, "{achieved} of {rate} MB/s at {latency_ms} ms");
            assert!(
                longest_ms <= latency_ms * 3 / 2 + 130,
                "{longest_ms} ms instead of {latency_ms} ms"
            );
        }
    }
}
