//! The set of hash slots that some requests access. The router must preserve the order of a
//! session's requests whose slots overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;

use quorate_api::namespace::{NamespaceId, SLOTS_ONLY};
use quorate_api::scope::Scope;
use quorate_api::shards::{ShardId, Slots};
use quorate_api::slot::SLOTS;
use quorate_node::planted::{self, Planted};

use super::layout::Layout;
use super::part::{Part, PartScope, Side};

/// A namespace has one bit for each slot of database 0, then one bit for each slot of all other
/// databases together, and finally this bit for the root group's data.
const ROOT: u16 = 2 * SLOTS;
const WORDS: usize = ROOT as usize / 64 + 1;
const OTHER_DATABASES: RangeInclusive<u16> = SLOTS..=ROOT - 1;

/// A bit set with one bit per hash slot of each namespace. A planned namespace already has its own
/// bits, so that requests for the keys that stay do not wait for the split.
pub(super) struct SlotSet {
    layout: Rc<Layout>,
    words: BTreeMap<NamespaceId, Vec<u64>>,
}

/// Returns the bits that a request with `scope` may access in the default namespace.
pub(super) fn slots_of(scope: Scope) -> RangeInclusive<u16> {
    match scope {
        Scope::Slots { first, last } => first..=last,
        Scope::Shard { .. } | Scope::Whole => 0..=ROOT - 1,
        Scope::Databases => OTHER_DATABASES,
        Scope::Root => ROOT..=ROOT,
    }
}

/// Returns the bits that `part` accesses in each of its namespaces.
fn ranges(part: &Part) -> Vec<RangeInclusive<u16>> {
    let mut ranges = match &part.target {
        PartScope::One(full) | PartScope::Keys(full, _) => vec![slots_of(full.scope)],
        PartScope::Shard(layout) => {
            let slots = layout.map.slots(part.shard).into_iter().flat_map(Slots::ranges);
            let databases = (part.shard == ShardId::FIRST).then_some(OTHER_DATABASES);
            slots.cloned().chain(databases).collect()
        }
        PartScope::Unscoped { has_keys: true } => vec![slots_of(Scope::Whole)],
        PartScope::Unscoped { has_keys: false } => vec![slots_of(Scope::Root)],
    };
    // Outside the default namespace, slots apply to every database.
    if part.namespace() != NamespaceId::DEFAULT {
        let slots = ranges.clone().into_iter().filter(|range| *range.end() < SLOTS);
        ranges.extend(slots.map(|range| range.start() + SLOTS..=range.end() + SLOTS));
    }
    if let Some(limit) = part.original_scope.map(slots_of) {
        for range in &mut ranges {
            *range = *range.start().max(limit.start())..=*range.end().min(limit.end());
        }
        ranges.retain(|range| !range.is_empty());
    }
    ranges
}

/// Returns the [`ranges`] of `part` as runs of words that have the same bit mask. The words in the
/// middle of a range form one run, so that a request for all slots is processed at memory speed.
fn runs(part: &Part) -> impl Iterator<Item = (Range<usize>, u64)> {
    ranges(part).into_iter().flat_map(|range| {
        let (first, last) = (usize::from(*range.start()), usize::from(*range.end()));
        let (first_word, last_word) = (first / 64, last / 64);
        let (first_mask, last_mask) = (u64::MAX << (first % 64), u64::MAX >> (63 - last % 64));
        if first_word == last_word {
            return [(first_word..last_word + 1, first_mask & last_mask), (0..0, 0), (0..0, 0)];
        }
        [
            (first_word..first_word + 1, first_mask),
            (first_word + 1..last_word, u64::MAX),
            (last_word..last_word + 1, last_mask),
        ]
    })
}

/// Returns the current and planned namespaces of `layout` whose keys `part` may access.
fn namespaces_of(part: &Part, layout: &Layout) -> BTreeSet<NamespaceId> {
    let own = part.namespace();
    let original = part.routed_with.as_deref();
    let accessed = match (part.side, original.and_then(|it| it.new_namespace.as_ref())) {
        (Side::Child, Some(new)) => BTreeSet::from([new.id]),
        (Side::Both, Some(new)) => BTreeSet::from([own, new.id]),
        _ => BTreeSet::from([own]),
    };
    // Only the first shard of a namespace can give keys to another namespace.
    let may_have_moved = part.shard == own.first_shard()
        || matches!(part.target, PartScope::Unscoped { has_keys: true });
    if !may_have_moved || part.has_namespaces_of(layout) {
        return accessed;
    }
    let before = original.map_or(&SLOTS_ONLY, Layout::future_namespaces);
    let now = layout.future_namespaces();
    accessed.into_iter().flat_map(|namespace| now.overlapping(before, namespace)).collect()
}

impl SlotSet {
    /// Creates an empty set over the namespaces of `layout`.
    pub(super) fn new(layout: &Rc<Layout>) -> Self {
        Self { layout: Rc::clone(layout), words: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, part: &Part) {
        if planted::is(Planted::RetryOvertakesInNamespace)
            && part.scope().is_some_and(|full| full.scope == Scope::Whole)
        {
            return;
        }
        for namespace in namespaces_of(part, &self.layout) {
            let words = self.words.entry(namespace).or_insert_with(|| vec![0; WORDS]);
            for (run, mask) in runs(part) {
                for word in words.get_mut(run).unwrap_or_default() {
                    *word |= mask;
                }
            }
        }
    }

    /// Returns whether the set contains any slot that `part` accesses.
    pub(super) fn overlaps(&self, part: &Part) -> bool {
        let overlaps_in = |namespace| {
            let Some(words) = self.words.get(&namespace) else { return false };
            runs(part).any(|(run, mask)| {
                words.get(run).unwrap_or_default().iter().any(|word| word & mask != 0)
            })
        };
        !self.words.is_empty() && namespaces_of(part, &self.layout).into_iter().any(overlaps_in)
    }
}
