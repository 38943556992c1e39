//! How the member of a shard leaves it, while its machine goes on.

use quorate_api::{AdminReply, AdminRequest, Api as _, Caution};

use crate::driver::Driver;
use crate::joining::check_in;
use crate::node::Node;

impl Node {
    /// True when its group has removed this member, and needs nothing of it any more.
    pub fn was_removed(&self) -> bool {
        self.driver.borrow().local.identity.removed
    }

    /// Stops this member if it has no number, and so has promised nothing. True if it has stopped.
    pub fn close_if_waiting(&self) -> bool {
        let is_waiting =
            self.with(|it| it.local.identity.node.0 == 0 && !it.registration.is_under_way());
        if is_waiting {
            self.close();
        }
        is_waiting
    }

    /// Asks once to be removed from its shard. It stops when it hears of that.
    pub async fn leave_shard(&self) {
        let asked = self.with(|Driver { local, replica, .. }| {
            // In the parent of a split, this name is that of another member.
            (!replica.is_forking() && !local.identity.removed)
                .then(|| (local.identity.name.clone(), local.config.seeds.clone()))
        });
        let Some((member, seeds)) = asked else { return };
        let request = AdminRequest::Leave { member, caution: Caution::KeepMajority };
        if self.administer(request).await == Ok(AdminReply::Done) {
            return;
        }
        // It may have been removed long ago, and all members that it knows may have moved since.
        // The present ones tell it so when it asks them to be added.
        check_in(self, &seeds).await;
    }
}
