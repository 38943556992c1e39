//! Estimates how cold the evictable keys are, on a scale that can be compared across shards
//! (`docs/design/memory.md`).

use quorate_api::{EvictionOrder, EvictionPolicy};
use quorate_engine::EngineError;

use super::{SAMPLES_MIN, Sample};
use crate::generic::memory;
use crate::keyspace::frozen::FrozenView;
use crate::store::chance::SplitMix;
use crate::store::usage::{AccessTable, KeyHash};

/// The number of coldness classes. Class 0 is the warmest. Two classes correspond to a factor of
/// two in idle time or remaining TTL, or to one step of the LFU counter.
pub const COLDNESS_CLASSES: usize = 64;
const COLDEST: usize = COLDNESS_CLASSES - 1;
/// Shorter times are not distinguished, because members report reads with about this delay.
const RESOLUTION_MS: u128 = 256;

impl FrozenView {
    /// Estimates the bytes of evictable keys in each coldness class, from a random sample. Under
    /// the random and LRM policies, all keys are in class 0.
    ///
    /// # Errors
    /// The engine failed.
    pub fn bytes_by_coldness(&self, now_ms: u64, seed: u64) -> Result<Vec<u64>, EngineError> {
        let policy = self.eviction().settings.policy;
        let mut eviction = self.eviction().clone();
        if policy == EvictionPolicy::VolatileTtl {
            // `volatile-ttl` draws the keys that expire next, which are not representative.
            eviction.settings.policy = EvictionPolicy::Volatile(EvictionOrder::Random);
        }
        self.look(0, |on| {
            let mut classes = vec![0_u64; COLDNESS_CLASSES];
            let candidates: u64 =
                on.databases.rows().map(|(db, _)| eviction.candidates(on.databases, db)).sum();
            if candidates == 0 {
                return Ok(classes);
            }
            let chance = SplitMix::new(seed);
            let mut sample =
                Sample { on, eviction: &eviction, chance, ranked: Vec::new(), bytes: 0 };
            let mut sampled = 0_u64;
            for (db, key) in sample.draw(SAMPLES_MIN)? {
                let Some(record) = sample.record(db, &key)? else { continue };
                let class = match (record.expire_ms(), &eviction.usage) {
                    (None, _) if policy.is_volatile() => continue,
                    (Some(expire_ms), _) if policy == EvictionPolicy::VolatileTtl => {
                        COLDEST - class_of_time(expire_ms.saturating_sub(now_ms).into())
                    }
                    (_, Some(usage)) => {
                        class_of_usage(usage, KeyHash::of(on.databases.row(db).physical, &key))
                    }
                    (_, None) => 0,
                };
                if let Some(bytes) = classes.get_mut(class) {
                    *bytes += memory::bytes_of(on, &key, &record, memory::SAMPLES)?;
                    sampled += 1;
                }
            }
            // Until the cache keys are counted, `candidates` also includes other keys. The sample
            // has skipped those keys, so they count as drawn keys without evictable bytes.
            if on.databases.is_counting_caches() {
                sampled = SAMPLES_MIN.min(candidates);
            }
            for bytes in &mut classes {
                *bytes = bytes.saturating_mul(candidates) / sampled.max(1);
            }
            Ok(classes)
        })
    }
}

/// A key without a recorded access counts as created with the usage table. Otherwise a replica
/// that has just loaded its data would look colder than every other shard.
fn class_of_usage(usage: &AccessTable, key: KeyHash) -> usize {
    match usage.idle_time(key) {
        Some(idle) => class_of_time(idle.as_millis()),
        None => COLDEST.saturating_sub(2 * usize::from(usage.presumed_frequency(key))),
    }
}

fn class_of_time(ms: u128) -> usize {
    let units = 1 + ms / RESOLUTION_MS;
    COLDEST.min(units.saturating_mul(units).ilog2() as usize)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn doubling_the_idle_time_raises_the_coldness_class_by_two() {
        let times = [0, 255, 1000, 2000, 4000, u128::MAX];
        assert_eq!(times.map(class_of_time), [0, 0, 4, 6, 8, COLDEST]);
    }

    #[test]
    fn a_key_without_a_recorded_access_is_as_old_as_the_usage_table() {
        let [known, unknown] = [b"a", b"b"].map(|key| KeyHash::of(0, key));
        for usage in [false, true].map(AccessTable::new) {
            usage.begin(known);
            usage.advance(Duration::from_secs(4));
            assert_eq!(class_of_usage(&usage, unknown), class_of_usage(&usage, known));
            usage.note(known, false);
            assert!(class_of_usage(&usage, known) + 2 <= class_of_usage(&usage, unknown));
        }
    }
}
