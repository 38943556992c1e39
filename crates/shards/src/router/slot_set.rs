//! The data that some requests of a session use. Requests with common data must keep their order.

use std::ops::RangeInclusive;

use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_api::slot::SLOTS;

use super::submission::{Part, PartScope};

/// The databases 1 to 15, and the root's data, count as two more slots.
const DATABASES: u16 = SLOTS;
const ROOT: u16 = SLOTS + 1;

/// A bit for each slot. It has no memory while it is empty.
#[derive(Default)]
pub(super) struct SlotSet(Vec<u64>);

/// The slots that stand for `scope`.
pub(super) fn slots_of(scope: Scope) -> RangeInclusive<u16> {
    match scope {
        Scope::Slots { first, last } => first..=last,
        Scope::Shard { .. } => 0..=DATABASES,
        Scope::Databases => DATABASES..=DATABASES,
        Scope::Root => ROOT..=ROOT,
    }
}

/// The bits of a part's data, each time with the place of their word.
fn bits(part: &Part) -> impl Iterator<Item = (usize, u64)> {
    let (one, more) = match &part.target {
        PartScope::One(scope) | PartScope::Keys(scope, _) => (Some(slots_of(*scope)), None),
        PartScope::Whole(layout) => {
            let databases = (part.shard == ShardId::FIRST).then_some(DATABASES..=DATABASES);
            (databases, layout.map.slots(part.shard))
        }
        PartScope::Unscoped { has_keys: true } => (Some(0..=DATABASES), None),
        PartScope::Unscoped { has_keys: false } => (Some(ROOT..=ROOT), None),
    };
    more.into_iter().flat_map(|it| it.ranges().iter().cloned()).chain(one).flat_map(|range| {
        let (first, last) = (usize::from(*range.start()), usize::from(*range.end()));
        (first / 64..=last / 64).map(move |at| {
            let (low, high) = (first.saturating_sub(at * 64), (last - at * 64).min(63));
            (at, (u64::MAX << low) & (u64::MAX >> (63 - high)))
        })
    })
}

impl SlotSet {
    pub(super) fn add(&mut self, part: &Part) {
        self.0.resize(usize::from(ROOT) / 64 + 1, 0);
        for (at, bits) in bits(part) {
            self.0.get_mut(at).into_iter().for_each(|word| *word |= bits);
        }
    }

    /// True if it has some of the data of `part`.
    pub(super) fn overlaps(&self, part: &Part) -> bool {
        let has = |(at, bits): (usize, u64)| self.0.get(at).is_some_and(|word| word & bits != 0);
        !self.0.is_empty() && bits(part).any(has)
    }
}
