//! The router's view of the shard map and the planned split, indexed for lookups by slot.

use std::sync::Arc;

use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::scope::{FullScope, Scope};
use quorate_api::shards::{Ownership, ShardId, ShardMap, Slots, Split};

/// Consecutive slots of one shard that lie on the same side of the planned split, if any. After the
/// split, the shard therefore rejects either all requests within the range or none.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotRange {
    namespace: NamespaceId,
    pub(super) first: u16,
    pub(super) last: u16,
}

/// The namespace that the planned split creates.
pub(super) struct NewNamespace {
    pub(super) id: NamespaceId,
    /// The parent shard's ownership version after the split. A split that creates a namespace
    /// changes this version instead of the slots.
    pub(super) version: u32,
    /// The mapping from keys to namespaces after the split.
    pub(super) namespaces: Arc<Namespaces>,
}

impl NewNamespace {
    fn of(map: &ShardMap, split: &Split) -> Option<Self> {
        if split.prefixes.is_empty() {
            return None;
        }
        let (parent, child) = split.divide(map.owner(split.parent)?)?;
        Some(Self { id: child.namespace, version: parent.version, namespaces: child.namespaces })
    }
}

#[derive(Default)]
pub(super) struct Layout {
    pub(super) map: Arc<ShardMap>,
    /// The planned split. It may take effect at any moment, or may already have taken effect
    /// without the router's knowledge.
    pub(super) split: Option<Split>,
    pub(super) new_namespace: Option<NewNamespace>,
    /// True if keys are assigned by hash slots only, and no split is planned.
    pub(super) is_plain: bool,
    /// Ranges that cover all slots of all namespaces, in ascending order. Empty if the cluster is
    /// unsharded.
    ranges: Vec<SlotRange>,
}

impl Layout {
    pub(super) fn new(map: Arc<ShardMap>, split: Option<Split>) -> Self {
        let mut ranges = Vec::new();
        for Ownership { shard, slots, namespace, .. } in map.owners() {
            let mut add = |slots: &Slots| {
                ranges.extend(slots.ranges().iter().map(|range| SlotRange {
                    namespace: *namespace,
                    first: *range.start(),
                    last: *range.end(),
                }));
            };
            match split.as_ref().filter(|split| split.parent == *shard) {
                None => add(slots),
                Some(split) => {
                    add(&slots.filter(|slot| split.slots.contains(slot)));
                    add(&slots.filter(|slot| !split.slots.contains(slot)));
                }
            }
        }
        ranges.sort_by_key(|range| (range.namespace, range.first));
        let new_namespace = split.as_ref().and_then(|split| NewNamespace::of(&map, split));
        let is_plain = split.is_none() && map.namespaces().is_slots_only();
        Self { map, split, new_namespace, is_plain, ranges }
    }

    /// Returns false before the cluster's first split, while the root group still stores all keys.
    #[inline]
    pub(super) fn has_shards(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Returns the planned split, if `shard` is the one being split.
    pub(super) fn split_of(&self, shard: ShardId) -> Option<&Split> {
        self.split.as_ref().filter(|split| split.parent == shard)
    }

    /// Returns true if both layouts have the same namespaces and the same planned split.
    pub(super) fn has_same_plan(&self, other: &Self) -> bool {
        let number = |layout: &Self| layout.split.as_ref().map(|split| split.number);
        number(self) == number(other) && self.map.namespaces() == other.map.namespaces()
    }

    /// Returns the groups that have other keys or another planned split in the layout `before`.
    pub(super) fn groups_changed_since(&self, before: &Self) -> Vec<ShardId> {
        let describe = |layout: &Self, shard| {
            let owner = layout.map.owner(shard)?;
            let split = layout.split_of(shard).map(|split| split.number);
            Some((owner.slots.clone(), owner.namespace, owner.version, split))
        };
        let shards = (1..=self.map.count().max(before.map.count())).map(ShardId);
        let root = (self.has_shards() != before.has_shards()).then_some(ShardId::ROOT);
        let changed = shards.filter(|shard| describe(self, *shard) != describe(before, *shard));
        changed.chain(root).collect()
    }

    /// Returns the range that contains `slot` of `namespace`.
    ///
    /// # Panics
    /// Panics if the layout has no shards.
    pub(super) fn range_at(&self, namespace: NamespaceId, slot: u16) -> SlotRange {
        let at = self.ranges.partition_point(|it| (it.namespace, it.last) < (namespace, slot));
        *self.ranges.get(at).or(self.ranges.last()).expect("a map with shards")
    }

    /// Returns the scope for a request that covers all data of `shard`. The scope contains the
    /// shard's slot count and version, so the shard rejects the request after any split.
    pub(super) fn scope_of(&self, shard: ShardId) -> FullScope {
        let Some(owner) = self.map.owner(shard) else { return Scope::Shard { slots: 0 }.into() };
        let scope = Scope::Shard { slots: u16::try_from(owner.slots.count()).unwrap_or(u16::MAX) };
        FullScope { scope, namespace: owner.namespace, version: owner.version }
    }
}
