//! Defines the information that a node sends about itself in a handshake, including the cluster
//! formats that it supports.

use super::cluster_id::ClusterId;
use super::sharding::Sharding;
use crate::{Index, NodeId, Term};

/// What a node says about itself in every handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its cluster; 0: none yet, it waits to be added.
    pub cluster: ClusterId,
    /// Its number; 0: none yet.
    pub node: NodeId,
    /// Its name (`--id`).
    pub name: String,
    /// A random number from when its data directory was made. It distinguishes nodes with the same
    /// name.
    pub instance: u64,
    /// A random number from the start of its process; while it is the same, its log has lost
    /// nothing. 0: not known.
    pub run: u64,
    /// `host:port` for other members.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// The last entry of its log.
    pub last: (Index, Term),
    /// Its `--max-memory`.
    pub max_memory_bytes: u64,
    /// Its former number, which it can't use any more because it has lost a part of its log; 0:
    /// none.
    pub lost_node: NodeId,
    /// Its log was cut in doubt: it may lack entries that the node has acknowledged, and the node
    /// knows that.
    pub in_doubt: bool,
    /// It wants to be added without a vote.
    pub learner: bool,
    /// The member that it should replace when it is added; 0: none.
    pub replaces: NodeId,
    /// How many nodes, itself included, will bootstrap a cluster together; 0: it is not doing so.
    pub expect: u64,
    /// The cluster that it has promised for good to found with others; 0: none yet.
    pub pledge: ClusterId,
    /// The lowest and the highest cluster format that it supports.
    pub formats: Formats,
    /// Its part in a cluster with shards.
    pub sharding: Sharding,
}

/// The inclusive range of cluster format versions that a binary supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Formats {
    /// The oldest supported format.
    pub lowest: u64,
    /// The newest supported format.
    pub highest: u64,
}

impl Formats {
    /// Returns true if `format` is within the supported range.
    pub fn contains(self, format: u64) -> bool {
        (self.lowest..=self.highest).contains(&format)
    }
}
