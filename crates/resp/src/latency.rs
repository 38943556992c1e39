//! A histogram of the durations of calls, for percentiles.

use std::cell::Cell;
use std::time::Duration;

/// Bits of a duration that are kept below its highest. A percentile is at most a sixteenth too
/// long.
const KEPT_BITS: u32 = 4;
/// Durations from 2^40 ns (18 minutes) on are counted together.
const HIGHEST_BIT_MAX: u32 = 40;
/// The number of buckets.
const BUCKETS: usize = ((HIGHEST_BIT_MAX - KEPT_BITS + 2) as usize) << KEPT_BITS;

/// Calls by duration.
#[derive(Debug)]
pub(crate) struct Latencies(Box<[Cell<u64>]>);

impl Default for Latencies {
    fn default() -> Self {
        Self(vec![Cell::new(0); BUCKETS].into())
    }
}

/// The bucket of a duration: its highest bit and those kept below it.
fn bucket(ns: u64) -> usize {
    let ns = ns.min((1 << (HIGHEST_BIT_MAX + 1)) - 1);
    let dropped = ns.checked_ilog2().unwrap_or_default().saturating_sub(KEPT_BITS);
    let number = (u64::from(dropped) << KEPT_BITS) + (ns >> dropped);
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The longest duration in a bucket.
fn longest(bucket: usize) -> Duration {
    let above = (bucket >> KEPT_BITS).saturating_sub(1);
    let kept = bucket - (above << KEPT_BITS);
    Duration::from_nanos((((kept as u64) + 1) << above) - 1)
}

impl Latencies {
    /// Counts `calls` that each took `each`.
    pub(crate) fn add(&self, each: Duration, calls: u64) {
        let ns = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        if let Some(count) = self.0.get(bucket(ns)) {
            count.set(count.get() + calls);
        }
    }

    /// True when nothing was counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|count| count.get() == 0)
    }

    /// Starts again from zero.
    pub(crate) fn clear(&self) {
        self.0.iter().for_each(|count| count.set(0));
    }

    /// The duration that `thousandths` of the calls did not exceed.
    pub(crate) fn percentile(&self, thousandths: u64) -> Duration {
        let all: u64 = self.0.iter().map(Cell::get).sum();
        let mut left = (all * thousandths).div_ceil(1000);
        let found = self.0.iter().position(|count| {
            left = left.saturating_sub(count.get());
            left == 0
        });
        found.map_or(Duration::ZERO, longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_in_a_bucket_and_at_most_a_sixteenth_too_long() {
        let mut before = 0;
        for ns in (0..100_000).chain((17..HIGHEST_BIT_MAX).map(|bit| (1 << bit) + 12_345)) {
            let bucket = bucket(ns);
            assert!(bucket < BUCKETS && bucket >= before, "{ns}");
            before = bucket;
            let longest = u64::try_from(longest(bucket).as_nanos()).unwrap();
            assert!(longest >= ns && longest - ns <= ns / 16, "{ns}: {longest}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn a_percentile_is_what_so_many_do_not_exceed() {
        let latencies = Latencies::default();
        assert_eq!(latencies.percentile(500), Duration::ZERO);
        latencies.add(Duration::from_nanos(10), 99);
        latencies.add(Duration::from_secs(1), 1);
        assert_eq!(latencies.percentile(500), Duration::from_nanos(10));
        assert_eq!(latencies.percentile(990), Duration::from_nanos(10));
        assert!(latencies.percentile(999) >= Duration::from_secs(1));
    }
}
