//! Notifies the protocol handlers of changes to the cluster topology.

use tokio::sync::watch;

use crate::node::Node;

impl Node {
    /// Returns a receiver that is notified when the [`quorate_api::Topology`] may have changed, and
    /// every few seconds while this node is isolated from the cluster.
    pub fn topology_changes(&self) -> watch::Receiver<()> {
        self.driver.borrow().health.isolation.subscribe()
    }
}
