//! Checks that the states of a root and its shards give each slot to exactly one of them.

use std::sync::Arc;

use quorate_api::shards::{ShardId, ShardMap};
use quorate_node::directory::Machine;

/// The states of one machine, which are shown to it one at a time, the root's first.
pub(crate) struct Owners {
    shards: u16,
    /// It has each slot once, or it could not have been read.
    map: Option<Arc<ShardMap>>,
}

impl Owners {
    /// For a machine with so many shards, which may be 0.
    pub(crate) fn new(shards: u16) -> Self {
        Self { shards, map: None }
    }

    /// How many groups the machine has.
    pub(crate) fn groups(&self) -> u64 {
        u64::from(self.shards) + 1
    }

    /// # Errors
    /// Why `state` can't be that of `shard`.
    pub(crate) fn admit(&mut self, shard: ShardId, state: &Machine) -> Result<(), String> {
        let (map, owner) = (state.catalog().shard_map(), state.catalog().ownership());
        if shard == ShardId::ROOT {
            self.map = map.cloned();
            return match (map.map_or(0, |map| map.count()), owner) {
                (_, Some(owner)) => Err(format!("it is only shard {} of its cluster", owner.shard)),
                (count, None) if count == self.shards => Ok(()),
                (count, None) => {
                    Err(format!("its map has {count} shards, and it has {}", self.shards))
                }
            };
        }
        let slots = self.map.as_ref().and_then(|map| map.slots(shard));
        if owner.is_some_and(|it| it.shard == shard && Some(&it.slots) == slots) {
            return Ok(());
        }
        Err(format!("shard {shard} does not have the slots that the map gives it"))
    }
}
