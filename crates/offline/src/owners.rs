//! Verifies that every hash slot is owned by exactly one Raft group in the stored states of the
//! root group and the shards.

use quorate_api::shards::{ShardId, ShardMap};
use quorate_node::directory::Machine;

/// Checks that `state` has the keys of `shard` in `map`. The root has all if there are no shards.
///
/// # Errors
/// Why it has not.
pub(crate) fn check(map: &ShardMap, shard: ShardId, state: &Machine) -> Result<(), String> {
    let (catalog, count) = (state.catalog(), map.count());
    // The same slots may be cut into other ranges.
    let slots = catalog.slots().filter(|_| true);
    match catalog.ownership() {
        Some(owner) if shard == ShardId::ROOT => {
            Err(format!("the data contains only shard {}, not a whole cluster", owner.shard))
        }
        None if shard == ShardId::ROOT && (slots.count() == 0) == (count > 0) => Ok(()),
        None if shard == ShardId::ROOT => {
            // The map gets the first shard a moment after the root has given its keys up.
            let own = catalog.shard_map().map_or(0, |map| map.count());
            let own = own.max((slots.count() == 0).into());
            Err(format!(
                "the root group's shard map lists {own} shards, but the data contains {count}"
            ))
        }
        Some(owner) if owner.shard == shard && map.slots(shard) == Some(&slots) => Ok(()),
        _ => Err(format!("the slots of shard {shard} do not match the shard map")),
    }
}

/// The number of shards in the identity of a root whose machine has those of `map`.
pub(crate) fn in_identity(map: &ShardMap) -> u16 {
    map.count().min(u16::try_from(quorate_api::limits::MACHINE_SHARDS_MAX).unwrap_or(u16::MAX))
}
