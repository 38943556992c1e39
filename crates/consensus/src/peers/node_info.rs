//! Defines the information that a node sends about itself in a handshake, including the versions of
//! the replicated data format (cluster formats) that it supports.

use super::cluster_id::ClusterId;
use super::sharding::NodeShardingRole;
use crate::{Index, NodeId, Term};

/// The newest cluster format of 0.6.0, which is the oldest release that can be a peer. Peer
/// messages up to this format need no check of the cluster's format.
const PEER_FORMAT_MIN: u64 = 6;

/// The error for a peer whose release is too old. It appears in the logs of both nodes, so it does
/// not say which node is outdated.
const OUTDATED_PEER: &str = "one of the two nodes runs a release before 0.6.0: either upgrade all \
    nodes to 0.6.0 first, or stop all nodes and then start them with the new binary";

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

impl NodeInfo {
    /// Returns why this node must abort a handshake with `other`, if it must. Both sides check.
    pub(super) fn mismatch(&self, other: &Self) -> Option<String> {
        // A node that is configured with older formats accepts peers with the same formats.
        let is_outdated = other.formats.highest < PEER_FORMAT_MIN.min(self.formats.highest);
        // Do not reject an outdated member of another cluster, because it must still be able to
        // learn that its cluster has been replaced.
        let is_foreign =
            self.cluster.0 != 0 && other.cluster.0 != 0 && self.cluster != other.cluster;
        if is_outdated && !is_foreign {
            return Some(OUTDATED_PEER.to_owned());
        }
        self.sharding.mismatch(other.sharding)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn node(cluster: u64, highest: u64) -> NodeInfo {
        let formats = Formats { lowest: 1, highest };
        NodeInfo { cluster: ClusterId(cluster), formats, ..NodeInfo::default() }
    }

    #[test]
    fn a_release_before_0_6_0_is_refused_unless_it_belongs_to_another_cluster() {
        for (own, other) in [(1, 1), (1, 0), (0, 1), (0, 0)] {
            assert_eq!(node(own, 7).mismatch(&node(other, 5)).as_deref(), Some(OUTDATED_PEER));
            assert_eq!(node(own, 7).mismatch(&node(other, 6)), None);
            assert_eq!(node(own, 5).mismatch(&node(other, 5)), None);
        }
        assert_eq!(node(1, 7).mismatch(&node(2, 5)), None);
    }
}
