//! Finds the most frequently accessed keys by sampling commands.
//!
//! Counting uses the Space-Saving algorithm of Metwally, Agrawal and El Abbadi: a key without a
//! counter takes over the counter with the lowest count. With N counters, any key that accounts for
//! more than 1/N of the samples is guaranteed to have a counter.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Mono;

/// The number of counters.
pub(crate) const KEYS_MAX: usize = 128;
/// Keys are truncated to this length, both for counting and for display.
const KEY_BYTES_MAX: usize = 256;
/// The length of a sampling period. HOTKEYS reports the current and the previous period.
const PERIOD: Duration = Duration::from_secs(30);
/// The first commands of a sampling period, up to this number, are all sampled.
///
/// The mean distance between samples then grows with the square of the sample count, because each
/// sample costs a search of the key counters.
const EXACT_SAMPLES: u64 = 16;
const MEAN_DISTANCE_MAX: u64 = 128;

#[derive(Debug)]
struct KeyCounter {
    db: u8,
    key: Vec<u8>,
    count: u64,
    /// The part of `count` that this counter has inherited from the keys that it counted earlier.
    inherited: u64,
}

/// The key counters of the current and the previous sampling period, shared by all threads.
#[derive(Debug, Default)]
pub(crate) struct KeySampleWindows {
    current: Vec<KeyCounter>,
    previous: Vec<KeyCounter>,
    /// The number of the current period, counted from the origin of the monotonic clock.
    number: u64,
    samples: u64,
    random: u64,
}

/// Samples the commands of one thread.
#[derive(Debug, Default)]
pub(crate) struct HotKeySampler {
    /// The number of commands to skip before the next sample.
    skipped: Cell<u64>,
    /// How many commands the next sample stands for.
    weight: Cell<u64>,
    periods: Arc<Mutex<KeySampleWindows>>,
}

impl KeySampleWindows {
    fn advance(&mut self, now: Mono) {
        let number = now.0.as_secs() / PERIOD.as_secs();
        if number != self.number {
            self.previous = std::mem::take(&mut self.current);
            if number != self.number + 1 {
                self.previous.clear();
            }
            (self.number, self.samples) = (number, 0);
        }
    }

    fn count(&mut self, db: u8, key: &[u8], weight: u64) {
        let counters = &mut self.current;
        if let Some(counter) = counters
            .iter_mut()
            .find(|it| it.key.last() == key.last() && it.key == key && it.db == db)
        {
            counter.count += weight;
        } else if counters.len() < KEYS_MAX {
            counters.push(KeyCounter { db, key: key.to_vec(), count: weight, inherited: 0 });
        } else if let Some(lowest) = counters.iter_mut().min_by_key(|it| it.count) {
            key.clone_into(&mut lowest.key);
            (lowest.db, lowest.inherited, lowest.count) = (db, lowest.count, lowest.count + weight);
        }
    }
}

impl HotKeySampler {
    pub(crate) fn new(periods: Arc<Mutex<KeySampleWindows>>) -> Self {
        Self { periods, ..Self::default() }
    }

    /// Counts a command, and returns true if the caller must [sample](HotKeySampler::sample) it.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        let skipped = self.skipped.get();
        self.skipped.set(skipped.saturating_sub(1));
        skipped == 0
    }

    /// Records a sampled command. `key` is the command's first key, if it has keys.
    pub(crate) fn sample(&self, db: u8, key: Option<&[u8]>, now: Mono) {
        let periods = &mut *self.periods.lock();
        periods.advance(now);
        if let Some(key) = key {
            periods.count(db, key.get(..KEY_BYTES_MAX).unwrap_or(key), self.weight.get().max(1));
        }
        periods.samples += 1;
        // Randomize the number of commands until the next sample. If a client repeats a few
        // commands in a cycle, a fixed distance could always sample the same command.
        periods.random = periods.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let mean =
            (1 + periods.samples.saturating_pow(2) / EXACT_SAMPLES.pow(2)).min(MEAN_DISTANCE_MAX);
        self.weight.set(1 + (periods.random >> 33) % (2 * mean - 1));
        self.skipped.set(self.weight.get() - 1);
    }

    /// Returns the database, name and estimated access count of each counted key, the hottest
    /// first.
    pub(crate) fn hottest(&self, now: Mono) -> Vec<(u8, Vec<u8>, u64)> {
        let periods = &mut *self.periods.lock();
        periods.advance(now);
        let mut sums = BTreeMap::<_, u64>::new();
        for KeyCounter { db, key, count, inherited } in
            periods.previous.iter().chain(&periods.current)
        {
            *sums.entry((*db, key)).or_default() += count - inherited;
        }
        let mut all =
            Vec::from_iter(sums.into_iter().map(|((db, key), sum)| (db, key.clone(), sum)));
        all.sort_by_key(|(_, _, sum)| std::cmp::Reverse(*sum));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_keys_are_found_among_many_in_a_repeating_load_and_forgotten_after_two_periods() {
        let (hot, at) = (HotKeySampler::default(), |s| Mono(Duration::from_secs(s)));
        for n in 0..1_000_000 {
            let key = match n % 32 {
                0..4 => "hottest".to_owned(),
                9 => "hot".to_owned(),
                _ => n.to_string(),
            };
            if hot.is_due() {
                hot.sample(3, Some(key.as_bytes()), at(1));
            }
        }
        let found = hot.hottest(at(59));
        for ((db, key, count), (name, sent)) in
            found.iter().zip([("hottest", 125_000), ("hot", 31_250)])
        {
            assert_eq!((*db, key.as_slice()), (3, name.as_bytes()));
            assert!(count.abs_diff(sent) < sent / 5, "{name}: {count}");
        }
        assert!(found.len() == KEYS_MAX && found[2].2 < 1000, "{:?}", found[2]);
        assert_eq!(hot.hottest(at(60)), []);
    }
}
