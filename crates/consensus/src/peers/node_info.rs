//! Defines the information that a node sends about itself in a handshake, including the versions of
//! the replicated data format (cluster formats) that it supports.

use super::cluster_id::ClusterId;
use super::sharding::NodeShardingRole;
use crate::{Index, NodeId, Term};

/// What a node says about itself in every handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node's cluster; 0 while the node is waiting to be added to one.
    pub cluster: ClusterId,
    /// The node's ID; 0 if none is assigned yet.
    pub node: NodeId,
    /// The node's name (`--id`).
    pub name: String,
    /// A random number chosen when the node's data directory was created. It distinguishes nodes
    /// with the same name.
    pub instance: u64,
    /// A random number chosen when the node's process started; 0 if unknown. While it stays the
    /// same, the node's log has lost no entries.
    pub run: u64,
    /// `host:port` for other members.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// The index and term of the node's last log entry.
    pub last: (Index, Term),
    /// The node's `--max-memory` setting.
    pub max_memory_bytes: u64,
    /// The node's former ID, which it can't use any more because it lost part of its log; 0 if
    /// none.
    pub lost_node: NodeId,
    /// True if the node knows that recovery truncated log entries that it may have acknowledged.
    pub in_doubt: bool,
    /// True if the node wants to join as a learner.
    pub learner: bool,
    /// The member that the node should replace when it joins; 0 if none.
    pub replaces: NodeId,
    /// How many nodes, including this one, will bootstrap a cluster together; 0 if not
    /// bootstrapping.
    pub expect: u64,
    /// The cluster that the node has irrevocably promised to bootstrap with others; 0 if none yet.
    pub pledge: ClusterId,
    /// The versions of the replicated data format that the node supports.
    pub formats: Formats,
    /// The node's role in a sharded cluster.
    pub sharding: NodeShardingRole,
}

/// The inclusive range of versions of the replicated data format (cluster formats) that a binary
/// supports.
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
