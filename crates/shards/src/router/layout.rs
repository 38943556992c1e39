//! The router's view of the shard map and the planned split, indexed for lookups by slot.

use std::sync::Arc;

use quorate_api::scope::Scope;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};

/// Consecutive slots of one shard that lie on the same side of the planned split, if any. After the
/// split, the shard therefore rejects either all requests within the range or none.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotRange {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) shard: ShardId,
}

#[derive(Default)]
pub(super) struct Layout {
    pub(super) map: Arc<ShardMap>,
    /// The planned split. It may take effect at any moment, or may already have taken effect
    /// without the router's knowledge.
    pub(super) split: Option<Split>,
    /// Ranges that cover all slots, in ascending order. Empty if the cluster is unsharded.
    ranges: Vec<SlotRange>,
}

impl Layout {
    pub(super) fn new(map: Arc<ShardMap>, split: Option<Split>) -> Self {
        let mut ranges = Vec::new();
        for (shard, slots) in map.iter() {
            let mut add = |slots: &Slots| {
                let ends = slots.ranges().iter().map(|range| (*range.start(), *range.end()));
                ranges.extend(ends.map(|(first, last)| SlotRange { first, last, shard }));
            };
            match split.as_ref().filter(|split| split.parent == shard) {
                None => add(slots),
                Some(split) => {
                    add(&slots.filter(|slot| split.slots.contains(slot)));
                    add(&slots.filter(|slot| !split.slots.contains(slot)));
                }
            }
        }
        ranges.sort_by_key(|range| range.first);
        Self { map, split, ranges }
    }

    /// Returns false before the cluster's first split, while the root group still stores all keys.
    #[inline]
    pub(super) fn has_shards(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Returns the new shard that the planned split creates, if `shard` is the one being split.
    pub(super) fn child_of(&self, shard: ShardId) -> Option<ShardId> {
        self.split.as_ref().filter(|split| split.parent == shard).map(|split| split.child)
    }

    /// Returns the group that owns `scope`. For a slot range, the first slot decides.
    #[inline]
    pub(super) fn shard_of(&self, scope: Scope) -> ShardId {
        match scope {
            Scope::Slots { first, .. } => self.map.shard_of(first),
            Scope::Databases if self.has_shards() => ShardId::FIRST,
            Scope::Databases | Scope::Root | Scope::Shard { .. } => ShardId::ROOT,
        }
    }

    /// Returns the range that contains `slot`, or the last range if `slot` is out of bounds.
    ///
    /// # Panics
    /// Panics if the layout has no shards.
    pub(super) fn range_at(&self, slot: u16) -> SlotRange {
        let at = self.ranges.partition_point(|range| range.last < slot);
        *self.ranges.get(at).or(self.ranges.last()).expect("a map with shards")
    }

    /// Returns the scope for a request that covers all data of `shard`. The scope contains the
    /// shard's slot count, so the shard rejects the request if it has been split in the meantime.
    pub(super) fn scope_of(&self, shard: ShardId) -> Scope {
        let count = self.map.slots(shard).map_or(0, Slots::count);
        Scope::Shard { slots: u16::try_from(count).unwrap_or(u16::MAX) }
    }
}
