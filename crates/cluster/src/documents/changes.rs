//! Defines the document of `/v1/cluster/shards/changes`, which describes the shard layout and the
//! splits and replica moves in progress.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_api::growth::SplitProgress;
use quorate_api::placement::{self, LayoutStatus};
use quorate_api::prefix::Prefix;
use quorate_api::shards::{self, Ownership, ShardMap};
use serde::{Deserialize, Serialize};

use super::prefix::Prefixes;

/// The shard layout and its pending changes. `M` describes one node.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Changes<M = NodeUsage> {
    /// Increases whenever the root group records an operation, or the start or end of a split or
    /// move.
    pub version: u64,
    /// The slots of each shard, starting with shard 1.
    pub slots: Vec<String>,
    /// The target shard count of the entire cluster, or the current count if that is higher.
    pub wanted_shards: u64,
    /// The current split.
    pub split: Option<Split>,
    /// The step of the current split, until all splits have finished.
    pub progress: Option<Progress>,
    /// The reason why a split is blocked.
    pub split_obstacle: Option<String>,
    /// The running and queued moves.
    pub moves: Vec<Move>,
    /// The nodes that will be removed once their replicas have moved.
    pub leaving: Vec<String>,
    /// The reason why a move is blocked.
    pub move_obstacle: Option<String>,
    /// The resource usage of each node, which can be 2 seconds old.
    pub machines: Vec<M>,
    /// The namespaces. Like the next two fields, this field is present only while the cluster has
    /// or creates namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<Namespace>>,
    /// The table of namespaces in base64, for [`Changes::shard_map`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoded_namespaces: Option<String>,
    /// The prefixes of the operation in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted_prefixes: Option<Prefixes>,
}

impl<M> Changes<M> {
    /// Describes `layout`, with the given description of the nodes.
    pub fn new(layout: &LayoutStatus, machines: Vec<M>) -> Self {
        let map = &layout.map;
        let has_namespaces =
            !map.namespaces().is_slots_only() || !layout.wanted_prefixes.is_empty();
        Self {
            version: layout.version,
            slots: map.iter().map(|(_, slots)| slots.to_string()).collect(),
            wanted_shards: layout.wanted_shards.max(map.count()).into(),
            split: layout.split.as_ref().map(Split::from),
            progress: layout.progress.as_ref().map(Progress::from),
            split_obstacle: layout.split_obstacle.clone(),
            moves: layout.moves.iter().map(Move::from).collect(),
            leaving: layout.leaving.clone(),
            move_obstacle: layout.obstacle.clone(),
            machines,
            namespaces: has_namespaces.then(|| Namespace::all_of(map)),
            encoded_namespaces: has_namespaces
                .then(|| BASE64_STANDARD.encode(map.encode_namespaces())),
            wanted_prefixes: has_namespaces.then(|| Prefixes(layout.wanted_prefixes.clone())),
        }
    }

    /// Returns the number of shards.
    pub fn shard_count(&self) -> u64 {
        self.slots.len() as u64
    }

    /// Decodes the shard map. Returns `None` if this version can't read the map.
    pub fn shard_map(&self) -> Option<ShardMap> {
        let slots = self.slots.iter().map(|slots| slots.parse().ok());
        let encoded = self.encoded_namespaces.as_deref().unwrap_or_default();
        let encoded = BASE64_STANDARD.decode(encoded).ok()?;
        ShardMap::with_namespaces(slots.collect::<Option<_>>()?, &encoded)
    }

    /// Returns the shards of the namespace with the sorted `prefixes`. An empty list selects the
    /// default namespace.
    pub fn shards_of(&self, prefixes: &[Prefix]) -> Vec<u16> {
        if self.namespaces.is_none() && prefixes.is_empty() {
            return (1..).take(self.slots.len()).collect();
        }
        let found = self.namespaces.iter().flatten().find(|it| it.prefixes.0 == prefixes);
        found.map(|namespace| namespace.shards.clone()).unwrap_or_default()
    }

    /// Returns the shard that has exactly `slots` of the default namespace.
    pub fn owner_of(&self, slots: &str) -> Option<u16> {
        let default = self.shards_of(&[]);
        let mut all = (1..).zip(&self.slots);
        all.find(|(shard, own)| *own == slots && default.contains(shard)).map(|(shard, _)| shard)
    }

    /// Returns true if the operation in progress creates or spreads the namespace of `prefixes`.
    pub fn is_splitting(&self, prefixes: &[Prefix]) -> bool {
        self.wanted_prefixes.as_ref().is_some_and(|wanted| wanted.0 == prefixes)
    }
}

