//! Ensures that every key is owned by exactly one Raft group in the stored states of the root group
//! and the shards.

use quorate_api::shards::{Ownership, ShardId, ShardMap};
use quorate_node::directory::StateMachine;

/// Checks that `state` owns the keys that `map` assigns to `shard`. In an unsharded cluster, the
/// root group owns all keys.
///
/// # Errors
/// Returns a message that describes the mismatch.
pub(crate) fn check(map: &ShardMap, shard: ShardId, state: &StateMachine) -> Result<(), String> {
    let (catalog, count) = (state.catalog(), map.count());
    let slots = catalog.slots();
    let has_listed_keys =
        map.owner(shard).is_some_and(|listed| listed.keys().has_same_keys(&catalog.keys()));
    match catalog.ownership() {
        Some(owner) if shard == ShardId::ROOT => {
            Err(format!("the data contains only shard {}, not a whole cluster", owner.shard))
        }
        None if shard == ShardId::ROOT && (slots.count() == 0) == (count > 0) => Ok(()),
        None if shard == ShardId::ROOT => {
            // A root group without slots implies at least one shard, because the shard map lists
            // the first shard only shortly after the root group has released its keys.
            let own = catalog.shard_map().map_or(0, |map| map.count());
            let own = own.max((slots.count() == 0).into());
            Err(format!(
                "the root group's shard map lists {own} shards, but the data contains {count}"
            ))
        }
        Some(owner) if owner.shard == shard && has_listed_keys => Ok(()),
        _ => Err(format!("the slots or prefixes of shard {shard} do not match the shard map")),
    }
}

/// Returns the shard count to store in the root group's identity file, for a node with the shards
/// of `map`.
pub(crate) fn in_identity(map: &ShardMap) -> u16 {
    map.count().min(u16::try_from(quorate_api::limits::MACHINE_SHARDS_MAX).unwrap_or(u16::MAX))
}

/// Removes from `owner` the slots and prefixes of `newer`, a shard with a higher number. Returns
/// `None` if the two records together have too many prefixes to come from one cluster.
pub(crate) fn subtract(mut owner: Ownership, newer: &Ownership) -> Option<Ownership> {
    if owner.namespace == newer.namespace {
        owner.slots = owner.slots.filter(|slot| !newer.slots.contains(slot));
    }
    if owner.namespaces != newer.namespaces {
        owner.namespaces = owner.namespaces.union(&newer.namespaces)?.into();
    }
    Some(owner)
}

/// Returns true if the ownership record `stored` includes all keys of `wanted`, which is another
/// ownership record of the same shard.
pub(crate) fn covers(stored: &Ownership, wanted: &Ownership) -> bool {
    let namespaces = stored.namespaces.overlapping(&wanted.namespaces, wanted.namespace);
    namespaces.iter().all(|namespace| *namespace == stored.namespace)
        && wanted.slots.filter(|slot| !stored.slots.contains(slot)).count() == 0
}

#[cfg(test)]
mod tests {
    use quorate_api::prefix::Prefix;
    use quorate_api::shards::Split;

    use super::*;

    /// Returns the successive shard maps of a cluster that creates the namespaces `a:` and `a:b:`,
    /// and then splits `a:` across two shards.
    fn history() -> Vec<ShardMap> {
        let mut maps = vec![ShardMap::even(1)];
        for (number, prefix) in [(2, Some("a:")), (4, Some("a:b:")), (6, None)] {
            let map = maps.last().unwrap();
            let plan = match prefix {
                Some(prefix) => map.plan_namespace(&[Prefix::new(0, prefix).unwrap()]).unwrap(),
                None => map.plan_slots(ShardId(2), "0-99".parse().unwrap()),
            };
            let next = map.after(&Split { number, ..plan }).unwrap();
            maps.push(next);
        }
        maps
    }

    #[test]
    fn subtracting_newer_shards_from_a_stale_ownership_record_gives_its_current_keys() {
        let maps = history();
        let latest = maps[3].owners();
        for stored in maps.iter().flat_map(ShardMap::owners) {
            // Use the ownership record that each newer shard had when it was created.
            let newer = maps[usize::from(stored.shard.0)..].iter();
            let mut newer = newer.map(|map| map.owners().last().unwrap());
            let left = newer.try_fold(stored.clone(), subtract).unwrap();
            assert_eq!(left.keys(), stored.shard.pick(latest).unwrap().keys());
        }
    }

    #[test]
    fn the_key_ownership_of_a_parent_shard_strictly_shrinks_with_each_split() {
        for (maps, parent) in history().windows(2).zip([1, 2, 2].map(ShardId)) {
            let [before, after] = [&maps[0], &maps[1]].map(|map| map.owner(parent).unwrap());
            assert!(covers(before, after) && !covers(after, before), "{after:?}");
        }
    }
}
