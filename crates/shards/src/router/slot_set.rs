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
///
/// A recheck passes tens of thousands of parts through several sets while it blocks the event loop.
/// The set therefore resolves namespaces once per route, and allocates nothing per part.
pub(super) struct SlotSet {
    layout: Rc<Layout>,
    words: BTreeMap<NamespaceId, Vec<u64>>,
    /// The distinct routes of the parts that this set has seen.
    routes: Vec<ResolvedRoute>,
    /// A reusable buffer for the bits of one part.
    ranges: Vec<RangeInclusive<u16>>,
}

/// The properties of a part that determine its namespaces.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RouteKey {
    shard: ShardId,
    namespace: NamespaceId,
    side: Side,
    has_unscoped_keys: bool,
    layout: Option<*const Layout>,
}

impl RouteKey {
    fn of(part: &Part) -> Self {
        Self {
            shard: part.shard,
            namespace: part.namespace(),
            side: part.side,
            has_unscoped_keys: matches!(part.target, PartScope::Unscoped { has_keys: true }),
            layout: part.routed_with.as_ref().map(Rc::as_ptr),
        }
    }
}

/// The namespaces that all parts with the same [`RouteKey`] access.
struct ResolvedRoute {
    key: RouteKey,
    /// Keeps the layout alive, so that no other layout can get the address in `key`.
    _layout: Option<Rc<Layout>>,
    namespaces: BTreeSet<NamespaceId>,
    /// The bits that were added last. In a whole namespace, every request has the same bits.
    last_added: Vec<RangeInclusive<u16>>,
}

/// Returns the entry of `routes` for `part`, and adds the entry first if necessary.
fn resolve<'a>(
    routes: &'a mut Vec<ResolvedRoute>,
    part: &Part,
    layout: &Layout,
) -> &'a mut ResolvedRoute {
    let key = RouteKey::of(part);
    let index = routes.iter().position(|route| route.key == key).unwrap_or_else(|| {
        routes.push(ResolvedRoute {
            key,
            _layout: part.routed_with.clone(),
            namespaces: namespaces_of(part, key, layout),
            last_added: Vec::new(),
        });
        routes.len() - 1
    });
    routes.get_mut(index).expect("the route was just found or added")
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

/// Replaces the content of `ranges` with the bits that `part` accesses in each of its namespaces.
fn fill_ranges(part: &Part, ranges: &mut Vec<RangeInclusive<u16>>) {
    ranges.clear();
    match &part.target {
        PartScope::One(full) | PartScope::Keys(full, _) => ranges.push(slots_of(full.scope)),
        PartScope::Shard(layout) => {
            let slots = layout.map.slots(part.shard).into_iter().flat_map(Slots::ranges);
            let databases = (part.shard == ShardId::FIRST).then_some(OTHER_DATABASES);
            ranges.extend(slots.cloned().chain(databases));
        }
        PartScope::Unscoped { has_keys: true } => ranges.push(slots_of(Scope::Whole)),
        PartScope::Unscoped { has_keys: false } => ranges.push(slots_of(Scope::Root)),
    }
    // Outside the default namespace, slots apply to every database.
    if part.namespace() != NamespaceId::DEFAULT {
        for index in 0..ranges.len() {
            let slots = ranges.get(index).filter(|range| *range.end() < SLOTS);
            let other_databases = slots.map(|range| range.start() + SLOTS..=range.end() + SLOTS);
            ranges.extend(other_databases);
        }
    }
    if let Some(limit) = part.original_scope.map(slots_of) {
        for range in &mut *ranges {
            *range = *range.start().max(limit.start())..=*range.end().min(limit.end());
        }
        ranges.retain(|range| !range.is_empty());
    }
}

/// Returns `ranges` as runs of words that have the same bit mask. The words in the middle of a
/// range form one run, so that a request for all slots is processed at memory speed.
fn runs(ranges: &[RangeInclusive<u16>]) -> impl Iterator<Item = (Range<usize>, u64)> {
    ranges.iter().flat_map(|range| {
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
fn namespaces_of(part: &Part, key: RouteKey, layout: &Layout) -> BTreeSet<NamespaceId> {
    let own = key.namespace;
    let original = part.routed_with.as_deref();
    let accessed = match (key.side, original.and_then(|it| it.new_namespace.as_ref())) {
        (Side::Child, Some(new)) => BTreeSet::from([new.id]),
        (Side::Both, Some(new)) => BTreeSet::from([own, new.id]),
        _ => BTreeSet::from([own]),
    };
    // Only the first shard of a namespace can give keys to another namespace.
    let may_have_moved = key.shard == own.first_shard() || key.has_unscoped_keys;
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
        Self {
            layout: Rc::clone(layout),
            words: BTreeMap::new(),
            routes: Vec::new(),
            ranges: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, part: &Part) {
        if planted::is(Planted::RetryOvertakesInNamespace)
            && part.scope().is_some_and(|full| full.scope == Scope::Whole)
        {
            return;
        }
        fill_ranges(part, &mut self.ranges);
        let route = resolve(&mut self.routes, part, &self.layout);
        if route.last_added == self.ranges {
            return;
        }
        route.last_added.clone_from(&self.ranges);
        for namespace in &route.namespaces {
            let words = self.words.entry(*namespace).or_insert_with(|| vec![0; WORDS]);
            for (run, mask) in runs(&self.ranges) {
                for word in words.get_mut(run).unwrap_or_default() {
                    *word |= mask;
                }
            }
        }
    }

    /// Returns whether the set contains any slot that `part` accesses.
    pub(super) fn overlaps(&mut self, part: &Part) -> bool {
        if self.words.is_empty() {
            return false;
        }
        fill_ranges(part, &mut self.ranges);
        let route = resolve(&mut self.routes, part, &self.layout);
        route.namespaces.iter().filter_map(|namespace| self.words.get(namespace)).any(|words| {
            runs(&self.ranges).any(|(run, mask)| {
                words.get(run).unwrap_or_default().iter().any(|word| word & mask != 0)
            })
        })
    }
}
