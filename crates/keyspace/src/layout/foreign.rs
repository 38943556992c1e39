//! Defines the additional data that the databases record stores during a shard split
//! (`docs/decisions/0074`).
//!
//! This data identifies the foreign keys, which are still stored here but belong to another Raft
//! group, and holds the key counts of selected sets of slots.

use bytes::Bytes;
use quorate_api::limits::DATABASES;
use quorate_api::shards::Slots;

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::slot::slot;
use crate::layout::space::SLOT;

/// A number of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) keys: u64,
    /// How many of them have an expiry.
    pub(crate) expiring: u64,
}

impl Tally {
    /// Counts a record of the slot index or the expiry index: 1 if it comes, -1 if it goes.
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

    fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice([self.keys, self.expiring].map(u64::to_be_bytes).as_flattened());
    }

    fn read(decoder: &mut Decoder<'_>) -> Option<Self> {
        Some(Self { keys: decoder.u64()?, expiring: decoder.u64()? })
    }
}

/// The records that a group still has, although another one owns them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Foreign {
    /// The slots of database 0 that are not foreign.
    pub(crate) own_slots: Slots,
    /// The databases 1 to 15 are foreign.
    pub(crate) has_databases: bool,
    /// There are versioned keys, and they are foreign.
    pub(crate) has_versioned: bool,
    /// The foreign keys of each database. Its row does not count them.
    pub(crate) tallies: [Tally; DATABASES as usize],
    /// The key of database 0 at which their removal goes on. `None` while they must stay.
    pub(crate) removal: Option<Bytes>,
}

impl Foreign {
    pub(crate) fn has(&self, db: u8, key: &[u8]) -> bool {
        if db == 0 { !self.own_slots.contains(slot(key)) } else { self.has_databases }
    }

    /// The foreign keys of all databases.
    pub(crate) fn keys(&self) -> u64 {
        self.tallies.iter().map(|tally| tally.keys).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys() == 0 && !self.has_versioned
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_slots(out, &self.own_slots);
        out.extend([self.has_databases, self.has_versioned].map(u8::from));
        self.tallies.iter().for_each(|tally| tally.put(out));
        out.push(self.removal.is_some().into());
        self.removal.iter().for_each(|key| put_slice(out, key));
    }

    pub(crate) fn read(decoder: &mut Decoder<'_>) -> Option<Self> {
        let own_slots = read_slots(decoder)?;
        let (has_databases, has_versioned) = (decoder.u8()? != 0, decoder.u8()? != 0);
        let mut tallies = [Tally::default(); DATABASES as usize];
        for tally in &mut tallies {
            *tally = Tally::read(decoder)?;
        }
        let removal =
            if decoder.u8()? == 0 { None } else { Some(Bytes::copy_from_slice(decoder.slice()?)) };
        Some(Self { own_slots, has_databases, has_versioned, tallies, removal })
    }
}

/// The keys in some sets of slots of database 0. Housekeeping counts the records of the slot index
/// and then those of the expiry index. Writes count those that it has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotCounts {
    /// No slot is in two of them.
    pub(crate) parts: Vec<(Slots, Tally)>,
    /// The first record that is not counted; `None` when all are.
    pub(crate) next: Option<Bytes>,
}

impl SlotCounts {
    /// Nothing is counted yet.
    pub(crate) fn of(parts: &[Slots]) -> Self {
        let parts = parts.iter().map(|slots| (slots.clone(), Tally::default())).collect();
        Self { parts, next: Some(Bytes::from_static(&[SLOT])) }
    }

    /// Counts the record `index` of `key`, as [`Tally::count`] does, unless it is still to come.
    pub(crate) fn count(&mut self, key: &[u8], index: &[u8], change: i64) {
        if self.next.as_ref().is_none_or(|next| *index < **next) {
            let slot = slot(key);
            let part = self.parts.iter_mut().find(|(slots, _)| slots.contains(slot));
            part.into_iter().for_each(|(_, tally)| tally.count(index, change));
        }
    }

    /// What is counted in `slots`; `None` unless some of the parts together are these slots.
    pub(crate) fn sum(&self, slots: &Slots) -> Option<Tally> {
        let is_inside = |part: &Slots| part.filter(|slot| !slots.contains(slot)).count() == 0;
        let inside = self.parts.iter().filter(|(part, _)| is_inside(part));
        let (count, sum) = inside.fold((0, Tally::default()), |(count, sum), (part, tally)| {
            (count + part.count(), sum.plus(*tally))
        });
        (count == slots.count()).then_some(sum)
    }

    /// The database has been emptied.
    pub(crate) fn clear(&mut self) {
        self.parts.iter_mut().for_each(|(_, tally)| *tally = Tally::default());
        self.next = None;
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_slice(out, self.next.as_deref().unwrap_or_default());
        for (slots, tally) in &self.parts {
            put_slots(out, slots);
            tally.put(out);
        }
    }

    /// Reads all that is left.
    pub(crate) fn read(decoder: &mut Decoder<'_>) -> Option<Self> {
        let next = Some(Bytes::copy_from_slice(decoder.slice()?)).filter(|key| !key.is_empty());
        let mut parts = Vec::new();
        while !decoder.is_empty() {
            parts.push((read_slots(decoder)?, Tally::read(decoder)?));
        }
        Some(Self { parts, next })
    }
}

fn put_slots(out: &mut Vec<u8>, slots: &Slots) {
    let ends = slots.ranges().iter().flat_map(|range| [range.start(), range.end()]);
    put_slice(out, &Vec::from_iter(ends.flat_map(|slot| slot.to_be_bytes())));
}

fn read_slots(decoder: &mut Decoder<'_>) -> Option<Slots> {
    let (mut ends, mut ranges) = (Decoder::new(decoder.slice()?), Vec::new());
    while !ends.is_empty() {
        ranges.push(ends.u16()?..=ends.u16()?);
    }
    Slots::new(ranges)
}
