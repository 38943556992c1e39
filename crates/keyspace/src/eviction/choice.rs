//! Chooses the keys to evict: the coldest of a random sample, as in Redis.
//!
//! A sample is made of runs of neighbours in an index, because finding a fair place in it costs
//! more than reading dozens of keys from there.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_api::{EvictionOrder, EvictionPolicy};
use quorate_engine::EngineError;

use super::{Eviction, KeyHash};
use crate::chance::Chance;
use crate::frozen::Frozen;
use crate::generic::{memory, random};
use crate::reading::Reading;
use crate::record::Record;
use crate::{slot, space};

/// The most keys of one choice, and the most bytes of their names: they make one short entry.
const VICTIMS_MAX: u64 = 4096;
const NAMES_BYTES_MAX: usize = 512 * 1024;
/// A sample has `maxmemory-samples` keys for each one that is needed, and at least so many.
const SAMPLES_MIN: u64 = 128;
/// A sample ends when its names and the records that were read for it have this size.
const SAMPLE_BYTES_MAX: usize = 64 << 20;
/// Neighbours may be alike, because of a hash tag or a common time to live. So a sample has at
/// least this many runs.
const RUNS_MIN: u64 = 16;
const RUN_KEYS_MAX: u64 = 64;
/// If fewer than one in so many keys have a time to live, they are looked for in their own index.
const VOLATILE_RARE: u64 = 4;

/// Keys to evict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Victims {
    /// The revision of the state in which they were chosen.
    pub seen: u64,
    /// Each with its database, in ascending order.
    pub keys: BTreeSet<(u8, Vec<u8>)>,
}

impl Frozen {
    /// Keys that take about `bytes` of the `all_bytes` of the data, or as many as one entry evicts.
    ///
    /// # Errors
    /// The engine failed.
    pub fn victims(&self, bytes: u64, all_bytes: u64, seed: u64) -> Result<Victims, EngineError> {
        self.look(0, |on| {
            let keys: u64 = on.databases.rows().map(|(_, row)| row.keys).sum();
            let needed = (bytes / (all_bytes / keys.max(1)).max(1) + 1).min(VICTIMS_MAX);
            let mut sample = Sample {
                frozen: self,
                on,
                eviction: self.eviction(),
                chance: Chance::new(seed),
                keys: BTreeSet::new(),
                ranked: Vec::new(),
                bytes: 0,
            };
            let most = sample.take(needed)?;
            sample.coldest(most, bytes)
        })
    }
}

