//! Tracks the latency of recent fsyncs.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent samples that are kept.
const REMEMBERED: usize = 256;

/// The number of newest samples from which the typical latency is computed.
const LATELY: usize = 16;

/// The durations of the most recent fsyncs or log writes.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentLatencies {
    recent: VecDeque<Duration>,
    count: u64,
    /// Caches the result of [`Self::lately`], which every tick needs, until the next write.
    median: OnceCell<Duration>,
}

impl RecentLatencies {
    /// Records a sample, and drops the oldest sample if the history is full.
    pub(super) fn note(&mut self, duration: Duration) {
        if self.recent.len() == REMEMBERED {
            self.recent.pop_front();
        }
        self.recent.push_back(duration);
        self.count += 1;
        self.median.take();
    }

    /// Returns the total number of samples ever recorded.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the newest sample, or zero if there is none.
    pub(super) fn last(&self) -> Duration {
        self.recent.back().copied().unwrap_or_default()
    }

    /// Returns the median of the newest `LATELY` samples, which one slow write barely changes.
    pub(super) fn lately(&self) -> Duration {
        *self.median.get_or_init(|| {
            let mut sorted: Vec<_> = self.recent.iter().rev().take(LATELY).copied().collect();
            sorted.sort_unstable();
            sorted.get(sorted.len() / 2).copied().unwrap_or_default()
        })
    }

    /// Returns true if most of the newest `LATELY` samples are below `usual`, and all kept samples
    /// are below `worst`.
    pub(super) fn is_within(&self, usual: Duration, worst: Duration) -> bool {
        let quick = self.recent.iter().rev().take(LATELY).filter(|took| **took < usual).count();
        quick > LATELY / 2 && self.recent.iter().all(|took| *took < worst)
    }

    /// Returns the 99th percentile of the kept samples.
    pub(super) fn p99(&self) -> Duration {
        let mut sorted: Vec<_> = self.recent.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get((sorted.len() * 99).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_ignores_old_samples() {
        let mut latency = RecentLatencies::default();
        assert_eq!(latency.p99(), Duration::ZERO);
        latency.note(Duration::from_secs(9));
        for ms in 0..REMEMBERED {
            latency.note(Duration::from_millis(ms as u64));
        }
        assert_eq!(latency.p99(), Duration::from_millis(253));
        assert_eq!(latency.last(), Duration::from_millis(255));
        assert_eq!(latency.count(), 257);
    }

    #[test]
    fn a_disk_does_not_count_as_fast_until_its_stall_leaves_the_sample_window() {
        let (mut latency, ms) = (RecentLatencies::default(), Duration::from_millis);
        let mut is_quick_after = |count, took| {
            (0..count).for_each(|_| latency.note(ms(took)));
            latency.is_within(ms(2), ms(50))
        };
        assert!(!is_quick_after(1, 1));
        assert!(is_quick_after(LATELY, 1));
        assert!(!is_quick_after(LATELY / 2, 3));
        assert!(!is_quick_after(1, 50));
        assert!(!is_quick_after(REMEMBERED - 1, 1));
        assert!(is_quick_after(1, 1));
    }

    #[test]
    fn the_recent_median_latency_ignores_one_slow_write_but_reflects_many() {
        let mut latency = RecentLatencies::default();
        assert_eq!(latency.lately(), Duration::ZERO);
        (0..REMEMBERED).for_each(|_| latency.note(Duration::from_millis(1)));
        latency.note(Duration::from_secs(9));
        assert_eq!(latency.lately(), Duration::from_millis(1));
        (0..LATELY / 2).for_each(|_| latency.note(Duration::from_secs(9)));
        assert_eq!(latency.lately(), Duration::from_secs(9));
    }
}
