//! Promotes learners and replaces voters, and checks that a majority stays reachable.

use quorate_api::QuorumCheck;
use quorate_api::limits::VOTERS_MAX;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{ConfigurationChange, Group, MemberChange, MembershipConfig, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member};

use crate::cluster::health::gossip::Gossip;

/// Checks that a majority of the voters would still be reachable without `node`, unless the request
/// is forced.
pub(crate) fn check_majority_without(
    replica: &Replica,
    node: NodeId,
    quorum_check: QuorumCheck,
) -> Result<(), String> {
    let mut remaining = replica.configuration().clone();
    remaining.voters.retain(|voter| *voter != node);
    let missing = missing_for_majority(replica, &remaining);
    if quorum_check == QuorumCheck::Force || missing.is_empty() {
        return Ok(());
    }
    let name = |node| replica.name_of(node);
    let names: Vec<_> = missing.into_iter().map(name).collect();
    Err(format!(
        "without {} no majority of the voters would be reachable, because {} can't be reached now; \
         restart the unreachable voters first, or replace them (`quorate member replace`). You can \
         force the change (`quorate member ... --force`, ?force=true over HTTP), but the cluster \
         is then unavailable until a majority is back. If those voters never return, only `quorate \
         recover` can restore service",
        name(node),
        names.join(", "),
    ))
}

/// The unreachable voters if `configuration` has no reachable majority; otherwise empty.
pub(crate) fn missing_for_majority(
    replica: &Replica,
    configuration: &MembershipConfig,
) -> Vec<NodeId> {
    let progress = replica.group().map(Group::progress).unwrap_or_default();
    // Also check the connection. Raft's `active` flag can be an election timeout old, whereas a
    // broken connection is detected immediately.
    let is_connected = |voter| voter == replica.node() || replica.is_reachable(voter);
    // A newly elected leader may have responses from only a majority. The other voters have had no
    // time to respond, so an open connection is enough to count them as reachable.
    let is_new_leader = replica.group().is_some_and(Group::leads_newly);
    let has_answered = |voter| progress.iter().any(|p| p.node == voter && p.active);
    let is_available = |voter| is_connected(voter) && (is_new_leader || has_answered(voter));
    if configuration.has_quorum(is_available) {
        return Vec::new();
    }
    configuration.voters.iter().copied().filter(|voter| !is_available(*voter)).collect()
}

pub(crate) fn has_caught_up(replica: &Replica, node: NodeId) -> bool {
    let Some(group) = replica.group() else { return false };
    group.progress().iter().any(|progress| progress.node == node && group.has_caught_up(progress))
}

/// Returns the next membership change that promotes a caught-up learner or completes a voter's
/// replacement.
pub(crate) fn promotion(replica: &mut Replica, gossip: &Gossip) -> Option<ConfigurationChange> {
    if let Some((old, new)) = voting_successor(replica)
        && let Some(change) = finish_replacement(replica, gossip, old, new)
    {
        return Some(change);
    }
    let configuration = replica.configuration();
    // If a member policy is set, only the policy increases the number of voters.
    let has_vacancy =
        configuration.voters.len() < VOTERS_MAX && replica.members().policy().is_none();
    let mut ready = configuration.learners.clone();
    ready.retain(|node| has_caught_up(replica, *node));
    if planted::is(PlantedBug::MembersWithoutJoint) && has_vacancy && ready.len() > 1 {
        let steps = ready.iter().map(|node| MemberChange::Promote(*node)).collect();
        return Some(ConfigurationChange { steps, context: ConfChangeMetadata::None.encode() });
    }
    for node in ready {
        match replica.members().get(node).map(|member| member.desired_role) {
            Some(DesiredRole::Vote) if has_vacancy => {
                let steps = vec![MemberChange::Promote(node)];
                return Some(ConfigurationChange {
                    steps,
                    context: ConfChangeMetadata::None.encode(),
                });
            }
            Some(DesiredRole::Replaces(old)) => {
                if let Some(change) = succession(replica, gossip, old, node, has_vacancy) {
                    return Some(change);
                }
            }
            Some(DesiredRole::Vote | DesiredRole::StaysLearner) | None => {}
        }
    }
    None
}

