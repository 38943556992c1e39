//! Applies the steps of a shard split to the replicated state.

use std::sync::Arc;

use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_api::shards::{KeySet, ShardMap, Slots, Split};
use quorate_consensus::Index;
use quorate_consensus::codec::put_varint;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::EngineError;
use quorate_keyspace::Keyspace;

use super::Catalog;
use crate::encoding::shards::{self, GroupShardingRole, Layout, Ownership};
use crate::encoding::split::{self, LatestShardSplit, ShardSplitPhase, SplitConfChange};

impl Catalog {
    /// Returns the most recent split in which this group was the parent or the new shard.
    #[inline]
    pub fn split(&self) -> Option<&LatestShardSplit> {
        self.split.as_deref()
    }

    /// Returns the index of the FORK entry if a split has created this shard, and otherwise 0.
    /// Earlier entries belong to the parent group.
    pub fn forked_at(&self) -> Index {
        self.forked_at
    }

    /// Returns the Redis keys that this group serves. A root group, or an unsharded cluster, has
    /// either all keys or none.
    pub fn keys(&self) -> KeySet {
        match self.ownership() {
            Some(owner) => owner.keys(),
            None if self.layout().is_none() || self.has_all_keys() => KeySet::all(),
            None => KeySet::default(),
        }
    }

    /// Returns the slots that this group serves in its namespace.
    pub fn slots(&self) -> Slots {
        self.keys().slots
    }

    /// Makes this group the shard that `owner` describes, and clears its record of a split.
    /// Background cleanup later deletes the keys that the shard does not own.
    pub(crate) fn settle(
        &mut self,
        keyspace: &mut Keyspace,
        owner: &Ownership,
    ) -> Result<(), EngineError> {
        // `owner` is derived from other groups' states, so it may use namespaces although this
        // group's cluster format is still too old for them.
        if !owner.namespaces.is_slots_only() {
            self.raise_format(keyspace, NAMESPACES_FORMAT)?;
        }
        if !self.keys().has_same_keys(&owner.keys()) {
            keyspace.keep_only(&owner.keys(), false)?;
        }
        if self.ownership() != Some(owner) {
            self.set_shards(keyspace, GroupShardingRole::Shard(owner.clone()))?;
        }
        self.forget_split(keyspace)
    }

    fn forget_split(&mut self, keyspace: &mut Keyspace) -> Result<(), EngineError> {
        keyspace.remove_foreign()?;
        (self.split, self.forked_at) = (None, Index(0));
        [split::RECORD, split::FORKED].iter().try_for_each(|name| keyspace.system_delete(name))
    }

    /// Like [`Catalog::settle`] for the root group, whose layout then consists only
    /// of `map` and the quotas of its namespaces. An empty map removes the layout.
    pub(crate) fn settle_root(
        &mut self,
        keyspace: &mut Keyspace,
        map: &ShardMap,
    ) -> Result<(), EngineError> {
        if !map.namespaces().is_slots_only() {
            self.raise_format(keyspace, NAMESPACES_FORMAT)?;
        }
        let keys = if map.count() == 0 { KeySet::all() } else { KeySet::default() };
        if self.keys() != keys {
            keyspace.keep_only(&keys, true)?;
        }
        self.forget_split(keyspace)?;
        if map.count() == 0 {
            self.shards = None;
            self.share_ownership(keyspace);
            return keyspace.system_delete(shards::RECORD);
        }
        // Future splits take their numbers from the layout's version, and those numbers must exceed
        // the ownership version of every shard.
        let version = map.owners().iter().map(|owner| u64::from(owner.version)).fold(1, u64::max);
        let mut quotas = self.layout().map(|layout| layout.quotas.clone()).unwrap_or_default();
        quotas.retain(|namespace, _| map.shards_in(*namespace, 0).next().is_some());
        let layout = Layout { version, map: Arc::new(map.clone()), quotas, ..Layout::default() };
        self.set_shards(keyspace, GroupShardingRole::Root(Arc::new(layout)))
    }

    /// True for a root group that has transferred its Redis keys to the first shard.
    pub(crate) fn has_given_all_keys(&self) -> bool {
        let is_made = |it: &LatestShardSplit| {
            matches!(it.stage, ShardSplitPhase::Made { .. } | ShardSplitPhase::Ended)
        };
        self.ownership().is_none() && self.split().is_some_and(is_made)
    }

    /// True for a root group that still owns all Redis keys, because no split has taken effect.
    pub(crate) fn has_all_keys(&self) -> bool {
        self.shard_map().is_some_and(|map| map.count() == 0) && !self.has_given_all_keys()
    }

    /// Returns true if this group owns the keys that `plan` moves and, if the group is a shard,
    /// would keep some other keys. The plan must not divide a search index.
    pub fn can_split(&self, keyspace: &Keyspace, plan: &Split) -> bool {
        let keeps_indexes =
            |(left, _): (Ownership, _)| keyspace.index_conflict(&left.namespaces).is_none();
        match self.ownership() {
            Some(owner) => plan.divide(owner).is_some_and(keeps_indexes),
            None => plan.first_shard().is_some() && self.has_all_keys(),
        }
    }

