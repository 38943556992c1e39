//! Checks that shard splits are safe and that they finish (`docs/design/shards.md`).
//!
//! | property | guarantee |
//! | --- | --- |
//! | `one owner` | Two groups never serve a key at the same time. After the faults, each group owns the keys that the shard map assigns to it. |
//! | `fork` | A learner forks into the child shard exactly at the SPLIT entry. Until then, it is checked as a member of the parent shard. |
//! | `never undone` | Slots return to the parent shard only at an operator's request. |
//! | `splits end` | After the faults, no split is planned or in progress, and all members of the root group have the same layout. |
//! | `left over` | After the faults, no replica holds another shard's keys, and no node has a shard directory without a replica. |

use std::collections::BTreeMap;

use quorate_api::shards::{KeySet, ShardId, Slots};
use quorate_node::Node;
use quorate_node::shards::{Layout, ShardSplitPhase};

use super::ownership::compare;
use super::violation::Violation;

/// The keys that each group owns, according to the newest state of any of its members.
#[derive(Debug, Default)]
pub struct KeyOwnership(BTreeMap<ShardId, KeySet>);

impl KeyOwnership {
    /// Records that `group` serves `keys`. A child shard serves its keys from its first commit on.
    pub fn see(&mut self, group: ShardId, keys: &KeySet) -> Option<Violation> {
        if self.0.get(&group) == Some(keys) {
            return None;
        }
        self.0.insert(group, keys.clone());
        self.0.iter().filter(|(other, _)| **other != group).find_map(|(other, its)| {
            let both = compare([keys, its], overlap)?;
            let evidence = format!("this group and {} serve {both}", other.name());
            Some(Violation::new("one owner", evidence))
        })
    }

    /// Checks, after the faults, that each group serves exactly the keys that the map assigns.
    pub fn differences(&self, layout: &Layout) -> Option<Violation> {
        let of_root = if layout.map.count() == 0 { KeySet::all() } else { KeySet::default() };
        let of_shards = layout.map.owners().iter().map(|owner| (owner.shard, owner.keys()));
        [(ShardId::ROOT, of_root)].into_iter().chain(of_shards).find_map(|(group, due)| {
            let difference = match self.0.get(&group) {
                Some(own) => compare([own, &due], |own, due| own != due)?,
                None => "the group has not started".to_owned(),
            };
            let evidence = format!("{} and the map differ: {difference}", group.name());
            Some(Violation::new("one owner", evidence))
        })
    }
}

fn overlap(one: &Slots, other: &Slots) -> bool {
    one.ranges().iter().any(|range| {
        other.ranges().iter().any(|it| it.start() <= range.end() && range.start() <= it.end())
    })
}

/// Checks that a learner which forks at `index`, in split phase `stage`, is at the SPLIT entry.
pub fn fork(stage: Option<ShardSplitPhase>, index: u64) -> Option<Violation> {
    let is_at_split = matches!(stage, Some(ShardSplitPhase::Made { at, .. }) if at.0 == index);
    let evidence = || format!("a learner forks at {index}, and its split is {stage:?}");
    (!is_at_split).then(|| Violation::new("fork", evidence()))
}

/// Checks that the root group's final layout has no unfinished or outstanding split.
pub fn ended(layout: &Layout) -> Option<Violation> {
    let (count, Layout { split, wish, wanted_shards, .. }) = (layout.map.count(), layout);
    let evidence = || format!("{count} of {wanted_shards} shards, and {wish:?} {split:?}");
    (split.is_some() || count < *wanted_shards).then(|| Violation::new("splits end", evidence()))
}

/// Checks a node's `members` and the `names` in its `shards` directory after the faults.
pub fn at_rest(
    layout: &Layout,
    machine: &str,
    members: &BTreeMap<ShardId, Node>,
    names: &[String],
) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut tell =
        |property, what| found.push(Violation::new(property, format!("{machine} {what}")));
    for (group, node) in members {
        let (name, split) = (group.name(), node.split_report());
        if *group == ShardId::ROOT {
            let version = node.layout().map(|layout| layout.version);
            if version != Some(layout.version) {
                tell("splits end", format!("has layout {version:?}, not {}", layout.version));
            }
        } else if layout.map.slots(*group).is_none() || !node.shard_report().serves {
            tell("left over", format!("has a member of {name} that does not serve"));
        }
        if let Some(split) = split.filter(|it| it.stage.is_open() || it.has_foreign) {
            let property = if split.stage.is_open() { "splits end" } else { "left over" };
            tell(property, format!("has in {name}: {split:?}"));
        }
    }
    let has_member = |name: &&String| members.keys().any(|group| **name == format!("{group}/"));
    if let Some(name) = names.iter().find(|name| !has_member(name)) {
        tell("left over", format!("has shards/{name}"));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_api::prefix::Prefix;
    use quorate_api::shards::ShardMap;

    use super::*;

    #[test]
    fn a_slot_with_two_owners_or_with_none_is_found() {
        let layout = Layout { map: Arc::new(ShardMap::even(2)), ..Layout::default() };
        let half = |shard| layout.map.owner(ShardId(shard)).unwrap().keys();
        let mut owners = KeyOwnership::default();
        assert!(owners.see(ShardId::ROOT, &KeySet::default()).is_none());
        assert!(owners.see(ShardId(1), &half(1)).is_none());
        assert!(owners.differences(&layout).is_some(), "the child has not begun");
        assert!(owners.see(ShardId(2), &half(2)).is_none());
        assert!(owners.differences(&layout).is_none());
        assert!(owners.see(ShardId(1), &KeySet::all()).is_some());
    }

    #[test]
    fn a_parent_shard_that_still_serves_a_split_off_namespace_is_reported() {
        let (mut map, mut owners) = (ShardMap::even(1), KeyOwnership::default());
        for prefix in ["a:", "a:b:"] {
            let plan = map.plan_namespace(&[Prefix::new(0, prefix).unwrap()]).unwrap();
            let before = map.owner(plan.parent).unwrap().keys();
            map = map.after(&plan).unwrap();
            let [parent, child] = [plan.parent, plan.child].map(|it| map.owner(it).unwrap().keys());
            assert_eq!(owners.see(plan.parent, &before), None);
            assert!(owners.see(plan.child, &child).is_some(), "both groups serve {prefix}");
            assert_eq!(owners.see(plan.parent, &parent), None);
        }
    }
}
