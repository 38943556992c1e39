//! Samples candidates for eviction uniformly from the keys that the policy allows to be evicted.
//!
//! No engine can find the n-th record of an index quickly. Seeking to a random position would be
//! biased, because expiry times are clustered and hash tags concentrate keys in single slots. The
//! module therefore uses the cheapest of three methods:
//!
//! - Scan an entire index, and select one record out of every n.
//! - Scan only the key ranges of the cache list in the same way, if they have few of the keys.
//! - Select the same fraction of the hash range in every slot. This requires one seek per slot, so
//!   the cost does not depend on the number of keys.
//!
//! On a leader with the disk engine, the 16,384 seeks of the last method limit the eviction rate.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use quorate_engine::EngineError;

use crate::context::reading::ReadContext;
use crate::layout::slot::{HASH_BITS, SLOTS};
use crate::layout::space::{self, KeyBuf};
use crate::store::chance::SplitMix;

/// One seek costs about as much as scanning this many records.
const SEARCH_RECORDS: u64 = 16;
/// Scanning a record with a value costs about as much as scanning this many index records.
const VALUE_RECORDS: u64 = 2;
/// The search for the earliest deadlines may always skip this many keys outside the cache list.
const SKIPS_MIN: u64 = 4096;
/// The most consecutive keys taken from a slot. Neighbours are sampled together, so if a long run
/// were drawn several times, even its warmest keys would be evicted.
const RUN_KEYS_MAX: u64 = 16;
/// If the names of the drawn keys exceed this size, fewer keys are drawn.
const NAMES_BYTES_MAX: usize = 16 << 20;
const HASHES: u64 = 1 << HASH_BITS;

/// Keys with their databases.
pub(super) type SampledKeys = Vec<(u8, Vec<u8>)>;

/// A fraction: `count` out of `of` keys.
#[derive(Clone, Copy)]
pub(super) struct Fraction {
    pub(super) count: u64,
    pub(super) of: u64,
}

pub(super) struct Candidates<'a, 'r> {
    on: &'a ReadContext<'r>,
    chance: SplitMix,
    /// The drawn keys, each with a random number. If there are too many, the highest numbers are
    /// dropped.
    keys: BinaryHeap<(u64, u8, Vec<u8>)>,
    /// The lowest number that was dropped. Later keys must stay below it, to keep the draw fair.
    bound: u64,
    bytes: usize,
}

impl<'a, 'r> Candidates<'a, 'r> {
    pub(super) fn new(on: &'a ReadContext<'r>, seed: u64) -> Self {
        Self { on, chance: SplitMix::new(seed), keys: BinaryHeap::new(), bound: u64::MAX, bytes: 0 }
    }

    /// The keys in random order, so that any prefix of the list is a fair sample, too.
    pub(super) fn into_drawn(self) -> SampledKeys {
        self.keys.into_sorted_vec().into_iter().map(|(_, db, key)| (db, key)).collect()
    }

    /// Draws this share of all cache keys.
    pub(super) fn draw_any(&mut self, share: Fraction) -> Result<(), EngineError> {
        let databases = self.on.databases;
        for (db, row) in databases.rows() {
            let cached = databases.cache_tally(db).keys;
            if cached == 0 {
                continue;
            }
            let stored = databases.whole(db).keys;
            let searches = u64::from(SLOTS).max(row.keys.saturating_mul(share.count) / share.of);
            // Foreign keys may lie in the ranges, too.
            let in_ranges = cached + databases.foreign_tally(db).keys;
            if in_ranges * VALUE_RECORDS < stored.min(searches * SEARCH_RECORDS) {
                self.draw_by_ranges(db, share)?;
            } else if stored > searches * SEARCH_RECORDS {
                self.draw_by_slots(db, share)?;
            } else {
                let all = space::slot_prefix(row.physical);
                self.pass(&all, &all.end(), share, |index| {
                    Ok(Some((db, space::parts_of_slot(index)?.1)))
                })?;
            }
        }
        Ok(())
    }

    fn draw_by_ranges(&mut self, db: u8, share: Fraction) -> Result<(), EngineError> {
        let databases = self.on.databases;
        for range in databases.caches.ranges(db).iter().filter(|range| range.value.is_some()) {
            let (from, to) = space::meta_range(databases.row(db).physical, range.start, range.end);
            self.pass(&from, &to, share, |meta| Ok(Some((db, space::user_key_of_meta(meta)?))))?;
        }
        Ok(())
    }

    /// Draws this share of the cache keys with a time to live. If it is cheaper, it draws the same
    /// share of all cache keys instead, so the caller must filter out those without a time to live.
    pub(super) fn draw_volatile(&mut self, share: Fraction) -> Result<(), EngineError> {
        let on = self.on;
        let keys: u64 = on.databases.rows().map(|(db, _)| on.databases.cache_tally(db).keys).sum();
        let expiring: u64 = on.databases.rows().map(|(_, row)| row.expiring).sum();
        let scan = (keys * VALUE_RECORDS).min(u64::from(SLOTS) * SEARCH_RECORDS);
        let searches = keys.saturating_mul(share.count) / share.of;
        if expiring > scan + searches * SEARCH_RECORDS {
            return self.draw_any(share);
        }
        let all = KeyBuf::new(space::EXPIRY);
        self.pass(&all, &all.end(), share, |index| of_expiry(on, index))
    }

