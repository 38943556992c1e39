//! Defines the additional data that the databases record stores during a shard split
//! (`docs/design/shards.md`).
//!
//! This data identifies the foreign keys, which are still stored here but belong to another Raft
//! group, and holds the key counts of the split's two sides.

use bytes::Bytes;
use quorate_api::limits::DATABASES;
use quorate_api::shards::{KeySet, Slots};

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::index_counts::{IndexCounts, KeyCount};
use crate::layout::key_set::{self, Coverage};

/// The records that a Raft group still stores although another group owns them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnownedRecords {
    /// The keys that are not foreign.
    pub(crate) own: KeySet,
    /// True if versioned keys are stored here and are foreign.
    pub(crate) has_versioned: bool,
    /// The foreign key counts of each database. The database's row does not include these keys.
    pub(crate) tallies: [KeyCount; DATABASES as usize],
    /// The key at which removal continues, in the first database that has foreign keys. `None`
    /// while the keys must stay.
    pub(crate) removal: Option<Bytes>,
}

impl UnownedRecords {
    pub(crate) fn has(&self, db: u8, key: &[u8]) -> bool {
        !self.own.contains(db, key)
    }

    /// Returns the number of foreign keys in all databases.
    pub(crate) fn keys(&self) -> u64 {
        self.tallies.iter().map(|tally| tally.keys).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys() == 0 && !self.has_versioned
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        key_set::put(out, &self.own, key_set::has_prefixes(&self.own));
        out.push(self.has_versioned.into());
        self.tallies.iter().for_each(|tally| tally.put(out));
        out.push(self.removal.is_some().into());
        self.removal.iter().for_each(|key| put_slice(out, key));
    }

    pub(crate) fn read(decoder: &mut Decoder<'_>, has_table: bool) -> Option<Self> {
        let own = key_set::read(decoder, has_table)?;
        let has_versioned = decoder.u8()? != 0;
        let mut tallies = [KeyCount::default(); DATABASES as usize];
        for tally in &mut tallies {
            *tally = KeyCount::read(decoder)?;
        }
        let removal =
            if decoder.u8()? == 0 { None } else { Some(Bytes::copy_from_slice(decoder.slice()?)) };
        Some(Self { own, has_versioned, tallies, removal })
    }
}

/// The key counts of the sides of a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SplitCounts {
    /// Disjoint sets of keys.
    pub(crate) parts: Vec<KeySet>,
    pub(crate) counts: IndexCounts,
}

fn of_slots(slots: Slots) -> KeySet {
    KeySet { slots, ..KeySet::default() }
}

/// Returns the index of the part that contains `key`.
pub(crate) fn part_of(parts: &[KeySet], db: u8, key: &[u8]) -> Option<usize> {
    parts.iter().position(|part| part.contains(db, key))
}

impl SplitCounts {
    /// Starts to count `parts`. Returns `None` if the parts consist of entire databases.
    pub(crate) fn start(parts: &[KeySet], has_keys: impl Fn(u8) -> bool) -> Option<Self> {
        let parts = if parts.iter().any(key_set::has_prefixes) {
            parts.to_vec()
        } else {
            // The record stores only the slots of these parts. Keep only the slots here too, so
            // that the parts compare the same after a restart.
            parts.iter().map(|part| of_slots(part.slots.clone())).collect()
        };
        let is_divided = |db| parts.iter().any(|it| key_set::coverage(it, db) == Coverage::Partial);
        let counts = IndexCounts::start(parts.len(), is_divided, has_keys)?;
        Some(Self { parts, counts })
    }

    pub(crate) fn has_prefixes(&self) -> bool {
        self.parts.iter().any(key_set::has_prefixes)
    }

    /// Returns the key counts of `set` in `db`, or `None` unless `set` is a union of counted parts
    /// in that database.
    pub(crate) fn sum(&self, set: &KeySet, db: u8) -> Option<KeyCount> {
        let tallies = self.counts.tallies(db)?;
        let mut parts = key_set::partition(set, &self.parts, db)?.into_iter();
        parts.try_fold(KeyCount::default(), |sum, part| Some(sum.plus(*tallies.get(part)?)))
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        if self.has_prefixes() {
            out.push(u8::try_from(self.parts.len()).expect("a split has two sides"));
            self.parts.iter().for_each(|part| key_set::put(out, part, true));
            self.counts.put(out);
            return;
        }
        self.counts.put_next(out);
        for (part, tally) in self.parts.iter().zip(self.counts.tallies(0).unwrap_or_default()) {
            key_set::put_slots(out, &part.slots);
            tally.put(out);
        }
    }

    /// Reads the counts, which must be the last field of the record.
    pub(crate) fn read(decoder: &mut Decoder<'_>, has_tables: bool) -> Option<Self> {
        let mut parts = Vec::new();
        if has_tables {
            for _ in 0..decoder.u8()? {
                parts.push(key_set::read(decoder, true)?);
            }
            let counts = IndexCounts::read(decoder, parts.len())?;
            return Some(Self { parts, counts });
        }
        let mut counts = IndexCounts::read_next(decoder)?;
        let mut tallies = Vec::new();
        while !decoder.is_empty() {
            parts.push(of_slots(key_set::read_slots(decoder)?));
            tallies.push(KeyCount::read(decoder)?);
        }
        counts.databases.push((0, tallies));
        Some(Self { parts, counts })
    }
}
