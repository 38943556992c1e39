//! Describes the placement of shard replicas on nodes, and the moves that change the placement
//! (`docs/design/shards.md`).

use std::fmt;
use std::sync::Arc;

use crate::growth::SplitProgress;
use crate::prefix::Prefix;
use crate::quota::Quotas;
use crate::shards::{ShardId, ShardMap, Split};

/// The role that a node should have in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DesiredRole {
    /// The node should be a voter.
    #[default]
    Voter,
    /// The node should be a learner.
    Learner,
    /// The node should have no replica of the shard.
    Nothing,
}

/// A change to the set of nodes that are voters of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Move {
    /// The shard whose voters change.
    pub shard: ShardId,
    /// The node that stops being a voter, or `None` if the move only adds a voter.
    pub from: Option<String>,
    /// The node that becomes a voter, or `None` if the move only removes a voter.
    pub to: Option<String>,
    /// The reason for the move, phrased to follow the word "because".
    pub reason: String,
    /// The layout version in which the move started, or 0 while the move is queued.
    pub begun_in: u64,
}

impl Move {
    /// Returns true if the move has started: the target placement includes the move, and the shard
    /// must change its membership to match.
    pub fn has_begun(&self) -> bool {
        self.begun_in != 0
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, from, to, reason, .. } = self;
        match (from, to) {
            (Some(from), Some(to)) => write!(f, "shard {shard} moves from {from} to {to}"),
            (Some(from), None) => write!(f, "shard {shard} leaves {from}"),
            (None, Some(to)) => write!(f, "shard {shard} gets a voter on {to}"),
            (None, None) => write!(f, "shard {shard} stays"),
        }?;
        write!(f, ", because {reason}")
    }
}

/// The resource usage that a node has reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedLoad {
    /// The node's name.
    pub name: String,
    /// The number of shards for which the node has a replica or a leftover directory.
    pub shards: u64,
    /// The memory used by all storage engines on the node.
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that the root group uses.
    pub root_bytes: u64,
    /// The node's memory limit for data, or `u64::MAX` if there is no limit, as with the disk
    /// engine.
    pub max_memory_bytes: u64,
    /// The disk space used by the node's shard replicas.
    pub disk_bytes: u64,
    /// The free space on the node's data volume.
    pub free_disk_bytes: u64,
    /// The bytes received so far of the snapshots that the node's replicas are downloading.
    pub arriving_bytes: u64,
}

/// One node's view of the shard layout, which the root group stores, and of the resource usage of
/// all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutStatus {
    /// The layout version, which increases by 1 with each change.
    pub version: u64,
    /// The mapping from hash slots to shards.
    pub map: Arc<ShardMap>,
    /// The target number of shards. Splits continue until the cluster reaches this number.
    pub wanted_shards: u16,
    /// The prefixes of the namespace that those splits create or spread, or an empty list for the
    /// default namespace.
    pub wanted_prefixes: Vec<Prefix>,
    /// The split in progress, if any.
    pub split: Option<Split>,
    /// The progress of the current split. The final cleanup phase is reported after `split` has
    /// been cleared.
    pub progress: Option<SplitProgress>,
    /// Why the current split is blocked, or why the next split cannot be planned.
    pub split_obstacle: Option<String>,
    /// The nodes that should be voters of each shard, starting with shard 1. If the list is empty,
    /// the shards use the root group's voters.
    pub placement: Vec<Vec<String>>,
    /// The replica moves that are in progress or queued.
    pub moves: Vec<Move>,
    /// The nodes that are being drained of replicas before their removal.
    pub leaving: Vec<String>,
    /// Why a required replica move is blocked.
    pub obstacle: Option<String>,
    /// The resource usage of each node that has sent a report.
    pub loads: Vec<ReportedLoad>,
    /// The memory quotas of namespaces.
    pub quotas: Quotas,
}

impl LayoutStatus {
    /// Returns the nodes that should be voters of `shard`, or `None` if the shard uses the root
    /// group's voters.
    pub fn voters_of(&self, shard: ShardId) -> Option<&[String]> {
        shard.pick(&self.placement).map(Vec::as_slice)
    }
}
