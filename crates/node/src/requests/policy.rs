//! Decides about requests to set or remove the policy for members.

use quorate_api::{AdminReply, MemberPolicy};
use quorate_consensus::{Change, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::Note;
use quorate_replica::members::policy::POLICY_FORMAT;

use super::voters::Action;
use crate::membership::healing::is_spare;
use crate::outcome::refused;
use crate::shards::has_placement;

/// Checks that the cluster can have a policy. A follower does so too, because a leader of an
/// earlier release would not answer.
pub(super) fn check_format(replica: &Replica) -> Result<(), String> {
    if replica.format() >= POLICY_FORMAT {
        return Ok(());
    }
    Err(format!(
        "a policy needs cluster format {POLICY_FORMAT}, and the cluster writes {}: upgrade all \
         members first",
        replica.format()
    ))
}

pub(super) fn set_policy(replica: &Replica, policy: Option<MemberPolicy>) -> Action {
    let members = replica.members();
    if policy.as_ref() == members.policy() {
        return Action::Answer(Ok(AdminReply::Done));
    }
    if policy.is_none() && has_placement(replica) {
        return Action::Answer(refused(
            "the policy says how many voters each shard has, and the shards are spread over the \
             machines: change its settings instead",
        ));
    }
    let checked = policy.as_ref().map_or(Ok(()), MemberPolicy::check);
    if let Err(why) = checked.and_then(|()| check_format(replica)) {
        return Action::Answer(refused(why));
    }
    // Without a policy all spares would get a vote, which nobody has asked for.
    let nodes = members.iter().map(|(node, _)| node);
    let learners = nodes.filter(|node| policy.is_none() && is_spare(replica, *node)).collect();
    // This node has a vote already, so only the note has an effect.
    let steps = vec![MemberChange::Promote(replica.node())];
    Action::Propose(Change { steps, context: Note::Policy(policy, learners).encode() })
}