impl From<&LayoutStatus> for Changes {
    fn from(layout: &LayoutStatus) -> Self {
        let usage = |load: &placement::ReportedLoad| NodeUsage {
            id: load.name.clone(),
            shards: load.shards,
            memory_bytes: load.memory_bytes,
            disk_bytes: load.disk_bytes,
            arriving_bytes: load.arriving_bytes,
        };
        Self::new(layout, layout.loads.iter().map(usage).collect())
    }
}

/// The resources that the shards use on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct NodeUsage {
    /// The node's name.
    pub id: String,
    /// The number of shard replicas.
    pub shards: u64,
    /// The memory that the data uses.
    pub memory_bytes: u64,
    /// The disk space that the data uses.
    pub disk_bytes: u64,
    /// The bytes of incomplete snapshots that the node has received.
    pub arriving_bytes: u64,
}

/// A set of prefixes that has its own shards.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Namespace {
    /// The namespace's number.
    pub namespace: u8,
    /// The sorted prefixes. The default namespace has none.
    pub prefixes: Prefixes,
    /// False if the namespace is spread by hash slots.
    pub whole: bool,
    /// The shards that store the namespace.
    pub shards: Vec<u16>,
    /// A human-readable description.
    pub text: String,
}

impl Namespace {
    fn all_of(map: &ShardMap) -> Vec<Self> {
        let table = map.namespaces();
        let describe = |&Ownership { namespace, .. }: &Ownership| Self {
            namespace: namespace.number(),
            prefixes: Prefixes(table.prefixes_of(namespace)),
            whole: !table.is_spread(namespace),
            shards: map.shards_in(namespace, 0).map(|shard| shard.0).collect(),
            text: table.describe(namespace),
        };
        let is_first = |owner: &&Ownership| owner.namespace.first_shard() == owner.shard;
        map.owners().iter().filter(is_first).map(describe).collect()
    }
}

/// A split in progress.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Split {
    /// The group that is being split, or 0 for the root group.
    pub parent: u16,
    /// The new shard.
    pub child: u16,
    /// The slots of the new shard.
    pub slots: String,
    /// The nodes of the new shard.
    pub machines: Vec<String>,
    /// The prefixes of the new namespace, if the split creates one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefixes: Option<Prefixes>,
    /// The new namespace's prefixes as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_label: Option<String>,
}

impl From<&shards::Split> for Split {
    fn from(split: &shards::Split) -> Self {
        let creates_namespace = !split.prefixes.is_empty();
        Self {
            parent: split.parent.0,
            child: split.child.0,
            slots: split.slots.to_string(),
            machines: split.machines.clone(),
            prefixes: creates_namespace.then(|| Prefixes(split.prefixes.clone())),
            namespace_label: creates_namespace.then(|| split.describe_keys()),
        }
    }
}

/// The step that a split has reached.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Progress {
    /// `planned`, `copying`, `forking` or `cleaning`.
    pub step: String,
    /// A human-readable description.
    pub text: String,
    /// The new replicas, during the step `copying`.
    pub learners: Vec<Learner>,
}

impl From<&SplitProgress> for Progress {
    fn from(progress: &SplitProgress) -> Self {
        let learners = progress.learners.iter().cloned();
        Self {
            step: progress.step.as_str().to_owned(),
            text: progress.to_string(),
            learners: learners.map(|(id, lacks_bytes)| Learner { id, lacks_bytes }).collect(),
        }
    }
}

/// A new replica that copies the parent of a split.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Learner {
    /// The name of the replica's node.
    pub id: String,
    /// The log bytes that the replica is missing, once the replica has a snapshot.
    pub lacks_bytes: Option<u64>,
}

/// The move of a shard's replica to another node.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Move {
    /// The shard.
    pub shard: u16,
    /// The node that loses its replica, unless the move only adds a voter.
    pub from: Option<String>,
    /// The node that gets a replica, unless the move only removes a voter.
    pub to: Option<String>,
    /// False while the move is queued.
    pub begun: bool,
    /// A human-readable description.
    pub text: String,
}

impl From<&placement::Move> for Move {
    fn from(planned: &placement::Move) -> Self {
        Self {
            shard: planned.shard.0,
            from: planned.from.clone(),
            to: planned.to.clone(),
            begun: planned.has_begun(),
            text: planned.to_string(),
        }
    }
}

/// The response of `/v1/cluster/shards/balance`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BalanceResponse {
    /// The planned moves.
    pub moves: Vec<Move>,
}
