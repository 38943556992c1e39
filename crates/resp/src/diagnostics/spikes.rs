//! Implements Redis' latency monitor. For each event, it records the longest duration in each
//! second that had a latency spike.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The number of spikes that are kept for each event, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The spikes of one event.
#[derive(Debug, Default)]
pub(crate) struct SpikeHistory {
    /// The Unix time in seconds and the duration in milliseconds of each spike, the oldest first.
    pub(crate) samples: VecDeque<(u64, u64)>,
    pub(crate) worst_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LatencyMonitor {
    /// The minimum duration of a recorded spike. `None` disables the latency monitor.
    pub(crate) threshold: Option<Duration>,
    pub(crate) events: BTreeMap<&'static str, SpikeHistory>,
}

impl LatencyMonitor {
    pub(crate) fn note(&mut self, event: &'static str, at_s: u64, took: Duration) {
        if self.threshold.is_none_or(|threshold| took < threshold) {
            return;
        }
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let SpikeHistory { samples, worst_ms } = self.events.entry(event).or_default();
        *worst_ms = ms.max(*worst_ms);
        match samples.back_mut() {
            Some((last_s, last_ms)) if *last_s == at_s => *last_ms = ms.max(*last_ms),
            _ => samples.push_back((at_s, ms)),
        }
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }
}
