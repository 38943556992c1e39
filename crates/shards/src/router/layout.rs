//! The map of shards, in the forms in which requests are routed by it.

use std::sync::Arc;

use quorate_api::scope::Scope;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};

/// Neighbouring slots of one shard, which stay together in the split that is planned. So a shard
/// refuses all requests within a stretch from some moment on, or none.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotRange {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) shard: ShardId,
}

#[derive(Default)]
pub(super) struct Layout {
    pub(super) map: Arc<ShardMap>,
    /// The split that may take effect at any moment, or has done so.
    pub(super) split: Option<Split>,
    /// All slots, in order, if there are shards.
    stretches: Vec<SlotRange>,
}

impl Layout {
    pub(super) fn new(map: Arc<ShardMap>, split: Option<Split>) -> Self {
        let mut stretches = Vec::new();
        for (shard, slots) in map.iter() {
            let mut add = |slots: &Slots| {
                let ends = slots.ranges().iter().map(|range| (*range.start(), *range.end()));
                stretches.extend(ends.map(|(first, last)| SlotRange { first, last, shard }));
            };
            match split.as_ref().filter(|split| split.parent == shard) {
                None => add(slots),
                Some(split) => {
                    add(&slots.filter(|slot| split.slots.contains(slot)));
                    add(&slots.filter(|slot| !split.slots.contains(slot)));
                }
            }
        }
        stretches.sort_by_key(|range| range.first);
        Self { map, split, stretches }
    }

    /// False before the first split, when the root has all keys.
    #[inline]
    pub(super) fn has_shards(&self) -> bool {
        !self.stretches.is_empty()
    }

    /// The child that `shard` is about to get.
    pub(super) fn child_of(&self, shard: ShardId) -> Option<ShardId> {
        self.split.as_ref().filter(|split| split.parent == shard).map(|split| split.child)
    }

    /// The group that has the beginning of `scope`.
    #[inline]
    pub(super) fn shard_of(&self, scope: Scope) -> ShardId {
        match scope {
            Scope::Slots { first, .. } => self.map.shard_of(first),
            Scope::Databases if self.has_shards() => ShardId::FIRST,
            Scope::Databases | Scope::Root | Scope::Shard { .. } => ShardId::ROOT,
        }
    }

    /// The stretch that has `slot`, or else the last one.
    ///
    /// # Panics
    /// There are no shards.
    pub(super) fn range_at(&self, slot: u16) -> SlotRange {
        let at = self.stretches.partition_point(|range| range.last < slot);
        *self.stretches.get(at).or(self.stretches.last()).expect("a map with shards")
    }

    /// The scope of all that `shard` has.
    pub(super) fn scope_of(&self, shard: ShardId) -> Scope {
        let count = self.map.slots(shard).map_or(0, Slots::count);
        Scope::Shard { slots: u16::try_from(count).unwrap_or(u16::MAX) }
    }
}