/// Returns the membership change that replaces `old` with the learner `new`, atomically where
/// possible. Returns `None` if the replacement must wait.
fn succession(
    replica: &mut Replica,
    gossip: &Gossip,
    old: NodeId,
    new: NodeId,
    has_vacancy: bool,
) -> Option<ConfigurationChange> {
    if replica.is_needed_by_shards(old) {
        return None;
    }
    let configuration = replica.configuration();
    if !configuration.is_voter(old) && replica.members().policy().is_some() {
        // The policy may already have replaced `old` with a spare, in which case `new` becomes a
        // spare. A policy always specifies an odd number of voters, so an even number means that
        // `new` is still needed as a voter.
        let step = match replica.members().get(old) {
            Some(_) => MemberChange::Remove(old),
            None if configuration.voters.len().is_multiple_of(2) => MemberChange::Promote(new),
            None => MemberChange::AddLearner(new),
        };
        return Some(ConfigurationChange {
            steps: vec![step],
            context: ConfChangeMetadata::Succeed(old, new).encode(),
        });
    }
    if !configuration.is_voter(old) {
        // `old` was removed or demoted meanwhile, so only the promotion is left.
        let member = replica.members().get(new)?.clone();
        let context =
            ConfChangeMetadata::Put(new, Member { desired_role: DesiredRole::Vote, ..member })
                .encode();
        return has_vacancy
            .then(|| ConfigurationChange { steps: vec![MemberChange::Promote(new)], context });
    }
    if configuration.voters == [old] {
        // A sole voter has no target for a leadership transfer, so promote `new` first.
        // `finish_replacement` then removes `old`.
        return Some(ConfigurationChange {
            steps: vec![MemberChange::Promote(new)],
            context: ConfChangeMetadata::None.encode(),
        });
    }
    let mut after = configuration.clone();
    after.voters.retain(|voter| *voter != old);
    after.voters.push(new);
    if !missing_for_majority(replica, &after).is_empty() {
        return None;
    }
    if old == replica.node() {
        // A leader never removes itself. Transfer leadership, and let the next leader make the
        // change.
        gossip.hand_over(replica);
        return None;
    }
    let steps = vec![MemberChange::Promote(new), MemberChange::Remove(old)];
    Some(ConfigurationChange { steps, context: ConfChangeMetadata::Succeed(old, new).encode() })
}

/// Finds an unfinished replacement in which the new member is already a voter. Returns (old, new).
fn voting_successor(replica: &Replica) -> Option<(NodeId, NodeId)> {
    let configuration = replica.configuration();
    replica.members().iter().find_map(|(node, member)| match member.desired_role {
        DesiredRole::Replaces(old) if configuration.is_voter(node) => Some((old, node)),
        DesiredRole::Replaces(_) | DesiredRole::Vote | DesiredRole::StaysLearner => None,
    })
}

/// Completes the replacement of the formerly sole voter `old` after `new` was promoted: first
/// transfers leadership away from `old`, and then removes `old`.
fn finish_replacement(
    replica: &mut Replica,
    gossip: &Gossip,
    old: NodeId,
    new: NodeId,
) -> Option<ConfigurationChange> {
    let mut after = replica.configuration().clone();
    if !after.is_voter(old) {
        // `old` was removed or demoted meanwhile, so the replacement is complete.
        let member = replica.members().get(new)?.clone();
        let context =
            ConfChangeMetadata::Put(new, Member { desired_role: DesiredRole::Vote, ..member })
                .encode();
        return Some(ConfigurationChange { steps: vec![MemberChange::Promote(new)], context });
    }
    after.voters.retain(|voter| *voter != old);
    if !missing_for_majority(replica, &after).is_empty() {
        return None;
    }
    if old == replica.node() {
        gossip.hand_over(replica);
        return None;
    }
    let steps = vec![MemberChange::Remove(old)];
    Some(ConfigurationChange { steps, context: ConfChangeMetadata::Succeed(old, new).encode() })
}
