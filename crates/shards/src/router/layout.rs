//! The map of shards, in the forms in which requests are routed by it.

use std::sync::Arc;

use quorate_api::scope::Scope;
use quorate_api::shards::{ShardId, ShardMap};

/// A group, and what it must own to take a request.
pub(super) type Target = (ShardId, Scope);

pub(super) const ROOT: Target = (ShardId::ROOT, Scope::Root);

/// Neighbouring slots of one shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stretch {
    pub(super) first: u16,
    pub(super) last: u16,
    shard: ShardId,
}

impl Stretch {
    pub(super) fn target(self) -> Target {
        (self.shard, Scope::Slots { first: self.first, last: self.last })
    }
}

pub(super) struct Layout {
    map: Arc<ShardMap>,
    /// All slots, in order.
    pub(super) stretches: Vec<Stretch>,
    /// For requests without keys: each shard, with slots that it has.
    pub(super) shards: Vec<Target>,
}

impl Layout {
    pub(super) fn new(map: Arc<ShardMap>) -> Self {
        let (mut stretches, mut shards) = (Vec::new(), Vec::new());
        for (shard, slots) in map.iter() {
            let own = slots.ranges().iter();
            let own = own.map(|range| Stretch { first: *range.start(), last: *range.end(), shard });
            shards.extend(own.clone().next().map(Stretch::target));
            stretches.extend(own);
        }
        stretches.sort_by_key(|stretch| stretch.first);
        Self { map, stretches, shards }
    }

    #[inline]
    pub(super) fn shard_of(&self, scope: Scope) -> ShardId {
        match scope {
            Scope::Slots { first, .. } => self.map.shard_of(first),
            Scope::Databases => ShardId::FIRST,
            Scope::Root => ShardId::ROOT,
        }
    }

    /// The place among the stretches of the one that has `slot`.
    pub(super) fn stretch_of(&self, slot: u16) -> usize {
        self.stretches.partition_point(|stretch| stretch.last < slot)
    }
}
