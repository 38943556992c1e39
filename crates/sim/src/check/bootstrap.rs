//! Checks that each shard is bootstrapped only once (`docs/design/shards.md`).
//!
//! A second bootstrap would let a member vote with an empty log, or recreate the shard without its
//! data. A member that starts without a node ID must therefore never receive an ID that was already
//! used in its group.

use std::collections::BTreeSet;

use quorate_consensus::NodeId;

use super::violation::Violation;

/// The node IDs that the members of one Raft group have used.
#[derive(Debug, Default)]
pub struct UsedNodeIds(BTreeSet<NodeId>);

impl UsedNodeIds {
    /// Records that a member without stored state was bootstrapped or added. Reports a reused ID.
    pub fn begins(&mut self, node: NodeId) -> Option<Violation> {
        let evidence = || format!("node {} begins a second time, without its log", node.0);
        (!self.0.insert(node)).then(|| Violation::new("bootstrapped once", evidence()))
    }

    /// Records that a member runs with the node ID in its data directory, which is always valid.
    pub fn goes_on(&mut self, node: NodeId) -> Option<Violation> {
        self.0.insert(node);
        None
    }
}