/// Keys that the policy allows to evict.
struct Sample<'a, 'r> {
    frozen: &'a Frozen,
    on: &'a Reading<'r>,
    eviction: &'a Eviction,
    chance: Chance,
    keys: BTreeSet<(u8, Vec<u8>)>,
    /// The same keys, each behind its coldness and a random number for ties.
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
        let rows = || self.on.databases.rows().map(|(_, row)| row);
        let keys: u64 = rows().map(|row| row.keys).sum();
        let candidates: u64 = rows().map(|row| self.eviction.candidates(row)).sum();
        if policy == EvictionPolicy::VolatileTtl {
            self.by_expiry(space::expiry_from(space::EXPIRY, 0).as_slice().to_vec(), count)?;
        } else if candidates > 0 && candidates * VOLATILE_RARE >= keys {
            for (db, row) in self.on.databases.rows() {
                let share = (count * self.eviction.candidates(row)).div_ceil(candidates);
                self.of_database(db, share * keys / candidates)?;
            }
        }
        if self.ranked.is_empty() && policy.is_volatile() {
            self.of_all_expiries(count)?;
        }
        // The keys may be smaller than others, but the warmer part of the sample stays.
        Ok(self.ranked.len().div_ceil(if compares { samples as usize } else { 1 }))
    }

    /// Adds about `count` keys of database `db`; each has the same chance.
    fn of_database(&mut self, db: u8, count: u64) -> Result<(), EngineError> {
        let row = self.on.databases.row(db);
        let all = space::slot_prefix(row.physical);
        let takes_all = count >= row.keys;
        let run = if takes_all { row.keys } else { (count / RUNS_MIN).clamp(1, RUN_KEYS_MAX) };
        for _ in 0..if takes_all { row.keys.min(1) } else { count.div_ceil(run) } {
            let seed = self.chance.below(u64::MAX);
            let first = if takes_all || self.bytes > SAMPLE_BYTES_MAX {
                None
            } else {
                self.frozen.look(db, |on| random::any_key(on, seed))?
            };
            let from = first.map(|key| space::slot(row.physical, slot::position(&key), &key));
            for index in self.run(from.as_ref().unwrap_or(&all).as_slice(), &all.end(), run)? {
                self.add(db, space::parts_of_slot(&index)?.1)?;
            }
        }
        Ok(())
    }

    /// Adds about `count` keys that expire at random times. If few keys expire much later than the
    /// others, most runs find none, and go on with those that expire next.
    fn of_all_expiries(&mut self, count: u64) -> Result<(), EngineError> {
        let all = space::KeyBuf::new(space::EXPIRY);
        let (reader, end) = (self.on.reader, all.end());
        let edges = reader.first(all.as_slice(), &end)?.zip(reader.last(all.as_slice(), &end)?);
        let Some(((mut next, _), (last, _))) = edges else { return Ok(()) };
        let (first_ms, last_ms) =
            (space::parts_of_expiry(&next)?.0, space::parts_of_expiry(&last)?.0);
        let run = (count / RUNS_MIN).clamp(1, RUN_KEYS_MAX);
        for _ in 0..count.div_ceil(run) {
            let from_ms = first_ms + self.chance.below(last_ms - first_ms);
            let before = self.ranked.len();
            self.by_expiry(space::expiry_from(space::EXPIRY, from_ms).as_slice().to_vec(), run)?;
            next = self.by_expiry(next, run - (self.ranked.len() - before) as u64)?;
        }
        Ok(())
    }

    /// Adds `count` keys of the expiry index, from `from` on. Returns the place behind them.
    fn by_expiry(&mut self, mut from: Vec<u8>, count: u64) -> Result<Vec<u8>, EngineError> {
        for index in self.run(&from, &space::KeyBuf::new(space::EXPIRY).end(), count)? {
            let (_, physical, key) = space::parts_of_expiry(&index)?;
            if let Some(db) = self.on.databases.logical(physical) {
                self.add(db, key)?;
            }
            from = [index.as_slice(), &[0]].concat();
        }
        Ok(from)
    }

    /// The keys of up to `count` records of an index.
    fn run(&mut self, from: &[u8], to: &[u8], count: u64) -> Result<Vec<Vec<u8>>, EngineError> {
        let mut found = Vec::new();
        if count > 0 && self.bytes <= SAMPLE_BYTES_MAX {
            self.on.reader.visit(from, to, &mut |index, _| {
                found.push(index.to_vec());
                // The sample has each name twice.
                self.bytes += 3 * index.len();
                let goes_on = (found.len() as u64) < count && self.bytes <= SAMPLE_BYTES_MAX;
                if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        Ok(found)
    }

    fn record(&self, db: u8, key: &[u8]) -> Result<Option<Record<'r>>, EngineError> {
        let meta = space::meta(self.on.databases.row(db).physical, key);
        self.on.reader.get(meta.as_slice())?.map(Record::decode).transpose()
    }

    /// Adds `key`, if it may be evicted. Its record is read only if necessary: it may be on a disk.
    fn add(&mut self, db: u8, key: &[u8]) -> Result<(), EngineError> {
        let policy = self.eviction.settings.policy;
        let hash = KeyHash::of(self.on.databases.row(db).physical, key);
        let mut coldness = self.eviction.usage.as_ref().map_or(0, |usage| usage.coldness(hash));
        if policy.is_volatile() || policy.order() == Some(EvictionOrder::Lrm) {
            if self.bytes > SAMPLE_BYTES_MAX && !self.ranked.is_empty() {
                return Ok(());
            }
            let Some(record) = self.record(db, key)? else { return Ok(()) };
            self.bytes += record.payload_len();
            match (policy.order(), record.expire_ms()) {
                (_, None) if policy.is_volatile() => return Ok(()),
                (Some(EvictionOrder::Lrm), _) => coldness = !record.revision(),
                (None, Some(expire_ms)) => coldness = !expire_ms,
                _ => {}
            }
        }
        if self.keys.insert((db, key.to_vec())) {
            self.ranked.push((Reverse(coldness), self.chance.below(u64::MAX), db, key.to_vec()));
        }
        Ok(())
    }

    /// Its coldest keys: `most` of them, or enough to free `bytes`.
    fn coldest(mut self, most: usize, bytes: u64) -> Result<Victims, EngineError> {
        let mut ranked = std::mem::take(&mut self.ranked);
        ranked.sort_unstable();
        let mut victims = Victims { seen: self.on.seen, keys: BTreeSet::new() };
        let (mut freed, mut names) = (0, 0);
        for (_, _, db, key) in ranked.into_iter().take(most) {
            let count = victims.keys.len() as u64;
            if freed >= bytes || count == VICTIMS_MAX || names >= NAMES_BYTES_MAX {
                break;
            }
            let Some(record) = self.record(db, &key)? else { continue };
            freed += memory::bytes_of(self.on, &key, &record, memory::SAMPLES)?;
            names += key.len();
            victims.keys.insert((db, key));
        }
        Ok(victims)
    }
}
