//! The set of hash slots that some requests access. The router must preserve the order of a
//! session's requests whose slots overlap.

use std::ops::RangeInclusive;

use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_api::slot::SLOTS;

use super::submission::{Part, PartScope};

/// A pseudo-slot that represents all keys in databases 1 to 15.
const DATABASES: u16 = SLOTS;
/// A pseudo-slot that represents the root group's data.
const ROOT: u16 = SLOTS + 1;

/// A bit set with one bit per hash slot. An empty set allocates no memory.
#[derive(Default)]
pub(super) struct SlotSet(Vec<u64>);

/// Returns the slots, including pseudo-slots, that a request with `scope` may access.
pub(super) fn slots_of(scope: Scope) -> RangeInclusive<u16> {
    match scope {
        Scope::Slots { first, last } => first..=last,
        Scope::Shard { .. } => 0..=DATABASES,
        Scope::Databases => DATABASES..=DATABASES,
        Scope::Root => ROOT..=ROOT,
    }
}

/// Returns the slots that `part` accesses, as pairs of a word index in the bit set and a bit mask.
fn bits(part: &Part) -> impl Iterator<Item = (usize, u64)> {
    let (single_range, shard_slots) = match &part.target {
        PartScope::One(scope) | PartScope::Keys(scope, _) => (Some(slots_of(*scope)), None),
        PartScope::Whole(layout) => {
            let databases = (part.shard == ShardId::FIRST).then_some(DATABASES..=DATABASES);
            (databases, layout.map.slots(part.shard))
        }
        PartScope::Unscoped { has_keys: true } => (Some(0..=DATABASES), None),
        PartScope::Unscoped { has_keys: false } => (Some(ROOT..=ROOT), None),
    };
    shard_slots
        .into_iter()
        .flat_map(|slots| slots.ranges().iter().cloned())
        .chain(single_range)
        .flat_map(|range| {
            let first = usize::from(*range.start());
            let last = usize::from(*range.end());
            (first / 64..=last / 64).map(move |index| {
                let low = first.saturating_sub(index * 64);
                let high = (last - index * 64).min(63);
                (index, (u64::MAX << low) & (u64::MAX >> (63 - high)))
            })
        })
}

impl SlotSet {
    pub(super) fn add(&mut self, part: &Part) {
        self.0.resize(usize::from(ROOT) / 64 + 1, 0);
        for (index, bits) in bits(part) {
            if let Some(word) = self.0.get_mut(index) {
                *word |= bits;
            }
        }
    }

    /// Returns whether the set contains any slot that `part` accesses.
    pub(super) fn overlaps(&self, part: &Part) -> bool {
        let has =
            |(index, bits): (usize, u64)| self.0.get(index).is_some_and(|word| word & bits != 0);
        !self.0.is_empty() && bits(part).any(has)
    }
}
