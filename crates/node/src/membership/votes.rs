//! Promotes learners and replaces voters, and checks that a majority stays reachable.

use quorate_api::Caution;
use quorate_api::limits::VOTERS_MAX;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Change, Configuration, Group, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{DesiredRole, Member, Note};

use crate::health::gossip::Gossip;

pub(crate) fn check_majority_without(
    replica: &Replica,
    node: NodeId,
    caution: Caution,
) -> Result<(), String> {
    let mut left = replica.configuration().clone();
    left.voters.retain(|voter| *voter != node);
    let missing = missing_for_majority(replica, &left);
    if caution == Caution::Force || missing.is_empty() {
        return Ok(());
    }
    let name = |node| replica.name_of(node);
    let names: Vec<_> = missing.into_iter().map(name).collect();
    Err(format!(
        "without {} no majority of the voters would be reachable, because {} can't be reached now; \
         bring the others back first, or replace them (`quorate member replace`). With force \
         (`quorate member ... --force`, ?force=true over HTTP) it is done anyway: then nothing is \
         answered until a majority is back, and if they never come back, only `quorate recover` \
         helps",
        name(node),
        names.join(", "),
    ))
}

/// The unreachable voters if `configuration` has no reachable majority; otherwise empty.
pub(crate) fn missing_for_majority(
    replica: &Replica,
    configuration: &Configuration,
) -> Vec<NodeId> {
    let progress = replica.group().map(Group::progress).unwrap_or_default();
    // `active` can be an election timeout old, but a broken link is known at once.
    let linked = |voter| voter == replica.node() || replica.is_reachable(voter);
    // A new leader has heard only from a majority. The others have had no time to answer, so a link
    // is enough to count them.
    let is_new = replica.group().is_some_and(Group::leads_newly);
    let has_answered = |voter| progress.iter().any(|p| p.node == voter && p.active);
    let is_there = |voter| linked(voter) && (is_new || has_answered(voter));
    if configuration.has_quorum(is_there) {
        return Vec::new();
    }
    configuration.voters.iter().copied().filter(|voter| !is_there(*voter)).collect()
}

pub(crate) fn has_caught_up(replica: &Replica, node: NodeId) -> bool {
    let Some(group) = replica.group() else { return false };
    group.progress().iter().any(|progress| progress.node == node && group.has_caught_up(progress))
}

/// The change that promotes a learner which has caught up.
pub(crate) fn promotion(replica: &mut Replica, gossip: &Gossip) -> Option<Change> {
    if let Some((old, new)) = voting_successor(replica)
        && let Some(change) = finish_replacement(replica, gossip, old, new)
    {
        return Some(change);
    }
    let configuration = replica.configuration();
    // With a policy, only that adds voters.
    let has_space = configuration.voters.len() < VOTERS_MAX && replica.members().policy().is_none();
    let mut ready = configuration.learners.clone();
    ready.retain(|node| has_caught_up(replica, *node));
    if planted::is(Planted::MembersWithoutJoint) && has_space && ready.len() > 1 {
        let steps = ready.iter().map(|node| MemberChange::Promote(*node)).collect();
        return Some(Change { steps, context: Note::None.encode() });
    }
    for node in ready {
        match replica.members().get(node).map(|member| member.desired_role) {
            Some(DesiredRole::Vote) if has_space => {
                let steps = vec![MemberChange::Promote(node)];
                return Some(Change { steps, context: Note::None.encode() });
            }
            Some(DesiredRole::Replaces(old)) => {
                if let Some(change) = succession(replica, gossip, old, node, has_space) {
                    return Some(change);
                }
            }
            Some(DesiredRole::Vote | DesiredRole::StaysLearner) | None => {}
        }
    }
    None
}

/// `new` gets the vote that `old` gives up, in one step.
fn succession(
    replica: &mut Replica,
    gossip: &Gossip,
    old: NodeId,
    new: NodeId,
    has_space: bool,
) -> Option<Change> {
    if replica.is_needed_by_shards(old) {
        return None;
    }
    let configuration = replica.configuration();
    if !configuration.is_voter(old) && replica.members().policy().is_some() {
        // A spare may have got the vote of `old` meanwhile. Then `new` waits as the next spare. A
        // policy wants an odd number of voters, so with an even one that vote is still missing.
        let step = match replica.members().get(old) {
            Some(_) => MemberChange::Remove(old),
            None if configuration.voters.len().is_multiple_of(2) => MemberChange::Promote(new),
            None => MemberChange::AddLearner(new),
        };
        return Some(Change { steps: vec![step], context: Note::Succeed(old, new).encode() });
    }
    if !configuration.is_voter(old) {
        // `old` was removed or demoted meanwhile, so only the promotion is left.
        let member = replica.members().get(new)?.clone();
        let context = Note::Put(new, Member { desired_role: DesiredRole::Vote, ..member }).encode();
        return has_space.then(|| Change { steps: vec![MemberChange::Promote(new)], context });
    }
    if configuration.voters == [old] {
        // A sole voter has nobody to hand over to, so promote `new` first. [`finish_replacement`]
        // then removes `old`.
        return Some(Change {
            steps: vec![MemberChange::Promote(new)],
            context: Note::None.encode(),
        });
    }
    let mut after = configuration.clone();
    after.voters.retain(|voter| *voter != old);
    after.voters.push(new);
    if !missing_for_majority(replica, &after).is_empty() {
        return None;
    }
    if old == replica.node() {
        // A leader does not remove itself: hand over, and the next leader makes the change.
        gossip.hand_over(replica);
        return None;
    }
    let steps = vec![MemberChange::Promote(new), MemberChange::Remove(old)];
    Some(Change { steps, context: Note::Succeed(old, new).encode() })
}

/// A member that is being replaced, and its successor, if the successor has a vote already.
fn voting_successor(replica: &Replica) -> Option<(NodeId, NodeId)> {
    let configuration = replica.configuration();
    replica.members().iter().find_map(|(node, member)| match member.desired_role {
        DesiredRole::Replaces(old) if configuration.is_voter(node) => Some((old, node)),
        DesiredRole::Replaces(_) | DesiredRole::Vote | DesiredRole::StaysLearner => None,
    })
}

/// `new` has got a vote beside `old`, which was the only voter. `new` takes the lead, and then
/// `old` leaves.
fn finish_replacement(
    replica: &mut Replica,
    gossip: &Gossip,
    old: NodeId,
    new: NodeId,
) -> Option<Change> {
    let mut after = replica.configuration().clone();
    if !after.is_voter(old) {
        // `old` was removed or demoted meanwhile, so the replacement is complete.
        let member = replica.members().get(new)?.clone();
        let context = Note::Put(new, Member { desired_role: DesiredRole::Vote, ..member }).encode();
        return Some(Change { steps: vec![MemberChange::Promote(new)], context });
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
    Some(Change { steps, context: Note::Succeed(old, new).encode() })
}
