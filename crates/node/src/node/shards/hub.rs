//! Connects a node's shard members to the pub/sub hub of its root group member.

use crate::clients::pubsub::root_hub::RootHub;
use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// Returns the handle through which this node's shard members reach its subscribers. Call this
    /// on the root group's member.
    pub fn offer_hub(&self) -> RootHub {
        self.with(|driver| {
            driver.replica.wake();
            driver.channels.offer()
        })
    }

    /// Makes this shard member publish messages and look up subscribers through `root`, the root
    /// group's pub/sub hub.
    pub fn use_hub(&self, root: RootHub) {
        let Driver { local, replica, channels, .. } = &*self.driver.borrow();
        channels.use_root(root, local, replica);
    }
}
