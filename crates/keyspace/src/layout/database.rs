//! Maps the 16 logical databases that clients select to physical database IDs.
//!
//! Records contain the *physical* ID. FLUSHDB assigns a new physical ID to the logical database,
//! and housekeeping removes the old records later. SWAPDB exchanges two rows of the mapping. Both
//! commands are therefore O(1).

use std::ops::Range;
use std::sync::Arc;

use quorate_api::limits::DATABASES;
use quorate_api::prefix::PrefixSet;
use quorate_api::shards::KeySet;

use crate::layout::clock_offset::ClockOffset;
use crate::layout::codec::Decoder;
use crate::layout::foreign::{SplitCounts, UnownedRecords, part_of};
use crate::layout::index_counts::{IndexCounts, KeyCount};
use crate::layout::key_set::{self, ALL_SLOTS, Coverage, KeyRanges};
use crate::layout::search_index::Indexes;
use crate::layout::slot::HASH_BITS;

/// [`DATABASES`], as a length.
const ROWS: usize = DATABASES as usize;

/// The flags in the optional byte after the rows of the databases record.
const HOLDS_EXPIRY: u8 = 1;
const HAS_FOREIGN: u8 = 2;
const HAS_COUNTS: u8 = 4;
/// This flag and the following flags need cluster format 5.
const FOREIGN_HAS_TABLE: u8 = 8;
const COUNTS_HAVE_TABLES: u8 = 16;
const HAS_CACHE_COUNTS: u8 = 32;

/// The metadata of one logical database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database {
    /// The ID of the physical database that holds the records.
    pub(crate) physical: u32,
    /// The number of keys, excluding foreign keys. Expired keys count until they are removed.
    pub(crate) keys: u64,
    /// The number of keys that have an expiry.
    pub(crate) expiring: u64,
    /// The revision at which the database last changed as a whole (FLUSHDB, FLUSHALL, SWAPDB) while
    /// it had keys. It applies to the logical database, because that is what a watch names.
    pub(crate) changed: u64,
}

impl Database {
    #[inline]
    fn tally(&self) -> KeyCount {
        KeyCount { keys: self.keys, expiring: self.expiring }
    }

    #[inline]
    pub(crate) fn set_tally(&mut self, KeyCount { keys, expiring }: KeyCount) {
        (self.keys, self.expiring) = (keys, expiring);
    }
}

/// The metadata of all logical databases, and the next physical ID to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Databases {
    rows: [Database; ROWS],
    next_physical: u32,
    /// True while nothing may expire, because an import follows a source that decides what expires.
    pub(crate) holds_expiry: bool,
    /// Relates deadlines to the wall clock. The offset has its own record.
    pub(crate) clock_offset: ClockOffset,
    /// Keys below this revision were last written before the upgrade to cluster format 7. The
    /// number has its own record.
    pub(crate) converted_from: u64,
    /// The foreign keys. Set from a split until its foreign keys are removed.
    pub(crate) foreign: Option<Box<UnownedRecords>>,
    /// The key counts of a split's sides. Set from the preparation of the split until its foreign
    /// keys may be removed.
    pub(crate) counts: Option<Box<SplitCounts>>,
    /// The cache list. The list has its own record, so [`Databases::decode`] leaves it empty.
    pub(crate) caches: Arc<PrefixSet>,
    /// The number of cache keys, excluding foreign keys, in each database that the cache list
    /// covers only partly.
    pub(crate) cache_counts: Option<Box<IndexCounts>>,
    /// The search indexes, which also have their own records.
    pub(crate) indexes: Indexes,
    /// In a shard: the keys that the shard serves. The replica stores this set, and supplies this
    /// copy.
    pub(crate) served: Option<Arc<KeySet>>,
}

