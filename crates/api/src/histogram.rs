//! Implements a latency histogram in which recording a sample costs only a few instructions.

use std::cell::Cell;
use std::time::Duration;

/// The number of bits below a duration's highest set bit that select its bucket. A percentile is
/// therefore overestimated by at most a sixteenth.
const KEPT_BITS: u32 = 4;
/// The highest bit that buckets tell apart. Durations of 2^41 ns (37 minutes) or more go into the
/// last bucket.
const HIGHEST_BIT_MAX: u32 = 40;
/// The number of buckets.
const BUCKETS: usize = ((HIGHEST_BIT_MAX - KEPT_BITS + 2) as usize) << KEPT_BITS;

/// The bounds of [`Histogram::cumulative`] are 2^n ns for these n: from a microsecond to 34
/// seconds.
const SHOWN_BITS: std::ops::RangeInclusive<u32> = 10..=35;

/// A histogram of call durations.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Box<[Cell<u64>]>,
    sum_ns: Cell<u64>,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![Cell::new(0); BUCKETS].into(), sum_ns: Cell::new(0) }
    }
}

/// Returns the bucket of a duration, which is determined by its highest set bit and the next
/// `KEPT_BITS` bits.
#[inline]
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

impl Histogram {
    /// Records `calls` samples with the duration `each`.
    #[inline]
    pub fn add(&self, each: Duration, calls: u64) {
        let ns = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        if let Some(count) = self.counts.get(bucket(ns)) {
            count.set(count.get() + calls);
        }
        self.sum_ns.set(self.sum_ns.get().wrapping_add(ns.wrapping_mul(calls)));
    }

    /// Adds all samples of `other` to this histogram.
    pub fn merge(&self, other: &Self) {
        self.counts.iter().zip(&other.counts).for_each(|(to, it)| to.set(to.get() + it.get()));
        self.sum_ns.set(self.sum_ns.get().wrapping_add(other.sum_ns.get()));
    }

    /// Returns the samples recorded since `earlier` was cloned from this histogram, or all samples
    /// if this histogram has been cleared since then.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let counts = self.counts.iter().zip(&earlier.counts);
        let counts = counts.map(|(now, then)| now.get().checked_sub(then.get()).map(Cell::new));
        let sum_ns = Cell::new(self.sum_ns.get().wrapping_sub(earlier.sum_ns.get()));
        counts.collect::<Option<_>>().map_or_else(|| self.clone(), |counts| Self { counts, sum_ns })
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.counts.iter().map(Cell::get).sum()
    }

    /// Returns the total duration of all samples.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_ns.get())
    }

    /// Returns cumulative buckets: power-of-two upper bounds, each with the number of samples below
    /// that bound.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        let (mut from, mut count) = (0, 0);
        SHOWN_BITS.map(move |bit| {
            let range = std::mem::replace(&mut from, bucket(1 << bit))..from;
            count += self.counts.get(range).into_iter().flatten().map(Cell::get).sum::<u64>();
            (Duration::from_nanos(1 << bit), count)
        })
    }

    /// Returns true if the histogram has no samples.
    pub fn is_empty(&self) -> bool {
        self.counts.iter().all(|count| count.get() == 0)
    }

    /// Removes all samples.
    pub fn clear(&self) {
        self.counts.iter().for_each(|count| count.set(0));
        self.sum_ns.set(0);
    }

    /// Returns a percentile, specified in thousandths. For example, 990 selects the 99th
    /// percentile.
    pub fn percentile(&self, thousandths: u64) -> Duration {
        let mut left = (self.count() * thousandths).div_ceil(1000);
        let found = self.counts.iter().position(|count| {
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
    fn every_duration_has_a_bucket_that_overestimates_by_at_most_a_sixteenth() {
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
    fn a_percentile_is_an_upper_bound_for_its_share_of_the_samples() {
        let latencies = Histogram::default();
        assert_eq!(latencies.percentile(500), Duration::ZERO);
        latencies.add(Duration::from_nanos(10), 99);
        latencies.add(Duration::from_secs(1), 1);
        assert_eq!(latencies.percentile(500), Duration::from_nanos(10));
        assert_eq!(latencies.percentile(990), Duration::from_nanos(10));
        assert!(latencies.percentile(999) >= Duration::from_secs(1));
    }

    #[test]
    fn cumulative_buckets_count_all_samples_below_their_upper_bound() {
        let (one, two) = (Histogram::default(), Histogram::default());
        one.add(Duration::from_nanos(1023), 2);
        two.add(Duration::from_nanos(1024), 1);
        two.add(Duration::from_secs(100), 1);
        one.merge(&two);
        let counts = Vec::from_iter(one.cumulative().map(|(_, count)| count));
        assert_eq!(counts, [&[2][..], &[3; 25]].concat());
        assert_eq!((one.count(), one.sum()), (4, Duration::new(100, 3070)));
    }
}
