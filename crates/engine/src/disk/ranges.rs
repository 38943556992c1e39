//! Caches entire key ranges in memory, so that scanning them needs neither disk reads nor a merge
//! of layers. The engine's owner defines the ranges ([`RangeGrouping`]); each holds the elements of
//! one collection.
//!
//! A new range is cached from its first record. An existing range is loaded on another thread once
//! its cache misses have cost about as much as loading it would. Of a range that is too large, only
//! the [tail](RangeGrouping::tail) is cached.
//!
//! Invariant: a cached range or tail contains exactly the current records. Every put and delete
//! updates the cache. Changes that arrive during a load are buffered, and applied at its end.

mod key;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use self::key::RangeKey;
use crate::background::RangeGrouping;
use crate::engine::{EngineError, FoundValue, Reader, Visitor};
use crate::way::Direction;

/// Memory that a record takes besides its bytes: its slot, and up to two allocations.
const RECORD_BYTES: u64 = 128;
/// Memory counted for each range besides its records. It is set high to limit the number of ranges,
/// and so the work of choosing which to drop.
const RANGE_BYTES: u64 = 2048;
/// The maximum size of a cached range, as a divisor of the cache size.
const SHARE: u64 = 4;
/// A full cache drops ranges until its size divided by this is free.
const DROPPED_SHARE: u64 = 8;
/// Values shorter than this are copied, because a value may be a slice of a table block and would
/// keep the whole block alive.
const COPIED_BYTES: usize = 4096;
/// A range is first loaded after this many misses. If the range is too large to be worth loading
/// for so few misses, the next try waits until the count has grown by this factor.
const MISSES_MIN: u64 = 4;
/// The number of bytes whose loading costs about as much as one cache miss.
const BYTES_PER_MISS: u64 = 16 * 1024;
/// Misses are counted for at most this many ranges. Then the counts start again.
const MISSED_MAX: usize = 4096;
/// The maximum number of ranges in one load.
const LOADED_MAX: usize = 64;
/// The initial capacity of the buffer in which a visit assembles each key.
const VISITED_KEY_BYTES: usize = 64;

/// The records of one range.
#[derive(Debug, Default)]
pub(super) struct CachedRange {
    /// Set if only the range's tail is cached: the lowest byte that follows the prefix of its keys.
    tail: Option<u8>,
    records: BTreeMap<RangeKey, Bytes>,
    bytes: u64,
    /// The logical time of the range's last read, or 0 if it was never read.
    read_at: Cell<u64>,
}

fn weight(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + RECORD_BYTES
}

