//! Counts subsets of the keys incrementally, for shard splits and for the cache list.
//!
//! Housekeeping counts the records of the slot index, and then the records of the expiry index. A
//! write updates a count only for a record that housekeeping has already passed.

use bytes::Bytes;
use quorate_api::limits::DATABASES;

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::SLOT;

/// The number of keys in a set, and how many of those keys have an expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyCount {
    pub(crate) keys: u64,
    /// The number of keys that have an expiry.
    pub(crate) expiring: u64,
}

impl KeyCount {
    /// Counts a record of the slot index or the expiry index. `change` is 1 for an added record and
    /// -1 for a removed record.
    #[inline]
    pub(crate) fn count(&mut self, index: &[u8], change: i64) {
        let count = if index.first() == Some(&SLOT) { &mut self.keys } else { &mut self.expiring };
        *count = count.wrapping_add_signed(change);
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { keys: self.keys + other.keys, expiring: self.expiring + other.expiring }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self { keys: self.keys - other.keys, expiring: self.expiring - other.expiring }
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice([self.keys, self.expiring].map(u64::to_be_bytes).as_flattened());
    }

    pub(crate) fn read(decoder: &mut Decoder<'_>) -> Option<Self> {
        Some(Self { keys: decoder.u64()?, expiring: decoder.u64()? })
    }
}

/// The key counts of disjoint parts of some databases. The caller assigns keys to parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexCounts {
    /// Each counted database, with one tally for each part.
    pub(crate) databases: Vec<(u8, Vec<KeyCount>)>,
    /// The first index record that is not counted yet, or `None` if the counts are complete.
    pub(crate) next: Option<Bytes>,
}

impl IndexCounts {
    /// Starts to count the keys of `parts` disjoint subsets in each database for which `is_divided`
    /// is true. Returns `None` if no database is divided, because each database's total key count
    /// then suffices.
    pub(crate) fn start(
        parts: usize,
        is_divided: impl Fn(u8) -> bool,
        has_keys: impl Fn(u8) -> bool,
    ) -> Option<Self> {
        let divided = (0..DATABASES).filter(|db| is_divided(*db));
        let databases = Vec::from_iter(divided.map(|db| (db, vec![KeyCount::default(); parts])));
        if databases.is_empty() {
            return None;
        }
        let has_work = databases.iter().any(|(db, _)| has_keys(*db));
        Some(Self { databases, next: has_work.then(|| Bytes::from_static(&[SLOT])) })
    }

    /// Returns the tally of each part in `db`, or `None` if that database is not counted.
    pub(crate) fn tallies(&self, db: u8) -> Option<&[KeyCount]> {
        let (_, tallies) = self.databases.iter().find(|(counted, _)| *counted == db)?;
        Some(tallies)
    }

    fn tallies_mut(&mut self, db: u8) -> Option<&mut [KeyCount]> {
        let (_, tallies) = self.databases.iter_mut().find(|(counted, _)| *counted == db)?;
        Some(tallies)
    }

    /// Counts the record `index` like [`KeyCount::count`], unless housekeeping has yet to reach the
    /// record.
    pub(crate) fn count(&mut self, db: u8, part: usize, index: &[u8], change: i64) {
        if self.next.as_ref().is_none_or(|next| *index < **next)
            && let Some(tally) = self.tallies_mut(db).and_then(|tallies| tallies.get_mut(part))
        {
            tally.count(index, change);
        }
    }

    /// Resets the counts of a database that has been flushed.
    pub(crate) fn clear(&mut self, db: u8) {
        let Some(tallies) = self.tallies_mut(db) else { return };
        tallies.fill(KeyCount::default());
        if self.databases.len() == 1 {
            self.next = None;
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.put_next(out);
        out.push(u8::try_from(self.databases.len()).expect("there are only 16 databases"));
        for (db, tallies) in &self.databases {
            out.push(*db);
            tallies.iter().for_each(|tally| tally.put(out));
        }
    }

    pub(crate) fn read(decoder: &mut Decoder<'_>, parts: usize) -> Option<Self> {
        let mut counts = Self::read_next(decoder)?;
        for _ in 0..decoder.u8()? {
            let db = decoder.u8().filter(|db| *db < DATABASES)?;
            let tallies = (0..parts).map(|_| KeyCount::read(decoder)).collect::<Option<_>>()?;
            counts.databases.push((db, tallies));
        }
        Some(counts)
    }

    pub(crate) fn put_next(&self, out: &mut Vec<u8>) {
        put_slice(out, self.next.as_deref().unwrap_or_default());
    }

    /// Reads what [`IndexCounts::put_next`] wrote. The result has no databases yet.
    pub(crate) fn read_next(decoder: &mut Decoder<'_>) -> Option<Self> {
        let next = Some(Bytes::copy_from_slice(decoder.slice()?)).filter(|key| !key.is_empty());
        Some(Self { databases: Vec::new(), next })
    }
}
