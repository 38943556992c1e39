//! Removes a member from its shard while the node continues to run.

use quorate_api::{AdminReply, AdminRequest, Api as _, QuorumCheck};

use crate::driver::Driver;
use crate::node::Node;
use crate::node::joining::check_in;

impl Node {
    /// Returns true if this member has been removed from its group, which no longer depends on it.
    pub fn was_removed(&self) -> bool {
        self.driver.borrow().local.identity.removed
    }

    /// Stops this member if it has no node ID, which is safe because its group does not depend on
    /// it. Returns true if the member was stopped.
    pub fn close_if_waiting(&self) -> bool {
        let is_waiting =
            self.with(|it| it.local.identity.node.0 == 0 && !it.registration.is_under_way());
        if is_waiting {
            self.close();
        }
        is_waiting
    }

    /// Makes one attempt to remove this member from its shard. The member stops once it learns of
    /// its removal.
    pub async fn leave_shard(&self) {
        let leaving = self.with(|Driver { local, replica, .. }| {
            // A split's learner must not request removal: in the parent group, its name refers to
            // this node's regular member.
            (!replica.is_forking() && !local.identity.removed)
                .then(|| (local.identity.name.clone(), local.config.seeds.clone()))
        });
        let Some((member, seeds)) = leaving else { return };
        let request = AdminRequest::Leave { member, quorum_check: QuorumCheck::KeepMajority };
        if self.administer(request).await == Ok(AdminReply::Done) {
            return;
        }
        // This member may have been removed long ago, and all peers that it knows may have left the
        // shard since. Send a join request to the current members, which respond with a removal
        // notice in that case.
        check_in(self, &seeds).await;
    }
}
