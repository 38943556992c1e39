//! Maintains a Raft group's replicated metadata (the *catalog*), such as its member table and its
//! cluster format (`docs/design/shards.md`).
//!
//! The metadata is stored in system records, so it changes atomically with the entry that changes
//! it, and it is included in snapshots.

mod planted;
mod splits;

use std::sync::Arc;

use quorate_api::namespace::Namespaces;
use quorate_api::shards::ShardMap;
use quorate_consensus::codec::WireReader;
use quorate_consensus::{Index, NodeId};
use quorate_engine::EngineError;
use quorate_keyspace::Keyspace;

use crate::encoding::format;
use crate::encoding::members::{self, ConfChangeMetadata, Members};
use crate::encoding::presentation::{self, PRESENTATION_FORMAT, TopologySettings};
use crate::encoding::shards::{self, GroupShardingRole, Layout, Ownership};
use crate::encoding::split::{self, LatestShardSplit};
use crate::encoding::taken_over::{self, ReplacedClusters};
use crate::state::error::ApplyError;

/// A group's replicated metadata: its members, cluster format and sharding role, and the clusters
/// that this cluster has replaced.
#[derive(Clone, Debug)]
pub struct Catalog {
    shards: Option<GroupShardingRole>,
    split: Option<Arc<LatestShardSplit>>,
    forked_at: Index,
    members: Members,
    format: u64,
    presentation: Option<TopologySettings>,
    taken_over: ReplacedClusters,
}

impl Catalog {
    /// Reads the metadata from the system records. The defaults are no members and format 1.
    pub(crate) fn load(keyspace: &Keyspace) -> Result<Self, ApplyError> {
        let wrong = |name: &'static str| move |error| ApplyError::Record(name, error);
        let shards =
            keyspace.system_get(shards::RECORD)?.map(GroupShardingRole::decode).transpose();
        let split = keyspace.system_get(split::RECORD)?.map(LatestShardSplit::decode).transpose();
        let members = keyspace.system_get(members::RECORD)?.map(Members::decode).transpose();
        let format = keyspace.system_get(format::RECORD)?.map(format::decode).transpose();
        let old =
            keyspace.system_get(taken_over::RECORD)?.map(ReplacedClusters::decode).transpose();
        let forked = keyspace.system_get(split::FORKED)?.map(|it| WireReader::new(it).varint());
        let presentation = keyspace.system_get(presentation::RECORD)?.map(TopologySettings::decode);
        Ok(Self {
            presentation: presentation.transpose().map_err(wrong("presentation"))?,
            forked_at: Index(forked.transpose().map_err(wrong("forked"))?.unwrap_or(0)),
            shards: shards.map_err(wrong("shards"))?,
            split: split.map_err(wrong("split"))?.map(Arc::new),
            members: members.map_err(wrong("members"))?.unwrap_or_default(),
            format: format.map_err(wrong("format"))?.unwrap_or(1),
            taken_over: old.map_err(wrong("taken-over"))?.unwrap_or_default(),
        })
    }

