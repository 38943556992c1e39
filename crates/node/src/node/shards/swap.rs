//! Replaces a voter of a shard with a learner in one joint configuration change.

use quorate_api::{AdminReply, Error};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member};
use tokio::sync::oneshot;

use crate::cluster::membership::votes::{has_caught_up, missing_for_majority};
use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// True during a joint configuration. The status then shows both the old and the new voters.
    pub fn is_swapping_voters(&self) -> bool {
        self.driver.borrow().replica.configuration().is_joint()
    }

    /// On the leader: promotes the learner `new` and demotes the voter `old`, which must be another
    /// member. Adding the voter first would raise the quorum while `old` may be down.
    ///
    /// # Errors
    /// The roles have changed, `new` has not caught up, or no majority would be reachable.
    pub async fn swap_voter(&self, old: u64, new: u64) -> Result<AdminReply, Error> {
        let (reply_sender, reply) = oneshot::channel();
        self.with(|Driver { replica, membership, .. }| {
            let change = swap(replica, NodeId(old), NodeId(new)).map_err(Error::not_applied)?;
            membership.propose_change(replica, &change, reply_sender);
            Ok::<(), Error>(())
        })?;
        reply.await.unwrap_or_else(|_| Err(Error::unknown("the member has stopped")))
    }
}

fn swap(replica: &Replica, old: NodeId, new: NodeId) -> Result<ConfigurationChange, &'static str> {
    let mut after = replica.configuration().clone();
    if !after.voters.contains(&old) || !after.learners.contains(&new) || old == replica.node() {
        return Err("the members' roles have changed");
    }
    if !has_caught_up(replica, new) {
        return Err("the new voter has not caught up");
    }
    after.voters.retain(|voter| *voter != old);
    after.voters.push(new);
    if !missing_for_majority(replica, &after).is_empty() {
        return Err("no majority of the new voters is reachable");
    }
    // A membership change can update only one member's desired role. It must update the old voter,
    // or the leader would promote that member again. The new voter's desired role has no effect
    // while it is a voter.
    let row = replica.members().get(old).ok_or("the old voter has left")?;
    let demoted = Member { desired_role: DesiredRole::StaysLearner, ..row.clone() };
    Ok(ConfigurationChange {
        steps: vec![MemberChange::Promote(new), MemberChange::AddLearner(old)],
        context: ConfChangeMetadata::Put(old, demoted).encode(),
    })
}
