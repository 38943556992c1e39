//! Maps the 16 logical databases that clients select to physical database IDs.
//!
//! Records contain the *physical* ID. FLUSHDB assigns a new physical ID to the logical database,
//! and housekeeping removes the old records later. SWAPDB exchanges two rows of the mapping. Both
//! commands are therefore O(1).

use std::ops::{Range, RangeInclusive};

use quorate_api::limits::DATABASES;

use crate::layout::codec::Decoder;
use crate::layout::foreign::{Foreign, SlotCounts, Tally};
use crate::layout::slot::{HASH_BITS, SLOTS};

/// [`DATABASES`], as a length.
const ROWS: usize = DATABASES as usize;

/// The bits of the byte that may follow the rows.
const HOLDS_EXPIRY: u8 = 1;
const HAS_FOREIGN: u8 = 2;
const HAS_COUNTS: u8 = 4;

/// One row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database {
    /// The physical database with its records.
    pub(crate) physical: u32,
    /// How many keys it has, without foreign ones. Expired ones count until they are removed.
    pub(crate) keys: u64,
    /// How many of them have an expiry.
    pub(crate) expiring: u64,
    /// The revision at which the database last changed as a whole (FLUSHDB, FLUSHALL, SWAPDB) while
    /// it had keys. It applies to the logical database, because that is what a watch names.
    pub(crate) changed: u64,
}

impl Database {
    #[inline]
    fn tally(&self) -> Tally {
        Tally { keys: self.keys, expiring: self.expiring }
    }

    #[inline]
    pub(crate) fn set_tally(&mut self, Tally { keys, expiring }: Tally) {
        (self.keys, self.expiring) = (keys, expiring);
    }
}

/// All rows, and the next physical id to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Databases {
    rows: [Database; ROWS],
    next_physical: u32,
    /// True while nothing may expire, because an import follows a source that decides what expires.
    pub(crate) holds_expiry: bool,
    /// From a split until its foreign keys are gone.
    pub(crate) foreign: Option<Box<Foreign>>,
    /// From the preparation of a split until its foreign keys may go.
    pub(crate) counts: Option<Box<SlotCounts>>,
}

impl Default for Databases {
    fn default() -> Self {
        let rows = [Database::default(); ROWS];
        let mut databases =
            Self { rows, next_physical: 0, holds_expiry: false, foreign: None, counts: None };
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

    /// The row of `db`.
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

    /// Counts the record `index` of `key`, as [`Tally::count`] does.
    #[inline]
    pub(crate) fn count(&mut self, db: u8, key: &[u8], index: &[u8], change: i64) {
        if self.is_in_split() && self.count_in_split(db, key, index, change) {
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
    }

    /// Gives `db` a new, empty physical database, and returns the old one's id. After 2^32 flushes
    /// the ids start again; `taken` then tells which ones still have records.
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
        self.foreign_tally_mut(db).into_iter().for_each(|tally| *tally = Tally::default());
        self.counts.iter_mut().filter(|_| db == 0).for_each(|counts| counts.clear());
        Ok(std::mem::replace(self.row_mut(db), fresh).physical)
    }

    /// The bytes of the system record: next id, the rows, and what is there only at times.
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
            | (u8::from(self.counts.is_some()) * HAS_COUNTS);
        if flags != 0 {
            bytes.push(flags);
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
        let mut all = Self { rows, next_physical, holds_expiry, foreign: None, counts: None };
        if flags & HAS_FOREIGN != 0 {
            all.foreign = Some(Box::new(Foreign::read(&mut decoder)?));
        }
        if flags & HAS_COUNTS != 0 {
            all.counts = Some(Box::new(SlotCounts::read(&mut decoder)?));
        }
        let is_known = flags <= (HOLDS_EXPIRY | HAS_FOREIGN | HAS_COUNTS);
        (is_known && decoder.is_empty()).then_some(all)
    }
}

/// What a split changes.
impl Databases {
    #[inline]
    pub(crate) fn is_in_split(&self) -> bool {
        self.foreign.is_some() || self.counts.is_some()
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.counts.as_ref().is_some_and(|counts| counts.next.is_some())
    }

    pub(crate) fn is_removing(&self) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| foreign.removal.is_some())
    }

    pub(crate) fn has_split_work(&self) -> bool {
        self.is_counting() || self.is_removing()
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

    pub(crate) fn foreign_tally(&self, db: u8) -> Tally {
        let tally = self.foreign.as_ref().and_then(|it| it.tallies.get(usize::from(db)));
        tally.copied().unwrap_or_default()
    }

    fn foreign_tally_mut(&mut self, db: u8) -> Option<&mut Tally> {
        self.foreign.as_mut()?.tallies.get_mut(usize::from(db))
    }

    /// The keys of `db`, with the foreign ones.
    pub(crate) fn whole(&self, db: u8) -> Tally {
        self.row(db).tally().plus(self.foreign_tally(db))
    }

    /// The parts of `positions` in the slot index of `db` that are not foreign, in order.
    pub(crate) fn own_positions(
        &self,
        db: u8,
        positions: Range<u64>,
    ) -> impl Iterator<Item = Range<u64>> {
        const ALL: RangeInclusive<u16> = 0..=SLOTS - 1;
        let ranges: &[_] = match &self.foreign {
            Some(foreign) if db == 0 => foreign.own_slots.ranges(),
            Some(foreign) if foreign.has_databases => &[],
            _ => &[ALL],
        };
        let parts = ranges.iter().map(move |slots| {
            let [start, end] = [*slots.start(), slots.end() + 1].map(u64::from);
            positions.start.max(start << HASH_BITS)..positions.end.min(end << HASH_BITS)
        });
        parts.filter(|part| !part.is_empty())
    }

    /// True if the key is foreign, so that its row must not count it.
    #[cold]
    fn count_in_split(&mut self, db: u8, key: &[u8], index: &[u8], change: i64) -> bool {
        self.counts.iter_mut().filter(|_| db == 0).for_each(|it| it.count(key, index, change));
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
    fn the_record_has_its_documented_bytes() {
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
    fn swapping_exchanges_contents_but_not_the_marks() {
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
    fn a_physical_id_is_not_given_out_while_anything_of_it_is_left() {
        let mut databases = Databases { next_physical: u32::MAX, ..Databases::default() };
        let taken = |physical| Ok::<_, ()>(physical == 16);
        assert_eq!(databases.replace(3, 1, taken), Ok(3));
        assert_eq!(databases.row(3).physical, u32::MAX);
        assert_eq!(databases.replace(3, 2, taken), Ok(u32::MAX));
        assert_eq!(databases.row(3).physical, 3);
        assert_eq!(databases.replace(4, 2, taken), Ok(4));
        assert_eq!(databases.row(4).physical, 17);
    }
}