impl CachedRange {
    /// Reads the records from `from` to `to`, or returns `None` if they exceed `bytes_max`.
    fn load(
        mut self,
        state: &dyn Reader,
        (from, to): (&[u8], &[u8]),
        bytes_max: u64,
    ) -> Result<Option<Self>, EngineError> {
        state.visit(from, to, &mut |key, value| {
            let is_short = value.len() < COPIED_BYTES;
            let value = if is_short { Bytes::copy_from_slice(value) } else { value.to_bytes() };
            self.change(key, Some(value));
            if self.bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((self.bytes <= bytes_max).then_some(self))
    }

    /// True if the cached part of the range includes `key`, and therefore all later keys.
    #[inline]
    fn covers(&self, key: &[u8]) -> bool {
        self.tail.is_none_or(|tail| key.get(RangeGrouping::PREFIX_BYTES) >= Some(&tail))
    }

    /// Sets or removes a record, unless it precedes the cached part of the range.
    fn change(&mut self, key: &[u8], value: Option<Bytes>) {
        if !self.covers(key) {
            return;
        }
        self.bytes += value.as_ref().map_or(0, |value| weight(key, value));
        let old = match value {
            Some(value) => self.records.insert(RangeKey::new(key), value),
            None => self.records.remove(&RangeKey::new(key)),
        };
        self.bytes -= old.map_or(0, |old| weight(key, &old));
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<FoundValue<'_>> {
        self.records.get(&RangeKey::new(key)).map(FoundValue::Lent)
    }

    /// Visits `from..to`, which is within this range.
    pub(super) fn visit(&self, way: Direction, (from, to): (&[u8], &[u8]), visitor: Visitor<'_>) {
        if to <= from {
            return;
        }
        let (prefix, _) = from.split_at(RangeGrouping::PREFIX_BYTES);
        // If `to` lacks this range's prefix, it is the first key after the range, so the scan needs
        // no upper bound.
        let end = match to.starts_with(prefix) {
            true => Bound::Excluded(RangeKey::new(to)),
            false => Bound::Unbounded,
        };
        let mut records = self.records.range((Bound::Included(RangeKey::new(from)), end));
        let mut key = Vec::with_capacity(VISITED_KEY_BYTES);
        key.extend_from_slice(prefix);
        while let Some((suffix, value)) =
            if way == Direction::Up { records.next() } else { records.next_back() }
        {
            key.truncate(prefix.len());
            suffix.append_to(&mut key);
            if visitor(&key, &FoundValue::Lent(value)).is_break() {
                break;
            }
        }
    }
}

#[derive(Debug)]
struct MissCounter {
    count: u64,
    /// The number of misses at which the range is loaded.
    due: u64,
}

/// The ranges for another thread to load, each with its size limit in bytes.
#[derive(Debug)]
pub(super) struct RangeLoadJob {
    grouping: RangeGrouping,
    wanted: Vec<(u64, u64)>,
}

/// The ranges of a [`RangeLoadJob`] that were small enough, or their tails.
pub(super) type LoadedRanges = Vec<(u64, CachedRange)>;

impl RangeLoadJob {
    /// Reads the ranges from `state`, which must be the state at the start of the load.
    pub(super) fn run(&self, state: &dyn Reader) -> Result<LoadedRanges, EngineError> {
        let mut loaded = Vec::new();
        for &(number, bytes_max) in &self.wanted {
            let (mut from, to) = self.grouping.range(number);
            let mut range = CachedRange::default().load(state, (&from, &to), bytes_max)?;
            if range.is_none() {
                from.push(self.grouping.tail);
                let tail = CachedRange { tail: Some(self.grouping.tail), ..CachedRange::default() };
                range = tail.load(state, (&from, &to), bytes_max)?;
            }
            loaded.extend(range.map(|range| (number, range)));
        }
        Ok(loaded)
    }
}

/// The changes of a range since its load began, in order.
type PendingChanges = Vec<(Box<[u8]>, Option<Bytes>)>;

/// A cache of entire ranges, keyed by their [numbers](RangeGrouping).
#[derive(Debug, Default)]
pub(super) struct RangeCache {
    grouping: Option<RangeGrouping>,
    bytes_max: u64,
    ranges: BTreeMap<u64, CachedRange>,
    bytes: u64,
    /// The highest range number that may have records.
    last: Option<u64>,
    /// The empty range that represents every range after `last`.
    empty: CachedRange,
    reads: Cell<u64>,
    missed: RefCell<BTreeMap<u64, MissCounter>>,
    /// The ranges to load next.
    due: RefCell<Vec<(u64, u64)>>,
    /// The ranges being loaded, with their changes since. If a range is removed from this map, its
    /// loaded records are discarded.
    loading: Option<BTreeMap<u64, PendingChanges>>,
    loading_bytes: u64,
    /// Dropped ranges, for another thread to free.
    dropped: Vec<CachedRange>,
}

impl RangeCache {
    /// A cache of `bytes_max` bytes. It stays empty until [`RangeCache::begin`].
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Empties the cache for a new state. `last` is that state's last key in the grouping's space.
    pub(super) fn begin(&mut self, grouping: Option<RangeGrouping>, last: Option<&[u8]>) {
        let mut dropped = std::mem::take(&mut self.dropped);
        dropped.extend(std::mem::take(&mut self.ranges).into_values());
        let loading = self.loading.as_ref().map(|_| BTreeMap::new());
        // If the last key is too short to contain a range number, assume that every range may have
        // records.
        let last = last.zip(grouping).map(|(key, it)| it.number_of(key).unwrap_or(u64::MAX));
        *self = Self { grouping, last, loading, dropped, ..Self::new(self.bytes_max) };
    }

    /// Resizes the cache, and cancels planned loads, which might never fit the new size.
    pub(super) fn resize(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
        (self.missed, self.due) = Default::default();
        self.make_space();
    }

    pub(super) fn grouping(&self) -> Option<RangeGrouping> {
        self.grouping
    }

    /// Returns the size of the cache's contents in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes + self.loading_bytes
    }

    #[inline]
    fn number_of(&self, key: &[u8]) -> Option<u64> {
        self.grouping?.number_of(key)
    }

    /// Returns the range that contains `key` if it is cached, and records the read.
    #[inline]
    pub(super) fn of_key(&self, key: &[u8]) -> Option<&CachedRange> {
        let number = self.number_of(key)?;
        // Ranges after `last` are known to be empty. A trial execution (dry run) looks up such a
        // range when it reads a collection that exists only in its own uncommitted writes.
        if self.last < Some(number) {
            return Some(&self.empty);
        }
        let range = self.ranges.get(&number).filter(|range| range.covers(key))?;
        self.reads.set(self.reads.get() + 1);
        range.read_at.set(self.reads.get());
        Some(range)
    }

    /// Returns the cached range that contains all keys from `from` to `to`, if there is one.
    pub(super) fn of_keys(&self, (from, to): (&[u8], &[u8])) -> Option<&CachedRange> {
        self.grouping?.is_one_range(from, to).then(|| self.of_key(from))?
    }

    /// Counts a cache miss: a lookup of `key`, or a scan from `key` on, had to read the disk.
    /// Enough misses schedule a load of the range.
    pub(super) fn miss(&self, key: &[u8]) {
        let is_cached = |number| self.ranges.get(number).is_some_and(|range| range.covers(key));
        let number = self.number_of(key);
        let Some(number) =
            number.as_ref().filter(|it| self.last >= Some(**it) && !is_cached(it)).copied()
        else {
            return;
        };
        let (mut all, mut due) = (self.missed.borrow_mut(), self.due.borrow_mut());
        if all.len() >= MISSED_MAX {
            all.clear();
        }
        let missed = all.entry(number).or_insert(MissCounter { count: 0, due: MISSES_MIN });
        missed.count += 1;
        let is_loading = self.loading.as_ref().is_some_and(|it| it.contains_key(&number));
        if missed.count >= missed.due && due.len() < LOADED_MAX && !is_loading {
            let (bytes, most) =
                (missed.count.saturating_mul(BYTES_PER_MISS), self.bytes_max / SHARE);
            missed.due = if bytes < most { missed.count * MISSES_MIN } else { u64::MAX };
            due.retain(|(other, _)| *other != number);
            due.push((number, bytes.min(most)));
        }
    }

    /// Sets `key` to what `value` returns, or removes it if that is `None`.
    #[inline]
    pub(super) fn change(&mut self, key: &[u8], value: impl Fn() -> Option<Bytes>) {
        if let Some(number) = self.number_of(key) {
            self.change_in(number, key, value);
        }
    }

    fn change_in(&mut self, number: u64, key: &[u8], value: impl Fn() -> Option<Bytes>) {
        if self.last < Some(number) {
            self.last = Some(number);
            self.insert(number, CachedRange::default());
        }
        if let Some(range) = self.ranges.get_mut(&number).filter(|range| range.covers(key)) {
            let before = range.bytes;
            range.change(key, value());
            self.bytes = self.bytes - before + range.bytes;
            if range.bytes > self.bytes_max / SHARE {
                self.drop_range(number);
            }
            self.make_space();
        }
        // The whole range may be loading while its tail is cached.
        if let Some(loading) = &mut self.loading
            && let Some(changes) = loading.get_mut(&number)
        {
            let value = value();
            self.loading_bytes += weight(key, value.as_deref().unwrap_or_default());
            changes.push((key.into(), value));
            // Abandon the load if too many changes pile up: applying them all at its end would
            // stall the engine's thread.
            if self.loading_bytes > self.bytes_max / SHARE / SHARE {
                self.missed.get_mut().retain(|number, _| !loading.contains_key(number));
                loading.clear();
                self.loading_bytes = 0;
            }
        }
    }

    /// Drops the cached range of `key`, and any load of it. Call this when `key` changes without a
    /// put or delete (an edit in place, a rollback), or the range would serve old data.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if let Some(number) = self.number_of(key) {
            self.last = self.last.max(Some(number));
            self.drop_range(number);
            self.loading.iter_mut().for_each(|loading| drop(loading.remove(&number)));
        }
    }

    fn insert(&mut self, number: u64, range: CachedRange) {
        self.bytes += range.bytes + RANGE_BYTES;
        // The misses before a tail continue to count towards loading the whole range.
        if range.tail.is_none() {
            self.missed.get_mut().remove(&number);
        }
        if let Some(replaced) = self.ranges.insert(number, range) {
            self.free(replaced);
        }
    }

    fn drop_range(&mut self, number: u64) {
        if let Some(range) = self.ranges.remove(&number) {
            // Start the count again, or the tail of an oversized range would never return.
            self.missed.get_mut().remove(&number);
            self.free(range);
        }
    }

    fn free(&mut self, range: CachedRange) {
        self.bytes -= range.bytes + RANGE_BYTES;
        self.dropped.extend((!range.records.is_empty()).then_some(range));
    }

    /// Evicts ranges if the cache exceeds its size.
    #[inline]
    fn make_space(&mut self) {
        if self.bytes > self.bytes_max {
            self.evict();
        }
    }

    /// Evicts empty ranges first, and then the least recently read. New ranges that are never read
    /// therefore displace no range that is in use.
    #[cold]
    fn evict(&mut self) {
        let rank = |range: &CachedRange| (!range.records.is_empty(), range.read_at.get());
        let mut all: Vec<_> = self.ranges.iter().map(|(number, it)| (rank(it), *number)).collect();
        all.sort_unstable();
        for (_, number) in all {
            if self.bytes <= self.bytes_max - self.bytes_max / DROPPED_SHARE {
                break;
            }
            self.drop_range(number);
        }
    }

    /// Takes the dropped ranges, so that another thread can free them, which takes long.
    pub(super) fn take_dropped(&mut self) -> Option<Vec<CachedRange>> {
        (!self.dropped.is_empty()).then(|| std::mem::take(&mut self.dropped))
    }

    /// Starts the next load, which must read the current state. [`RangeCache::end_load`] must
    /// follow.
    pub(super) fn begin_load(&mut self) -> Option<RangeLoadJob> {
        let (grouping, due) = (self.grouping?, self.due.get_mut());
        due.retain(|(number, _)| self.ranges.get(number).is_none_or(|range| range.tail.is_some()));
        if due.is_empty() || self.loading.is_some() {
            return None;
        }
        let mut bytes = 0;
        let fits = due.iter().take_while(|(_, most)| {
            bytes += most;
            bytes <= self.bytes_max / SHARE
        });
        let count = fits.count();
        let wanted: Vec<_> = due.drain(..count).collect();
        self.loading = Some(wanted.iter().map(|(number, _)| (*number, Vec::new())).collect());
        Some(RangeLoadJob { grouping, wanted })
    }

    /// Caches the loaded ranges, after applying the changes made during the load.
    pub(super) fn end_load(&mut self, loaded: LoadedRanges) {
        let mut loading = self.loading.take().unwrap_or_default();
        self.loading_bytes = 0;
        for (number, mut range) in loaded {
            let is_whole = self.ranges.get(&number).is_some_and(|cached| cached.tail.is_none());
            match loading.remove(&number).filter(|_| !is_whole) {
                Some(changes) => {
                    changes.into_iter().for_each(|(key, value)| range.change(&key, value));
                    range.read_at.set(self.reads.get() + 1);
                    self.insert(number, range);
                }
                None => self.dropped.push(range),
            }
        }
        self.make_space();
    }
}