    pub(super) fn take_step(
        &mut self,
        keyspace: &mut Keyspace,
        step: &SplitConfChange,
    ) -> Result<(), EngineError> {
        let (before, index) = (self.split.clone(), Index(keyspace.applied()).next());
        let plan = if let SplitConfChange::Begin(plan) = step { Some(plan) } else { None };
        let plan = plan.or(before.as_ref().map(|record| &record.plan));
        let stage = step.after(before.as_ref().map(|record| record.stage), index);
        let (Some(plan), Some(stage)) = (plan, stage) else { return Ok(()) };
        // The keys that the parent shard owned before the split. `None` if the parent is the root
        // group.
        let undivided = self.ownership().map(|owner| plan.revert(owner));
        let halves = match &undivided {
            Some(owner) => plan.divide(owner).map(|(left, child)| (Some(left), child)),
            None => plan.first_shard().map(|child| (None, child)),
        };
        match (step, halves) {
            // Count the keys of both resulting shards in advance, so that applying the SPLIT and
            // FORK entries takes constant time.
            (SplitConfChange::Begin(_), Some((left, child))) => {
                let kept = left.as_ref().map(Ownership::keys).unwrap_or_default();
                keyspace.count_keys(&[kept, child.keys()]);
                if let Some(why) = keyspace.index_conflict(&child.namespaces) {
                    tracing::warn!("the split cannot finish, because {why}");
                }
            }
            (SplitConfChange::Join(node, member), _) => {
                self.members.add_forking(*node, member.clone());
            }
            // The leader checks `can_split` before it proposes SPLIT.
            (SplitConfChange::Split { .. } | SplitConfChange::Fork, None) => return Ok(()),
            (SplitConfChange::Split { .. }, Some((left, _))) => {
                match left {
                    Some(left) => self.keep(keyspace, left)?,
                    None => keyspace.keep_only(&KeySet::default(), true)?,
                }
                if planted::is(PlantedBug::RemovalBeforeSplitEnds) {
                    keyspace.remove_foreign()?;
                }
            }
            (SplitConfChange::Fork, Some((_, child))) => {
                self.members.fork();
                let mut bytes = Vec::new();
                put_varint(&mut bytes, index.0);
                keyspace.system_put(split::FORKED, bytes.into())?;
                self.forked_at = index;
                self.keep(keyspace, child)?;
            }
            // An impossible plan is recorded too, because only a recorded plan can be cancelled.
            (SplitConfChange::Begin(_), None) | (SplitConfChange::End, _) => {}
            (SplitConfChange::Cancel, _) => keyspace.count_keys(&[]),
            (SplitConfChange::Adopt, _) => match undivided {
                Some(owner) => self.keep(keyspace, owner)?,
                None => keyspace.keep_only(&KeySet::all(), true)?,
            },
        }
        if matches!(step, SplitConfChange::Fork | SplitConfChange::End | SplitConfChange::Adopt) {
            if planted::is(PlantedBug::RemovalByShortestPrefix) && self.ownership().is_some() {
                keyspace.keep_only(&super::planted::by_shortest_prefix(&self.keys()), false)?;
            }
            keyspace.remove_foreign()?;
        }
        let record = self.split.insert(Arc::new(LatestShardSplit { plan: plan.clone(), stage }));
        keyspace.system_put(split::RECORD, record.encode())
    }

    /// Makes this group the shard that `owner` describes, and hides the keys outside that shard.
    fn keep(&mut self, keyspace: &mut Keyspace, owner: Ownership) -> Result<(), EngineError> {
        keyspace.keep_only(&owner.keys(), false)?;
        self.set_shards(keyspace, GroupShardingRole::Shard(owner))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::ShardId;
    use quorate_engine::MemoryEngine;
    use quorate_keyspace::EntryContext;

    use super::*;

    #[test]
    fn a_plan_that_cannot_divide_the_shard_can_still_be_cancelled() {
        let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
        let mut catalog = Catalog::load(&keyspace).unwrap();
        let map = ShardMap::even(1);
        let owner = map.owner(ShardId::FIRST).unwrap();
        keyspace.begin(EntryContext { index: 1, timestamp_ms: 1, seed: 0 });
        catalog.set_shards(&mut keyspace, GroupShardingRole::Shard(owner.clone())).unwrap();
        for (step, stage) in [
            (
                SplitConfChange::Begin(map.plan_slots(ShardId::FIRST, Slots::all())),
                ShardSplitPhase::Joining,
            ),
            (SplitConfChange::Split { kept_after: Index(0), at_ms: 1 }, ShardSplitPhase::Joining),
            (SplitConfChange::Cancel, ShardSplitPhase::Cancelled),
        ] {
            catalog.take_step(&mut keyspace, &step).unwrap();
            assert_eq!(catalog.split().map(|record| record.stage), Some(stage), "{step:?}");
            assert_eq!(catalog.ownership(), Some(owner));
        }
    }
}