impl Default for Databases {
    fn default() -> Self {
        let rows = [Database::default(); ROWS];
        let mut databases = Self {
            rows,
            next_physical: 0,
            holds_expiry: false,
            clock_offset: ClockOffset::default(),
            converted_from: 0,
            foreign: None,
            counts: None,
            caches: Arc::default(),
            cache_counts: None,
            indexes: Indexes::default(),
            served: None,
        };
        for row in &mut databases.rows {
            row.physical = databases.next_physical;
            databases.next_physical += 1;
        }
        databases
    }
}

impl Databases {
    /// The time with which deadlines are compared at `now_ms`.
    #[inline]
    pub(crate) fn expiry_clock(&self, now_ms: u64) -> u64 {
        if self.holds_expiry { 0 } else { now_ms }
    }

    /// Returns the clock offset that converts the deadlines of a key with `revision` to Unix times
    /// for clients. A key last written before cluster format 7 gets no offset, because an earlier
    /// release has reported its deadlines unconverted, and the reported times must not change.
    pub(crate) fn offset_of(&self, revision: u64) -> ClockOffset {
        if revision < self.converted_from { ClockOffset::default() } else { self.clock_offset }
    }

    /// Returns the metadata of the database `db`.
    ///
    /// # Panics
    /// There is no such database; every caller checks this.
    pub(crate) fn row(&self, db: u8) -> &Database {
        self.rows.get(usize::from(db)).expect("the database's number was checked before")
    }

    /// As [`Databases::row`].
    pub(crate) fn row_mut(&mut self, db: u8) -> &mut Database {
        self.rows.get_mut(usize::from(db)).expect("the database's number was checked before")
    }

