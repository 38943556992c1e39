//! Lets a front-end follow the topology.

pub(crate) mod catching_up;

use tokio::sync::watch;

use crate::node::Node;

impl Node {
    /// Signals when the [`quorate_api::Topology`] may have changed, and every few seconds
    /// while this node is cut off.
    pub fn topology_changes(&self) -> watch::Receiver<()> {
        self.driver.borrow().health.isolation.subscribe()
    }
}
