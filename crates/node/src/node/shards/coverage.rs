//! Tells the shards of a node which members upload to its archive location.

use quorate_api::shards::ShardId;

use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// True if this node or a reachable member is configured with a backup location.
    #[doc(hidden)]
    pub fn cluster_has_backup_location(&self) -> bool {
        self.driver.borrow().health.archive.coverage.has_location()
    }

    /// Returns the shards that have no member uploading to this node's archive location. Call this
    /// on the root group's member.
    pub fn unarchived_shards(&self) -> Vec<ShardId> {
        self.driver.borrow().health.archive.coverage.shards()
    }

    /// Returns true if the node called `name` uploads to the same archive location as this node.
    /// Call this on the root group's member.
    pub fn shares_archive_with(&self, name: &str) -> bool {
        let Driver { replica, health, .. } = &*self.driver.borrow();
        health.archive.coverage.is_archiver(replica, name)
    }
}
