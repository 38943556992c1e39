//! Validates requests to remove, demote or promote a member, and builds the membership changes.

use quorate_api::error::cause::Cause;
use quorate_api::limits::VOTERS_MAX;
use quorate_api::{AdminReply, AdminRequest, QuorumCheck};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member};

use crate::cluster::membership::healing::is_spare;
use crate::cluster::membership::votes::{check_majority_without, has_caught_up};
use crate::context::outcome::{AdminResult, refused};

/// The leader's next action for an administrative request.
pub(crate) enum Action {
    Respond(AdminResult),
    Propose(ConfigurationChange),
    /// The request removes or demotes the leader, so leadership must be transferred before it is
    /// executed.
    TransferFirst(AdminRequest),
}

/// Handles a request to remove `member` from the cluster.
pub(crate) fn leave(replica: &Replica, member: &str, quorum_check: QuorumCheck) -> Action {
    let Some(node) = replica.members().find(member) else {
        return Action::Respond(refused(format!("no member has the name or address {member:?}")));
    };
    let configuration = replica.configuration();
    if configuration.voters == [node] {
        return Action::Respond(refused(
            "the last voter can't be removed, because the data would be lost",
        ));
    }
    if configuration.is_voter(node)
        && let Err(why) = check_majority_without(replica, node, quorum_check)
    {
        return Action::Respond(refused(why));
    }
    if quorum_check != QuorumCheck::Force && replica.is_needed_by_shards(node) {
        return Action::Respond(Err(Cause::voter_in_shard(&replica.name_of(node))));
    }
    if node == replica.node() {
        let request = AdminRequest::Leave { member: member.to_owned(), quorum_check };
        return Action::TransferFirst(request);
    }
    let context = ConfChangeMetadata::Gone(node).encode();
    Action::Propose(ConfigurationChange { steps: vec![MemberChange::Remove(node)], context })
}

/// Handles a request to make `member` a permanent learner.
pub(crate) fn demote(replica: &Replica, member: &str, quorum_check: QuorumCheck) -> Action {
    let Some((node, row)) = row(replica, member) else {
        return Action::Respond(refused(format!("no member has the name or address {member:?}")));
    };
    let configuration = replica.configuration();
    let is_voter = configuration.is_voter(node);
    if !is_voter && row.desired_role == DesiredRole::StaysLearner {
        return Action::Respond(Ok(AdminReply::Done));
    }
    if configuration.voters == [node] {
        return Action::Respond(refused(
            "the last voter can't be demoted, because a cluster needs at least one voter",
        ));
    }
    if is_voter {
        if let Err(why) = check_majority_without(replica, node, quorum_check) {
            return Action::Respond(refused(why));
        }
        if node == replica.node() {
            let request = AdminRequest::Demote { member: member.to_owned(), quorum_check };
            return Action::TransferFirst(request);
        }
    }
    let context =
        ConfChangeMetadata::Put(node, Member { desired_role: DesiredRole::StaysLearner, ..row })
            .encode();
    Action::Propose(ConfigurationChange { steps: vec![MemberChange::AddLearner(node)], context })
}

/// Handles a request to promote a learner, either immediately or once it has caught up. With a
/// member policy, the learner may become a spare instead.
pub(crate) fn promote(replica: &Replica, member: &str) -> Action {
    let Some((node, row)) = row(replica, member) else {
        return Action::Respond(refused(format!("no member has the name or address {member:?}")));
    };
    let configuration = replica.configuration();
    if configuration.is_voter(node) {
        return Action::Respond(Ok(AdminReply::Done));
    }
    let policy = replica.members().policy();
    if let Some(policy) = policy.filter(|_| is_spare(replica, node)) {
        return Action::Respond(refused(format!(
            "{} is a spare, and the member policy ({policy}) does not allow it to become a voter. \
             Demote or replace a voter, or change the policy with `quorate member policy`",
            row.name
        )));
    }
    if configuration.voters.len() >= VOTERS_MAX && policy.is_none() {
        return Action::Respond(refused(format!("a cluster can have at most {VOTERS_MAX} voters")));
    }
    let step = if has_caught_up(replica, node) && policy.is_none() {
        MemberChange::Promote(node)
    } else {
        MemberChange::AddLearner(node)
    };
    let context =
        ConfChangeMetadata::Put(node, Member { desired_role: DesiredRole::Vote, ..row }).encode();
    Action::Propose(ConfigurationChange { steps: vec![step], context })
}

fn row(replica: &Replica, member: &str) -> Option<(NodeId, Member)> {
    let node = replica.members().find(member)?;
    replica.members().get(node).map(|row| (node, row.clone()))
}