    /// The shard layout, if this is the root group of a sharded cluster.
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        if let Some(GroupShardingRole::Root(layout)) = &self.shards { Some(layout) } else { None }
    }

    /// The map from slots to shards, if this is the root group of a sharded cluster.
    pub fn shard_map(&self) -> Option<&Arc<ShardMap>> {
        self.layout().map(|layout| &layout.map)
    }

    /// The slots and the namespace that this group owns, if it is a shard.
    pub fn ownership(&self) -> Option<&Ownership> {
        if let Some(GroupShardingRole::Shard(ownership)) = &self.shards {
            Some(ownership)
        } else {
            None
        }
    }

    /// In a sharded cluster: the table of namespaces, which is used to check that a script accesses
    /// only keys that it may use.
    pub(crate) fn namespaces(&self) -> Option<&Arc<Namespaces>> {
        match self.shards.as_ref()? {
            GroupShardingRole::Root(layout) => Some(layout.map.namespaces()),
            GroupShardingRole::Shard(owner) => Some(&owner.namespaces),
        }
    }

    /// Stores the record that makes this group the root group or a shard.
    pub(crate) fn set_shards(
        &mut self,
        keyspace: &mut Keyspace,
        record: GroupShardingRole,
    ) -> Result<(), EngineError> {
        keyspace.system_put(shards::RECORD, self.shards.insert(record).encode())?;
        self.share_ownership(keyspace);
        Ok(())
    }

    /// Tells `keyspace` which keys this shard serves. Call this whenever the owned keys change.
    pub(crate) fn share_ownership(&self, keyspace: &mut Keyspace) {
        keyspace.set_served_keys(self.ownership().map(Ownership::keys));
    }

    /// The current and former members.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The current cluster format.
    pub fn format(&self) -> u64 {
        self.format
    }

    /// Returns the settings for the topology that Redis clients see, if they have been stored.
    pub fn presentation(&self) -> Option<TopologySettings> {
        self.presentation
    }

    /// Stores the topology settings `presentation`, and raises the cluster format to one that
    /// supports them. If several leaders have proposed such settings, the first ones stay.
    pub(crate) fn store_presentation(
        &mut self,
        keyspace: &mut Keyspace,
        presentation: TopologySettings,
    ) -> Result<(), EngineError> {
        self.raise_format(keyspace, PRESENTATION_FORMAT)?;
        let stored = self.presentation.get_or_insert(presentation);
        keyspace.system_put(presentation::RECORD, stored.encode())
    }

    /// The old clusters that this cluster has replaced through `quorate recover --take-over`.
    pub fn taken_over(&self) -> &ReplacedClusters {
        &self.taken_over
    }

    /// Resets the member table so that it contains only `initial_members`, and no former members.
    pub(crate) fn bootstrap(
        &mut self,
        keyspace: &mut Keyspace,
        initial_members: &[(NodeId, members::Member)],
    ) -> Result<(), EngineError> {
        self.members = self.members.of_new_cluster();
        for (node, member) in initial_members {
            self.members.apply(&ConfChangeMetadata::Put(*node, member.clone()));
        }
        self.save_members(keyspace)
    }

    /// Applies the metadata change that a committed configuration entry carries.
    pub(crate) fn apply(
        &mut self,
        keyspace: &mut Keyspace,
        note: &ConfChangeMetadata,
    ) -> Result<(), EngineError> {
        if let ConfChangeMetadata::OfSplit(step) = note {
            self.take_step(keyspace, step)?;
        }
        self.members.apply(note);
        if self.ownership().is_some() {
            self.members.forget_leavers();
        }
        self.save_members(keyspace)?;
        match note {
            ConfChangeMetadata::Format(format) => self.raise_format(keyspace, *format),
            ConfChangeMetadata::Presentation(presentation) => {
                self.store_presentation(keyspace, *presentation)
            }
            ConfChangeMetadata::Layout(layout) if self.is_next(layout) => {
                self.set_shards(keyspace, GroupShardingRole::Root(Arc::clone(layout)))
            }
            _ => Ok(()),
        }
    }

    /// True if `layout` has the version that follows the current layout's. Applying a layout of any
    /// other version would undo a change.
    pub fn is_next(&self, layout: &Layout) -> bool {
        self.ownership().is_none() && layout.version == self.layout().map_or(0, |it| it.version) + 1
    }

    /// Removes all members except `node` for a recovery, and returns the new member ID of `node`.
    pub(crate) fn recover(
        &mut self,
        keyspace: &mut Keyspace,
        node: (NodeId, &members::Member),
        taken_over: Option<ReplacedClusters>,
    ) -> Result<Option<NodeId>, EngineError> {
        if let Some(record) = taken_over {
            keyspace.system_put(taken_over::RECORD, record.encode())?;
            self.taken_over = record;
        }
        let successor = self.members.recover(node);
        self.save_members(keyspace)?;
        Ok(successor)
    }

    /// Raises the cluster format to `format`. The format is never lowered, because several leaders
    /// may have proposed the same increase.
    pub(crate) fn raise_format(
        &mut self,
        keyspace: &mut Keyspace,
        format: u64,
    ) -> Result<(), EngineError> {
        if format > self.format {
            self.format = format;
            keyspace.system_put(format::RECORD, format::encode(format))?;
        }
        Ok(())
    }

    fn save_members(&self, keyspace: &mut Keyspace) -> Result<(), EngineError> {
        keyspace.system_put(members::RECORD, self.members.encode())
    }
}