    /// All rows with their numbers.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (u8, &Database)> {
        (0..DATABASES).zip(&self.rows)
    }

    /// The logical database that `physical` belongs to; `None` if it was flushed.
    pub(crate) fn logical(&self, physical: u32) -> Option<u8> {
        self.rows().find(|(_, row)| row.physical == physical).map(|(db, _)| db)
    }

    /// Updates the key counts for the index record `index` of `key`, as [`KeyCount::count`] does.
    #[inline]
    pub(crate) fn count(&mut self, db: u8, key: &[u8], index: &[u8], change: i64) {
        let has_subsets =
            self.foreign.is_some() || self.counts.is_some() || self.cache_counts.is_some();
        if has_subsets && self.count_in_subsets(db, key, index, change) {
            return;
        }
        let row = self.row_mut(db);
        let mut tally = row.tally();
        tally.count(index, change);
        row.set_tally(tally);
    }

    /// Exchanges the contents of two databases.
    pub(crate) fn swap(&mut self, first: u8, second: u8, revision: u64) {
        let (mut one, mut two) = (*self.row(first), *self.row(second));
        // Exchanging two empty databases changes nothing that a client could see.
        if one.keys == 0 && two.keys == 0 {
            return;
        }
        one.changed = revision;
        two.changed = revision;
        *self.row_mut(first) = two;
        *self.row_mut(second) = one;
        // Prefixes belong to the logical database, so they now select different keys.
        let is_stale = |it: &IndexCounts| it.tallies(first).or(it.tallies(second)).is_some();
        if let Some(split) = self.counts.take_if(|split| is_stale(&split.counts)) {
            self.counts = self.start_split_counts(&split.parts);
        }
        if self.cache_counts.as_deref().is_some_and(is_stale) {
            self.recount_caches();
        }
    }

    /// Gives `db` a new, empty physical database, and returns the old one's id. After 2^32 flushes
    /// the IDs wrap around, and `taken` reports which IDs still have records.
    pub(crate) fn replace<E>(
        &mut self,
        db: u8,
        revision: u64,
        mut taken: impl FnMut(u32) -> Result<bool, E>,
    ) -> Result<u32, E> {
        let physical = loop {
            let candidate = self.next_physical;
            self.next_physical = candidate.wrapping_add(1);
            if self.logical(candidate).is_none() && !taken(candidate)? {
                break candidate;
            }
        };
        let fresh = Database { physical, keys: 0, expiring: 0, changed: revision };
        self.foreign_tally_mut(db).into_iter().for_each(|tally| *tally = KeyCount::default());
        self.counts.iter_mut().for_each(|split| split.counts.clear(db));
        self.cache_counts.iter_mut().for_each(|counts| counts.clear(db));
        Ok(std::mem::replace(self.row_mut(db), fresh).physical)
    }

    /// Encodes the system record: the next physical ID, the rows, and the optional fields.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(4 + ROWS * 28);
        bytes.extend_from_slice(&self.next_physical.to_be_bytes());
        for row in &self.rows {
            bytes.extend_from_slice(&row.physical.to_be_bytes());
            bytes.extend_from_slice(&row.keys.to_be_bytes());
            bytes.extend_from_slice(&row.expiring.to_be_bytes());
            bytes.extend_from_slice(&row.changed.to_be_bytes());
        }
        let flags = (u8::from(self.holds_expiry) * HOLDS_EXPIRY)
            | (u8::from(self.foreign.is_some()) * HAS_FOREIGN)
            | (u8::from(self.counts.is_some()) * HAS_COUNTS)
            | (u8::from(self.cache_counts.is_some()) * HAS_CACHE_COUNTS);
        if flags != 0 {
            let has_table = self.foreign.as_ref().is_some_and(|it| key_set::has_prefixes(&it.own));
            let has_tables = self.counts.as_deref().is_some_and(SplitCounts::has_prefixes);
            let tables = (u8::from(has_table) * FOREIGN_HAS_TABLE)
                | (u8::from(has_tables) * COUNTS_HAVE_TABLES);
            bytes.push(flags | tables);
            self.cache_counts.iter().for_each(|counts| counts.put(&mut bytes));
            self.foreign.iter().for_each(|foreign| foreign.put(&mut bytes));
            self.counts.iter().for_each(|counts| counts.put(&mut bytes));
        }
        bytes
    }

    /// The reverse of [`Databases::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let next_physical = decoder.u32()?;
        let mut rows = [Database::default(); ROWS];
        for row in &mut rows {
            *row = Database {
                physical: decoder.u32()?,
                keys: decoder.u64()?,
                expiring: decoder.u64()?,
                changed: decoder.u64()?,
            };
        }
        let flags = decoder.u8().unwrap_or(0);
        let holds_expiry = flags & HOLDS_EXPIRY != 0;
        let mut all = Self { rows, next_physical, holds_expiry, ..Self::default() };
        if flags & HAS_CACHE_COUNTS != 0 {
            all.cache_counts = Some(Box::new(IndexCounts::read(&mut decoder, 1)?));
        }
        if flags & HAS_FOREIGN != 0 {
            let has_table = flags & FOREIGN_HAS_TABLE != 0;
            all.foreign = Some(Box::new(UnownedRecords::read(&mut decoder, has_table)?));
        }
        if flags & HAS_COUNTS != 0 {
            let has_tables = flags & COUNTS_HAVE_TABLES != 0;
            all.counts = Some(Box::new(SplitCounts::read(&mut decoder, has_tables)?));
        }
        let is_known = flags < 2 * HAS_CACHE_COUNTS;
        (is_known && decoder.is_empty()).then_some(all)
    }
}

/// The keys that the cache list permits to evict. An empty list permits all keys.
impl Databases {
    /// Returns true if `key` is a cache key and is not foreign.
    #[inline]
    pub(crate) fn is_cached(&self, db: u8, key: &[u8]) -> bool {
        (self.caches.is_empty() || self.caches.contains(db, key)) && !self.is_foreign(db, key)
    }