    /// Scans a range and draws this share of its records: a random one from each equally sized
    /// interval.
    fn pass(
        &mut self,
        from: &KeyBuf,
        to: &[u8],
        Fraction { count, of }: Fraction,
        key_of: impl Fn(&[u8]) -> Result<Option<(u8, &[u8])>, EngineError>,
    ) -> Result<(), EngineError> {
        // On a number line, each record covers `count` points, and one point in every `of` is
        // drawn.
        let (mut passed, mut stretch_end, mut drawn) = (0, of, self.chance.below(of));
        visit(self.on, from.as_slice(), to, |record| {
            passed += count;
            if drawn < passed {
                key_of(record)?.into_iter().for_each(|(db, key)| self.add(db, key));
            }
            while drawn < passed {
                drawn = stretch_end + self.chance.below(of);
                stretch_end += of;
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Draws the keys whose hashes lie in a range that covers `share` of each slot. The hashes are
    /// evenly distributed whatever the key names are.
    pub(super) fn draw_by_slots(&mut self, db: u8, share: Fraction) -> Result<(), EngineError> {
        let physical = self.on.databases.row(db).physical;
        let width = u128::from(HASHES) * u128::from(share.count) / u128::from(share.of);
        for first in (0..u64::from(SLOTS)).map(|slot| slot << HASH_BITS) {
            let (mut left, mut from) =
                (u64::try_from(width).unwrap_or(HASHES), self.chance.below(HASHES));
            while left > 0 {
                let (mut to, mut taken) = (HASHES.min(from + left), 0);
                let [start, end] = [from, to].map(|hash| space::slot(physical, first + hash, b""));
                visit(self.on, start.as_slice(), end.as_slice(), |index| {
                    let (position, key) = space::parts_of_slot(index)?;
                    self.add(db, key);
                    taken += 1;
                    if taken < RUN_KEYS_MAX {
                        return Ok(ControlFlow::Continue(()));
                    }
                    to = position - first + 1;
                    Ok(ControlFlow::Break(()))
                })?;
                left -= to - from;
                // Wrap around at the end of the slot, or its first hashes would be drawn less
                // often.
                from = if to == HASHES { 0 } else { self.chance.below(HASHES) };
            }
        }
        Ok(())
    }

    fn add(&mut self, db: u8, key: &[u8]) {
        let number = self.chance.below(u64::MAX);
        if number < self.bound && self.on.databases.is_cached(db, key) {
            self.keys.push((number, db, key.to_vec()));
            self.bytes += key.len();
        }
        while self.bytes > NAMES_BYTES_MAX
            && let Some((number, _, key)) = self.keys.pop()
        {
            self.bound = number;
            self.bytes -= key.len();
        }
    }
}

/// The `count` cache keys that expire next, or fewer if many other keys expire before them.
pub(super) fn next_to_expire(on: &ReadContext<'_>, count: u64) -> Result<SampledKeys, EngineError> {
    let (index, mut keys, mut bytes) = (KeyBuf::new(space::EXPIRY), SampledKeys::new(), 0);
    let mut skips_left = SKIPS_MIN.max(count * SEARCH_RECORDS);
    visit(on, index.as_slice(), &index.end(), |record| {
        match of_expiry(on, record)? {
            Some((db, key)) if on.databases.is_cached(db, key) => {
                keys.push((db, key.to_vec()));
                bytes += key.len();
            }
            Some(_) => skips_left -= 1,
            None => {}
        }
        let goes_on = (keys.len() as u64) < count && bytes <= NAMES_BYTES_MAX && skips_left > 0;
        Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(keys)
}

/// The key of a record of the expiry index; `None` if it is flushed or foreign.
fn of_expiry<'k>(
    on: &ReadContext<'_>,
    index: &'k [u8],
) -> Result<Option<(u8, &'k [u8])>, EngineError> {
    let (_, physical, key) = space::parts_of_expiry(index)?;
    Ok(on.databases.of_own(physical, key).map(|db| (db, key)))
}

/// Visits the records of an index, until `visitor` fails.
fn visit(
    on: &ReadContext<'_>,
    from: &[u8],
    to: &[u8],
    mut visitor: impl FnMut(&[u8]) -> Result<ControlFlow<()>, EngineError>,
) -> Result<(), EngineError> {
    let mut outcome = Ok(());
    on.reader.visit(from, to, &mut |index, _| {
        visitor(index).unwrap_or_else(|error| {
            outcome = Err(error);
            ControlFlow::Break(())
        })
    })?;
    outcome
}
