//! Selects the keys to evict. As in Redis, it takes a random sample of keys and picks the best
//! candidates according to the eviction policy.

mod candidates;
pub(crate) mod coldness;
#[cfg(test)]
mod fairness;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use quorate_api::{EvictionOrder, EvictionPolicy};
use quorate_engine::EngineError;

use crate::context::reading::ReadContext;
use crate::generic::memory;
use crate::keyspace::frozen::FrozenView;
use crate::layout::record::Record;
use crate::layout::space;
use crate::plan::victims::candidates::{Candidates, Fraction, SampledKeys, next_to_expire};
use crate::search::postings_bytes;
use crate::store::chance::SplitMix;
use crate::store::eviction::EvictionState;
use crate::store::usage::KeyHash;

/// The maximum number of keys evicted at once, and the maximum size of their names, so that they
/// fit into one small log entry.
const VICTIMS_MAX: u64 = 4096;
const NAMES_BYTES_MAX: usize = 512 * 1024;
/// In a small data set, one log entry evicts at most one key per this many bytes of data, or
/// [`VICTIMS_MIN`] keys if that is more. While the entry is applied, each evicted key costs a copy
/// of two tree leaves, which is about 5 KB.
const DATA_BYTES_PER_VICTIM: u64 = 128 * 1024;
const VICTIMS_MIN: u64 = 1024;
/// The smallest sample. Otherwise a sample has `maxmemory-samples` keys for each victim needed.
const SAMPLES_MIN: u64 = 128;
/// A sample ends when the records that were read for it have this size.
const SAMPLE_BYTES_MAX: usize = 64 << 20;

/// Keys to evict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Victims {
    /// The revision of the state in which the keys were chosen.
    pub seen: u64,
    /// The keys with their databases, in ascending order.
    pub keys: BTreeSet<(u8, Vec<u8>)>,
}

impl FrozenView {
    /// Chooses keys that free about `bytes`, but no more keys than one entry evicts. `all_bytes` is
    /// the size of all data.
    ///
    /// # Errors
    /// The engine failed.
    pub fn victims(&self, bytes: u64, all_bytes: u64, seed: u64) -> Result<Victims, EngineError> {
        self.look(0, |on| {
            let keys: u64 = on.databases.rows().map(|(_, row)| row.keys).sum();
            let victims_max = (all_bytes / DATA_BYTES_PER_VICTIM).clamp(VICTIMS_MIN, VICTIMS_MAX);
            let needed = (bytes / (all_bytes / keys.max(1)).max(1) + 1).min(victims_max);
            let mut sample = Sample {
                on,
                eviction: self.eviction(),
                chance: SplitMix::new(seed),
                ranked: Vec::new(),
                bytes: 0,
            };
            let most = sample.take(needed)?;
            sample.coldest(most, victims_max, bytes)
        })
    }
}

/// Keys that the policy allows to evict.
struct Sample<'a, 'r> {
    on: &'a ReadContext<'r>,
    eviction: &'a EvictionState,
    chance: SplitMix,
    /// Coldness, a random tie-breaker, database and name of each key. A key may have been drawn
    /// twice.
    ranked: Vec<(Reverse<u64>, u64, u8, Vec<u8>)>,
    bytes: usize,
}

impl<'r> Sample<'_, 'r> {
    /// Takes a sample for about `needed` victims. Returns how many of its keys may be evicted.
    fn take(&mut self, needed: u64) -> Result<usize, EngineError> {
        let policy = self.eviction.settings.policy;
        let compares = policy.order().is_some_and(|order| order != EvictionOrder::Random);
        let samples = self.eviction.settings.samples;
        let count = (needed * if compares { samples.into() } else { 2 }).max(SAMPLES_MIN);
        for (db, key) in self.draw(count)? {
            if self.bytes > SAMPLE_BYTES_MAX && !self.ranked.is_empty() {
                break;
            }
            self.add(db, key)?;
        }
        // Only the coldest part of the sample may be evicted, even if its keys are too small to
        // free enough.
        Ok(self.ranked.len().div_ceil(if compares { samples as usize } else { 1 }))
    }

    /// Draws keys at random, or by deadline for `volatile-ttl`, so that about `count` of them are
    /// evictable.
    fn draw(&mut self, count: u64) -> Result<SampledKeys, EngineError> {
        let policy = self.eviction.settings.policy;
        let databases = self.on.databases;
        let evictable = databases.rows().map(|(db, _)| self.eviction.candidates(databases, db));
        let of = evictable.sum::<u64>().max(1);
        let share = Fraction { count: count.min(of), of };
        let mut drawn = SampledKeys::new();
        if policy == EvictionPolicy::VolatileTtl {
            drawn = next_to_expire(self.on, share.count)?;
            // If too many keys outside the caches expire first, add a random sample, as in Redis.
            if databases.caches.is_empty() || drawn.len() as u64 == share.count {
                return Ok(drawn);
            }
        }
        let mut candidates = Candidates::new(self.on, self.chance.below(u64::MAX));
        if policy.is_volatile() {
            candidates.draw_volatile(share)?;
        } else {
            candidates.draw_any(share)?;
        }
        drawn.extend(candidates.into_drawn());
        Ok(drawn)
    }

    fn record(&self, db: u8, key: &[u8]) -> Result<Option<Record<'r>>, EngineError> {
        let meta = space::meta(self.on.databases.row(db).physical, key);
        self.on.reader.get(meta.as_slice())?.map(Record::decode).transpose()
    }

    /// Adds `key`, if it may be evicted. Its record is read only if necessary: it may be on a disk.
    fn add(&mut self, db: u8, key: Vec<u8>) -> Result<(), EngineError> {
        let policy = self.eviction.settings.policy;
        let hash = KeyHash::of(self.on.databases.row(db).physical, &key);
        let mut coldness = self.eviction.usage.as_ref().map_or(0, |usage| usage.coldness(hash));
        if policy.is_volatile() || policy.order() == Some(EvictionOrder::Lrm) {
            let Some(record) = self.record(db, &key)? else { return Ok(()) };
            self.bytes += record.payload_len();
            match (policy.order(), record.expire_ms()) {
                (_, None) if policy.is_volatile() => return Ok(()),
                (Some(EvictionOrder::Lrm), _) => coldness = !record.revision(),
                (None, Some(expire_ms)) => coldness = !expire_ms,
                _ => {}
            }
        }
        self.ranked.push((Reverse(coldness), self.chance.below(u64::MAX), db, key));
        Ok(())
    }

    /// The coldest keys of the sample: enough to free `bytes`, but no more than `victims_max`, and
    /// only from among the `most` coldest draws.
    fn coldest(
        mut self,
        most: usize,
        victims_max: u64,
        bytes: u64,
    ) -> Result<Victims, EngineError> {
        let mut ranked = std::mem::take(&mut self.ranked);
        ranked.sort_unstable();
        let mut victims = Victims { seen: self.on.seen, keys: BTreeSet::new() };
        let (mut freed, mut names) = (0, 0);
        for (_, _, db, key) in ranked.into_iter().take(most) {
            let count = victims.keys.len() as u64;
            if freed >= bytes || count == victims_max || names >= NAMES_BYTES_MAX {
                break;
            }
            let Some(record) = self.record(db, &key)? else { continue };
            let own = memory::bytes_of(self.on, &key, &record, memory::SAMPLES)?;
            let sizes = (own + postings_bytes(self.on, db, &key)?, key.len());
            if victims.keys.insert((db, key)) {
                (freed, names) = (freed + sizes.0, names + sizes.1);
            }
        }
        Ok(victims)
    }
}