    /// Returns the number of cache keys in `db`. Until the keys are counted, the result includes
    /// all keys of the database, so that writes wait for eviction instead of failing.
    #[inline]
    pub(crate) fn cache_tally(&self, db: u8) -> KeyCount {
        let all = self.row(db).tally();
        if self.caches.is_empty() {
            return all;
        }
        match self.cache_counts.as_ref().and_then(|counts| counts.tallies(db)?.first()) {
            Some(_) if self.is_counting_caches() => all,
            Some(counted) => *counted,
            None if self.caches.contains(db, b"") => all,
            None => KeyCount::default(),
        }
    }

    pub(crate) fn is_counting_caches(&self) -> bool {
        self.cache_counts.as_ref().is_some_and(|counts| counts.next.is_some())
    }

    /// Restarts the count, which is necessary whenever existing keys enter or leave the caches.
    pub(crate) fn recount_caches(&mut self) {
        let is_divided = |db| self.caches.ranges(db).len() > 1;
        let counts = IndexCounts::start(1, is_divided, |db| self.row(db).keys > 0);
        self.cache_counts = counts.map(Box::new);
    }
}

/// Methods that handle splits and foreign keys.
impl Databases {
    pub(crate) fn start_split_counts(&self, parts: &[KeySet]) -> Option<Box<SplitCounts>> {
        SplitCounts::start(parts, |db| self.whole(db).keys > 0).map(Box::new)
    }

    /// Returns false if a split prevents SWAPDB with `db`. No key may become foreign or reappear
    /// through a swap. A split that involves no key prefixes follows the stricter rule of cluster
    /// format 4.
    pub(crate) fn can_swap(&self, db: u8) -> bool {
        if db == 0 && self.counts.as_ref().is_some_and(|split| !split.has_prefixes()) {
            return false;
        }
        match self.foreign.as_ref().map(|foreign| &foreign.own) {
            Some(own) if key_set::has_prefixes(own) => key_set::coverage(own, db) == Coverage::Full,
            // Shard 1 of a whole default namespace may still be removing the versioned keys.
            Some(own) => db != 0 || (own.slots.is_all() && own.has_databases),
            None => true,
        }
    }

