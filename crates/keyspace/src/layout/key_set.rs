//! Encodes a [`KeySet`], and determines which part of a database the set contains.

use std::ops::RangeInclusive;

use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::prefix::KeyRange;
use quorate_api::shards::{KeySet, Slots};

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::slot::SLOTS;

pub(crate) const ALL_SLOTS: &[RangeInclusive<u16>] = &[RangeInclusive::new(0, SLOTS - 1)];

/// How much of one database a set contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    Empty,
    Partial,
    Full,
}

pub(crate) fn coverage(set: &KeySet, db: u8) -> Coverage {
    let (inside, outside) = key_ranges(set, db);
    if inside.is_empty() || slot_count(set, db) == 0 {
        Coverage::Empty
    } else if outside.is_empty() && has_all_slots(set, db) {
        Coverage::Full
    } else {
        Coverage::Partial
    }
}

/// Returns true if the set's namespace table has prefixes, so that storing the set needs cluster
/// format 5.
pub(crate) fn has_prefixes(set: &KeySet) -> bool {
    !set.namespaces.prefixes().is_empty()
}

/// Returns the slots that the set covers in `db`, within its namespace.
pub(crate) fn slot_ranges(set: &KeySet, db: u8) -> &[RangeInclusive<u16>] {
    if db == 0 || set.namespace != NamespaceId::DEFAULT {
        set.slots.ranges()
    } else if set.has_databases {
        ALL_SLOTS
    } else {
        &[]
    }
}

fn slot_count(set: &KeySet, db: u8) -> usize {
    slot_ranges(set, db).iter().map(ExactSizeIterator::len).sum()
}

pub(crate) fn has_all_slots(set: &KeySet, db: u8) -> bool {
    slot_count(set, db) == usize::from(SLOTS)
}

/// Key ranges in ascending order.
pub(crate) type KeyRanges<'a> = Vec<KeyRange<'a, NamespaceId>>;

/// Returns the key ranges of `db` inside the set's namespace, and the ranges outside.
pub(crate) fn key_ranges(set: &KeySet, db: u8) -> (KeyRanges<'_>, KeyRanges<'_>) {
    let ranges = set.namespaces.prefixes().ranges(db).into_iter();
    ranges.partition(|range| range.value.unwrap_or_default() == set.namespace)
}

/// Returns the indexes of the disjoint `parts` that together have exactly the keys of `set` in
/// `db`, if there are such parts. The sets may have different tables.
pub(crate) fn partition(set: &KeySet, parts: &[KeySet], db: u8) -> Option<Vec<usize>> {
    // In every namespace table, the namespace changes only at one of the range starts in `keys`, so
    // checking these keys covers all other keys.
    let ranges = parts.iter().chain([set]).flat_map(|it| it.namespaces.prefixes().ranges(db));
    let keys = Vec::from_iter(ranges.map(|range| range.start));
    let slots_at = |of: &KeySet, key: &[u8]| {
        if of.namespaces.of_key(db, key) == of.namespace { slot_count(of, db) } else { 0 }
    };
    let is_inside = |part: &KeySet| {
        let mut slots = slot_ranges(part, db).iter().cloned().flatten();
        keys.iter().all(|key| slots_at(part, key) <= slots_at(set, key))
            && slots.all(|slot| slot_ranges(set, db).iter().any(|range| range.contains(&slot)))
    };
    let inside = Vec::from_iter(parts.iter().enumerate().filter(|(_, part)| is_inside(part)));
    let is_covered = keys.iter().all(|key| {
        inside.iter().map(|(_, part)| slots_at(part, key)).sum::<usize>() == slots_at(set, key)
    });
    is_covered.then(|| inside.iter().map(|(index, _)| *index).collect())
}

/// Appends a set. Cluster format 4 has no namespace and no table.
pub(crate) fn put(out: &mut Vec<u8>, set: &KeySet, has_table: bool) {
    put_slots(out, &set.slots);
    out.push(u8::from(!set.has_databases));
    if has_table {
        out.push(set.namespace.number());
        put_slice(out, &set.namespaces.encode());
    }
}

pub(crate) fn read(decoder: &mut Decoder<'_>, has_table: bool) -> Option<KeySet> {
    let slots = read_slots(decoder)?;
    let mut set = KeySet { slots, has_databases: decoder.u8()? == 0, ..KeySet::default() };
    if has_table {
        set.namespace = NamespaceId::new(decoder.u8()?.into())?;
        set.namespaces = Namespaces::decode(decoder.slice()?)?.into();
    }
    Some(set)
}

pub(crate) fn put_slots(out: &mut Vec<u8>, slots: &Slots) {
    let ends = slots.ranges().iter().flat_map(|range| [range.start(), range.end()]);
    put_slice(out, &Vec::from_iter(ends.flat_map(|slot| slot.to_be_bytes())));
}

pub(crate) fn read_slots(decoder: &mut Decoder<'_>) -> Option<Slots> {
    let (mut ends, mut ranges) = (Decoder::new(decoder.slice()?), Vec::new());
    while !ends.is_empty() {
        ranges.push(ends.u16()?..=ends.u16()?);
    }
    Slots::new(ranges)
}
