//! Applies the steps of a shard split to the replicated state.

use std::sync::Arc;

use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_consensus::Index;
use quorate_consensus::codec::put_varint;
use quorate_consensus::planted::{self, Planted};
use quorate_engine::EngineError;
use quorate_keyspace::Keyspace;

use super::Catalog;
use crate::shards::{self, Layout, Ownership, ShardRecord};
use crate::split::{self, SplitRecord, Stage, Step};

impl Catalog {
    /// The last split that this group has had a part in.
    #[inline]
    pub fn split(&self) -> Option<&SplitRecord> {
        self.split.as_deref()
    }

    /// The index of FORK, if a split has made this shard; otherwise 0. Earlier entries are its
    /// parent's.
    pub fn forked_at(&self) -> Index {
        self.forked_at
    }

    /// The slots that this group serves. A root, or a cluster without shards, has all or none.
    pub fn slots(&self) -> Slots {
        match self.ownership() {
            Some(owner) => owner.slots.clone(),
            None if self.layout().is_none() || self.has_all_keys() => Slots::all(),
            None => Slots::default(),
        }
    }

    /// Makes this a group with `slots` that knows of no split. Its other keys are removed later.
    pub(crate) fn settle(
        &mut self,
        keyspace: &mut Keyspace,
        slots: &Slots,
    ) -> Result<(), EngineError> {
        // The same slots may be cut into other ranges.
        if self.slots().filter(|_| true) != slots.filter(|_| true) {
            self.keep(keyspace, slots.clone())?;
        }
        keyspace.remove_foreign()?;
        (self.split, self.forked_at) = (None, Index(0));
        [split::RECORD, split::FORKED].iter().try_for_each(|name| keyspace.system_delete(name))
    }

    /// The same for a root, whose layout has only `map` afterwards. Without shards it has none.
    pub(crate) fn settle_root(
        &mut self,
        keyspace: &mut Keyspace,
        map: &ShardMap,
    ) -> Result<(), EngineError> {
        if map.count() == 0 {
            self.settle(keyspace, &Slots::all())?;
            self.shards = None;
            return keyspace.system_delete(shards::RECORD);
        }
        self.settle(keyspace, &Slots::default())?;
        let layout = Layout { version: 1, map: Arc::new(map.clone()), ..Layout::default() };
        self.set_shards(keyspace, ShardRecord::Root(Arc::new(layout)))
    }

    /// True for a root whose Redis keys have gone to the first shard.
    pub(crate) fn has_given_all_keys(&self) -> bool {
        let is_made = |it: &SplitRecord| matches!(it.stage, Stage::Made { .. } | Stage::Ended);
        self.ownership().is_none() && self.split().is_some_and(is_made)
    }

    /// True for a root before its first split is made.
    pub(crate) fn has_all_keys(&self) -> bool {
        self.shard_map().is_some_and(|map| map.count() == 0) && !self.has_given_all_keys()
    }

    /// True if this group has the slots of `plan`, and, if it is a shard, others.
    pub fn can_split(&self, plan: &Split) -> bool {
        let Some(Ownership { shard, slots }) = self.ownership() else {
            return plan.parent == ShardId::ROOT
                && plan.slots == Slots::all()
                && self.has_all_keys();
        };
        let left = self.slots_without(plan).count();
        *shard == plan.parent && left > 0 && left + plan.slots.count() == slots.count()
    }

    fn slots_without(&self, plan: &Split) -> Slots {
        let left = |owner: &Ownership| owner.slots.filter(|slot| !plan.slots.contains(slot));
        self.ownership().map(left).unwrap_or_default()
    }

    pub(super) fn take_step(
        &mut self,
        keyspace: &mut Keyspace,
        step: &Step,
    ) -> Result<(), EngineError> {
        let (before, index) = (self.split.clone(), Index(keyspace.applied()).next());
        let plan = if let Step::Begin(plan) = step { Some(plan) } else { None };
        let plan = plan.or(before.as_ref().map(|record| &record.plan));
        let stage = step.after(before.as_ref().map(|record| record.stage), index);
        let (Some(plan), Some(stage)) = (plan, stage) else { return Ok(()) };
        let left = self.slots_without(plan);
        match step {
            // With these counts, SPLIT and FORK take no time, however many keys there are.
            Step::Begin(_) => keyspace.count_slots(&[left, plan.slots.clone()]),
            Step::Join(node, member) => self.members.add_forking(*node, member.clone()),
            Step::Split { .. } => {
                self.keep(keyspace, left)?;
                if planted::is(Planted::RemovalBeforeSplitEnds) {
                    keyspace.remove_foreign()?;
                }
            }
            Step::Fork => {
                self.members.fork();
                let mut bytes = Vec::new();
                put_varint(&mut bytes, index.0);
                keyspace.system_put(split::FORKED, bytes.into())?;
                self.forked_at = index;
                let owner = Ownership { shard: plan.child, slots: Slots::default() };
                self.shards = Some(ShardRecord::Shard(owner));
                self.keep(keyspace, plan.slots.clone())?;
            }
            Step::End => {}
            Step::Cancel => keyspace.count_slots(&[]),
            Step::Adopt => {
                let is_kept = |slot| left.contains(slot) || plan.slots.contains(slot);
                self.keep(keyspace, Slots::all().filter(is_kept))?;
            }
        }
        if matches!(step, Step::Fork | Step::End | Step::Adopt) {
            keyspace.remove_foreign()?;
        }
        let record = self.split.insert(Arc::new(SplitRecord { plan: plan.clone(), stage }));
        keyspace.system_put(split::RECORD, record.encode())
    }

    /// From here on this group has these slots. The root has all Redis keys, or none.
    fn keep(&mut self, keyspace: &mut Keyspace, slots: Slots) -> Result<(), EngineError> {
        let Some(shard) = self.ownership().map(|owner| owner.shard) else {
            return keyspace.keep_only(&slots, slots.count() > 0, true);
        };
        keyspace.keep_only(&slots, shard == ShardId::FIRST, false)?;
        self.set_shards(keyspace, ShardRecord::Shard(Ownership { shard, slots }))
    }
}