    /// Returns the key ranges of the group's namespace, if `db` may still contain keys of other
    /// namespaces. Such keys are scattered over the whole slot index.
    pub(crate) fn own_ranges(&self, db: u8) -> Option<KeyRanges<'_>> {
        let (inside, outside) = key_set::key_ranges(&self.foreign.as_ref()?.own, db);
        (!outside.is_empty() && self.foreign_tally(db).keys > 0).then_some(inside)
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.counts.as_ref().is_some_and(|split| split.counts.next.is_some())
    }

    pub(crate) fn is_removing(&self) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| foreign.removal.is_some())
    }

    pub(crate) fn has_split_work(&self) -> bool {
        self.is_counting() || self.is_removing() || self.is_counting_caches()
    }

    #[inline]
    pub(crate) fn is_foreign(&self, db: u8, key: &[u8]) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| foreign.has(db, key))
    }

    #[inline]
    pub(crate) fn has_foreign_versioned(&self) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| foreign.has_versioned)
    }

    /// The logical database of a key in `physical`; `None` if the key is flushed or foreign.
    pub(crate) fn of_own(&self, physical: u32, key: &[u8]) -> Option<u8> {
        self.logical(physical).filter(|db| !self.is_foreign(*db, key))
    }

    pub(crate) fn foreign_tally(&self, db: u8) -> KeyCount {
        let tally = self.foreign.as_ref().and_then(|it| it.tallies.get(usize::from(db)));
        tally.copied().unwrap_or_default()
    }

    fn foreign_tally_mut(&mut self, db: u8) -> Option<&mut KeyCount> {
        self.foreign.as_mut()?.tallies.get_mut(usize::from(db))
    }

    /// Returns the key counts of `db`, including foreign keys.
    pub(crate) fn whole(&self, db: u8) -> KeyCount {
        self.row(db).tally().plus(self.foreign_tally(db))
    }

    /// Returns the parts of `positions` in the slot index of `db` that are in this group's slots,
    /// in order.
    pub(crate) fn own_positions(
        &self,
        db: u8,
        positions: Range<u64>,
    ) -> impl Iterator<Item = Range<u64>> {
        let ranges = match &self.foreign {
            Some(foreign) => key_set::slot_ranges(&foreign.own, db),
            None => ALL_SLOTS,
        };
        let parts = ranges.iter().map(move |slots| {
            let [start, end] = [*slots.start(), slots.end() + 1].map(u64::from);
            positions.start.max(start << HASH_BITS)..positions.end.min(end << HASH_BITS)
        });
        parts.filter(|part| !part.is_empty())
    }

    /// Updates the split and cache counts for `key`. Returns true if the key is foreign, so that
    /// its database's row must not count it.
    #[inline(never)]
    fn count_in_subsets(&mut self, db: u8, key: &[u8], index: &[u8], change: i64) -> bool {
        if let Some(split) = &mut self.counts
            && let Some(part) = part_of(&split.parts, db, key)
        {
            split.counts.count(db, part, index, change);
        }
        if self.cache_counts.is_some() && self.is_cached(db, key) {
            self.cache_counts.iter_mut().for_each(|counts| counts.count(db, 0, index, change));
        }
        let is_foreign = self.is_foreign(db, key);
        let tally = self.foreign_tally_mut(db).filter(|_| is_foreign);
        tally.into_iter().for_each(|tally| tally.count(index, change));
        is_foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_table_record_has_its_documented_bytes() {
        let mut databases = Databases::default();
        *databases.row_mut(0) = Database { physical: 0x11, keys: 2, expiring: 1, changed: 9 };
        let bytes = databases.encode();
        assert_eq!(bytes.len(), 452);
        let head = b"\0\0\0\x10\0\0\0\x11\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x09";
        assert_eq!(&bytes[..32], head);
        assert_eq!(Databases::decode(&bytes), Some(databases));
        assert_eq!(Databases::decode(&bytes[1..]), None);
    }

    #[test]
    fn swapping_exchanges_contents_and_marks_both_databases_as_changed() {
        let mut databases = Databases::default();
        databases.row_mut(0).keys = 5;
        databases.swap(0, 1, 77);
        assert_eq!(*databases.row(1), Database { physical: 0, keys: 5, expiring: 0, changed: 77 });
        assert_eq!(*databases.row(0), Database { physical: 1, keys: 0, expiring: 0, changed: 77 });
        assert_eq!(databases.logical(0), Some(1));
    }

    #[test]
    fn swapping_empty_databases_is_not_a_change() {
        let mut databases = Databases::default();
        databases.swap(2, 3, 77);
        assert_eq!(databases, Databases::default());
    }

    #[test]
    fn a_physical_id_is_not_reused_while_it_still_has_records() {
        let mut databases = Databases { next_physical: u32::MAX, ..Databases::default() };
        let taken = |physical| Ok::<_, ()>(physical == 16);
        assert_eq!(databases.replace(3, 1, taken), Ok(3));
        assert_eq!(databases.row(3).physical, u32::MAX);
        assert_eq!(databases.replace(3, 2, taken), Ok(u32::MAX));
        assert_eq!(databases.row(3).physical, 3);
        assert_eq!(databases.replace(4, 2, taken), Ok(4));
        assert_eq!(databases.row(4).physical, 17);
    }

    #[test]
    fn versioned_keys_owned_by_another_raft_group_do_not_prevent_swapdb() {
        let owning = |own| {
            let tallies = [KeyCount::default(); ROWS];
            let foreign = UnownedRecords { own, has_versioned: true, tallies, removal: None };
            Databases { foreign: Some(Box::new(foreign)), ..Databases::default() }
        };
        assert!(owning(KeySet::all()).can_swap(0));
        assert!(!owning(KeySet { has_databases: false, ..KeySet::all() }).can_swap(0));
    }
}
