//! Defines the document of `/v1/cluster/shards`, which lists the shards as one node sees them.

use quorate_api::Status;
use quorate_api::placement::LayoutStatus;
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::status::{MemberStatus, Role};
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::members::Leader;

/// The shards of a cluster. The default value describes a cluster without shards.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ShardList {
    /// The name of the node whose view this is.
    pub seen_by: String,
    /// The shards, in ascending order.
    pub shards: Vec<Shard>,
    /// The layout, once the cluster has shards or has planned its first split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
}

impl ShardList {
    /// Returns the shards in which the node with the name `id` votes.
    pub fn voting_shards(&self, id: &str) -> Vec<ShardId> {
        let votes = |shard: &&Shard| shard.members.iter().any(|it| it.id == id && it.voter);
        self.shards.iter().filter(votes).map(|shard| ShardId(shard.shard)).collect()
    }
}

/// A shard. The fields from `role` on describe the node's own replica, or another node's replica
/// if the role is `none`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Shard {
    /// The shard's number.
    pub shard: u16,
    /// The first and the last slot of each range.
    pub slots: Vec<[u16; 2]>,
    /// The name of the shard's namespace, if the cluster has namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_label: Option<String>,
    /// The name of the leader's node.
    pub leader: Option<String>,
    /// The shard's replicas.
    pub members: Vec<Replica>,
    /// The nodes that should vote in the shard. Until the shards are first balanced, the root
    /// group's voters vote in every shard.
    pub placement: Option<Vec<String>>,
    /// The replica's Raft role.
    pub role: String,
    /// True while a move adds or removes the replica.
    pub moving: bool,
    /// Why the replica has not joined the shard yet.
    pub waits_for: Option<String>,
    /// Why the replica can't serve clients.
    pub trouble: Option<String>,
    /// Why the replica rejects writes.
    pub read_only: Option<String>,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last committed entry.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The received bytes of a snapshot that is being transferred.
    pub arriving_bytes: Option<u64>,
    /// The state digest in hexadecimal.
    pub digest: String,
    /// The number of keys.
    pub keys: u64,
    /// The memory that the engine uses.
    pub memory_bytes: u64,
    /// The size of the data, in memory or in the files of the disk engine.
    pub data_bytes: u64,
    /// The disk space that the log, the snapshot and the engine use.
    pub disk_bytes: u64,
}

/// A member of a shard's Raft group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Replica {
    /// The name of the replica's node.
    pub id: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True if the replica is reachable.
    pub alive: bool,
    /// The number of missing entries. Only the leader knows that number.
    pub lag: Option<u64>,
}

impl Shard {
    /// Describes all shards, as the node with the `root` status sees them.
    pub fn all_of(root: &Status) -> Vec<Self> {
        root.shards.iter().map(|shard| Self::new(root, shard)).collect()
    }

    /// Describes one of the shards in the `root` status.
    pub fn new(root: &Status, status: &ShardStatus) -> Self {
        let ShardStatus { shard, slots, known, .. } = status;
        let own = status.nearest();
        let replica = |member: &MemberStatus| Replica {
            id: member.id.clone(),
            voter: member.voter,
            alive: member.alive,
            lag: (known.role == Role::Leader && member.matched > 0).then_some(member.lag),
        };
        let placement = root.layout.as_ref().and_then(|layout| layout.voters_of(*shard));
        Self {
            shard: shard.0,
            slots: slots.ranges().iter().map(|range| [*range.start(), *range.end()]).collect(),
            namespace_label: root.namespace_label(status),
            leader: Leader::of(known).map(|leader| leader.id),
            members: known.members.iter().map(replica).collect(),
            placement: placement.map(<[String]>::to_vec),
            role: status.role().to_owned(),
            moving: status.is_moving,
            waits_for: own.waits_for.clone(),
            trouble: own.trouble.clone(),
            read_only: own.read_only.clone(),
            term: own.term,
            commit: own.commit,
            applied: own.applied,
            arriving_bytes: own.snapshot_arriving.map(|(bytes, _)| bytes),
            digest: format!("{:016x}", own.digest),
            keys: known.keys(),
            memory_bytes: known.engine_memory_bytes,
            data_bytes: known.data_bytes(),
            disk_bytes: known.disk_bytes(),
        }
    }
}

/// The document of `/v1/cluster/shards/changes`, with details that only the reporting node knows.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Layout {
    /// The layout and its pending changes.
    #[serde(flatten)]
    pub state: Changes<NodeStatus>,
    /// A sentence for each split and move in progress.
    pub changes: Vec<String>,
    /// A sentence for each cause that blocks a split or a move.
    pub obstacles: Vec<String>,
}

impl Layout {
    /// Returns `None` until the cluster has shards, or a plan for the first shard.
    pub fn of(root: &Status) -> Option<Self> {
        let layout = root.layout.as_ref()?;
        let machines = root.members.iter().map(|member| NodeStatus::new(root, layout, member));
        Some(Self {
            state: Changes::new(layout, machines.collect()),
            changes: root.changes(),
            obstacles: root.obstacles(),
        })
    }
}

/// A node of a sharded cluster. The amounts are `None` until the node has reported them.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeStatus {
    /// The node's name.
    pub id: String,
    /// The node's zone.
    pub zone: Option<String>,
    /// True if the node is reachable.
    pub alive: bool,
    /// The number of shard replicas.
    pub shards: Option<u64>,
    /// The number of shards that the node leads.
    pub leads: u64,
    /// The memory that the data uses.
    pub memory_bytes: Option<u64>,
    /// The memory limit, if there is one.
    pub max_memory_bytes: Option<u64>,
    /// The disk space that the data uses.
    pub disk_bytes: Option<u64>,
    /// The free disk space.
    pub free_disk_bytes: Option<u64>,
    /// The bytes of incomplete snapshots that the node has received.
    pub arriving_bytes: Option<u64>,
}

impl NodeStatus {
    fn new(root: &Status, layout: &LayoutStatus, member: &MemberStatus) -> Self {
        let load = layout.loads.iter().find(|load| load.name == member.id);
        let is_led = |shard: &&ShardStatus| shard.leader().is_some_and(|it| it.id == member.id);
        Self {
            id: member.id.clone(),
            zone: Some(member.zone.clone()).filter(|zone| !zone.is_empty()),
            alive: member.alive,
            shards: load.map(|it| it.shards),
            leads: root.shards.iter().filter(is_led).count() as u64,
            memory_bytes: load.map(|it| it.memory_bytes),
            max_memory_bytes: load.map(|it| it.max_memory_bytes).filter(|max| *max != u64::MAX),
            disk_bytes: load.map(|it| it.disk_bytes),
            free_disk_bytes: load.map(|it| it.free_disk_bytes),
            arriving_bytes: load.map(|it| it.arriving_bytes),
        }
    }
}
