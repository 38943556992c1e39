//! A shard is bootstrapped once (`docs/decisions/0070`). Otherwise a member would vote with an
//! empty log, or begin the shard anew. So a member that starts without a number never gets one that
//! was used before.

use std::collections::BTreeSet;

use quorate_consensus::NodeId;

use super::violation::Violation;

/// The numbers under which members of a group have run.
#[derive(Debug, Default)]
pub struct Numbers(BTreeSet<NodeId>);

impl Numbers {
    /// A member without a state has bootstrapped, or was added.
    pub fn begins(&mut self, node: NodeId) -> Option<Violation> {
        let evidence = || format!("node {} begins a second time, without its log", node.0);
        (!self.0.insert(node)).then(|| Violation::new("bootstrapped once", evidence()))
    }

    /// A member runs under the number in its directory. That is never wrong.
    pub fn goes_on(&mut self, node: NodeId) -> Option<Violation> {
        self.0.insert(node);
        None
    }
}
