//! Extracts shard metadata from the catalog in a member's state, and recognizes the steps of splits
//! and moves from changes to that metadata.

use std::collections::BTreeSet;

use quorate_api::shards::{KeySet, ShardId};
use quorate_consensus::MembershipConfig;
use quorate_node::observer::Catalog;
use quorate_node::shards::ShardSplitPhase;

use crate::fault::TriggerPoint;

/// The shard metadata that the checks need from a member's catalog.
#[derive(Clone, Debug, Default)]
pub(super) struct ShardMetadata {
    /// The group to whose history the state belongs, or `None` if the state does not reveal it yet.
    /// A member created by a split passes through the states of its ancestor shards.
    pub(super) group: Option<ShardId>,
    pub(super) keys: KeySet,
    /// The number of the group's last split.
    pub(super) split: u64,
    pub(super) stage: Option<ShardSplitPhase>,
    has_all_learners: bool,
    /// In the root group, the number of the planned split. `shards` is the number of shards in the
    /// map.
    planned: Option<u64>,
    shards: u16,
    members: usize,
    /// In a joint configuration, this counts both the old and the new voters.
    voters: usize,
}

impl ShardMetadata {
    /// Extracts the metadata for a member of `own`, in a cluster that started with `first_shards`.
    pub(super) fn of(
        (own, first_shards): (ShardId, u16),
        catalog: &Catalog,
        configuration: &MembershipConfig,
    ) -> Self {
        let (record, layout) = (catalog.split(), catalog.layout());
        let stage = record.map(|record| record.stage);
        let has_given =
            matches!(stage, Some(ShardSplitPhase::Made { .. } | ShardSplitPhase::Ended));
        let (group, keys) = match catalog.ownership() {
            Some(owner) => (Some(owner.shard), owner.keys()),
            None if first_shards > 0 => ((own.0 <= first_shards).then_some(own), KeySet::default()),
            None => {
                (Some(ShardId::ROOT), if has_given { KeySet::default() } else { KeySet::all() })
            }
        };
        let voters = configuration.voters.iter().chain(&configuration.voters_outgoing);
        let learners = catalog.members().forking().count();
        Self {
            group,
            keys,
            split: record.map_or(0, |record| record.plan.number),
            stage,
            has_all_learners: record.is_some_and(|record| record.plan.machines.len() == learners),
            planned: layout.and_then(|layout| Some(layout.split.as_ref()?.number)),
            shards: layout.map_or(0, |layout| layout.map.count()),
            members: catalog.members().iter().count(),
            voters: BTreeSet::from_iter(voters).len(),
        }
    }

    pub(super) fn is_made(&self) -> bool {
        matches!(self.stage, Some(ShardSplitPhase::Made { .. }))
    }

    /// Returns the split or move step that changed the metadata from `before` to `self`, if any.
    pub(super) fn moment_since(&self, before: &Self) -> Option<TriggerPoint> {
        let is_new = self.stage != before.stage;
        let is_shard = self.group == before.group && self.group > Some(ShardId::ROOT);
        let all = [
            (self.planned.is_some() && self.planned != before.planned, TriggerPoint::Planned),
            (self.shards > before.shards, TriggerPoint::MapChanged),
            (self.has_all_learners && !before.has_all_learners, TriggerPoint::LearnersJoined),
            (is_new && self.is_made(), TriggerPoint::SplitApplied),
            (
                is_new
                    && matches!(
                        self.stage,
                        Some(ShardSplitPhase::Ended | ShardSplitPhase::Cancelled)
                    ),
                TriggerPoint::SplitEnded,
            ),
            (is_shard && self.members > before.members, TriggerPoint::Added),
            (is_shard && self.members < before.members, TriggerPoint::Removed),
            (is_shard && self.voters > before.voters, TriggerPoint::Promoted),
            (is_shard && self.voters < before.voters, TriggerPoint::Demoted),
        ];
        all.into_iter().find(|(is_so, _)| *is_so).map(|(_, moment)| moment)
    }
}
