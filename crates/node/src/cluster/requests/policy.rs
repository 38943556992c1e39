//! Validates requests to set or remove the member policy.

use quorate_api::{AdminReply, MemberPolicy};
use quorate_consensus::{ConfigurationChange, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::members::policy::POLICY_FORMAT;

use super::voters::Action;
use crate::cluster::membership::has_placement;
use crate::cluster::membership::healing::is_spare;
use crate::context::outcome::refused;

/// Checks that the cluster format supports a member policy. A follower also checks this before
/// forwarding the request, because a leader that runs an earlier release would not respond.
pub(super) fn check_format(replica: &Replica) -> Result<(), String> {
    if replica.format() >= POLICY_FORMAT {
        return Ok(());
    }
    Err(format!(
        "a member policy requires cluster format {POLICY_FORMAT}, but the cluster uses format {}: \
         upgrade all members first",
        replica.format()
    ))
}

pub(super) fn set_policy(replica: &Replica, policy: Option<MemberPolicy>) -> Action {
    let members = replica.members();
    if policy.as_ref() == members.policy() {
        return Action::Respond(Ok(AdminReply::Done));
    }
    if policy.is_none() && has_placement(replica) {
        return Action::Respond(refused(
            "the member policy can't be removed once shards have been balanced across nodes, \
             because it defines how many voters each shard has: change its settings instead",
        ));
    }
    let checked = policy.as_ref().map_or(Ok(()), MemberPolicy::check);
    if let Err(why) = checked.and_then(|()| check_format(replica)) {
        return Action::Respond(refused(why));
    }
    // When the policy is removed, make its spares permanent learners. Otherwise all spares would be
    // promoted automatically.
    let nodes = members.iter().map(|(node, _)| node);
    let learners = nodes.filter(|node| policy.is_none() && is_spare(replica, *node)).collect();
    // Promoting the leader, which is already a voter, is a no-op. The change only replicates the
    // policy.
    let steps = vec![MemberChange::Promote(replica.node())];
    Action::Propose(ConfigurationChange {
        steps,
        context: ConfChangeMetadata::Policy(policy, learners).encode(),
    })
}
