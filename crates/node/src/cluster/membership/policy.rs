//! Chooses the next step that brings the cluster closer to its member policy. The choice is a pure
//! function of the policy and the leader's observations (`docs/design/membership.md`).
//!
//! No step reduces the number of voters, except in a root group whose shards are distributed across
//! nodes. Every swap or leadership transfer that is not caused by a failure lowers the
//! [`ZonePenalty`] of the voters or moves leadership to a preferred zone, so a cluster without
//! failures converges.

#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_api::{MemberPolicy, duration};
use quorate_consensus::NodeId;

use crate::cluster::membership::zone_spread::ZoneSpread;

/// How long a member must stay caught up with the log before the policy considers it stable.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// The minimum time since the last voter swap before a swap that only balances zones. Also the
/// minimum interval between the policy's leadership transfers.
pub(super) const REBALANCE_INTERVAL: Duration = Duration::from_mins(10);

/// The role of a member that the policy manages. The policy ignores permanent learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    /// A learner that the policy may promote.
    Spare,
    /// A learner that is designated to replace a specific voter.
    Successor,
}

/// Why a member should be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplacementReason {
    /// The member has not responded for `replace_after`.
    Unreachable,
    /// The member responds, but has made no replication progress for `replace_after`.
    Stalled,
    /// The member responds intermittently, but is unreachable most of the time.
    Flapping,
}

impl ReplacementReason {
    /// Describes the failure of the member `name` for a cluster event.
    pub(super) fn describe(self, name: &str, policy: &MemberPolicy) -> String {
        let after = duration::show(policy.replace_after);
        match self {
            Self::Unreachable => format!("{name} was silent for {after}"),
            Self::Stalled => format!("{name} made no progress for {after}"),
            Self::Flapping => format!("{name} was unreachable most of the time"),
        }
    }
}

/// The leader's view of one member. Each duration is the time that the member has continuously
/// spent in a state, or `None` if the member is not in that state.
#[derive(Clone, Debug)]
pub(super) struct ObservedMember<'a> {
    pub(super) node: NodeId,
    pub(super) name: &'a str,
    pub(super) zone: &'a str,
    pub(super) role: Role,
    pub(super) failure: Option<ReplacementReason>,
    pub(super) unreachable_for: Option<Duration>,
    pub(super) caught_up_for: Option<Duration>,
    /// How long the member has been responsive, with a fast disk and a verified clock. A spare
    /// counts as healthy only after it has been up long enough to offset its recent downtime.
    pub(super) healthy_for: Option<Duration>,
    pub(super) is_receiving_snapshot: bool,
    /// True if the member reaches fewer members than the leader does.
    pub(super) has_broken_link: bool,
}

/// The inputs from which the member policy chooses its next step.
#[derive(Clone, Debug)]
pub(super) struct PolicyInput<'a> {
    pub(super) policy: &'a MemberPolicy,
    pub(super) leader: NodeId,
    pub(super) members: Vec<ObservedMember<'a>>,
    /// The time since a voter and a spare last swapped roles, or since this leader began observing.
    pub(super) since_swap: Duration,
    pub(super) may_transfer: bool,
    /// Whether the policy may demote excess voters. True when shards are distributed across nodes,
    /// where a manual demotion would also remove the node's shard replicas.
    pub(super) may_shrink: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A voter and a spare swap roles.
    Swap {
        old: NodeId,
        new: NodeId,
    },
    Promote(NodeId),
    /// A voter becomes a spare.
    Demote(NodeId),
    /// Leadership is transferred to this voter.
    TransferLeadership(NodeId),
    /// An unreachable non-voting member is removed.
    Forget(NodeId),
}

/// Measures how badly a set of voters violates the policy's zone rules. Fields are compared in
/// order, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ZonePenalty {
    /// The number of voters in zones that the policy excludes from voting.
    in_excluded_zones: usize,
    /// The number of pairs of voters that share a zone.
    same_zone_pairs: usize,
    /// True if the preferred zone for the leader contains no voter.
    lacks_lead_zone: bool,
}

/// A policy step with a human-readable reason, or `None` if no step is due.
type Decision = Option<(Step, String)>;

/// Returns the policy step with the highest priority, if any step is due.
pub(super) fn decide(policy_input: &PolicyInput<'_>) -> Decision {
    let responding = policy_input.voters().filter(|voter| voter.unreachable_for.is_none()).count();
    if responding <= policy_input.voters().count() / 2 {
        // Without a responding majority, the leader itself may be partitioned, so change nothing.
        return None;
    }
    let steps = [
        PolicyInput::replace_failed_voter,
        PolicyInput::resign,
        PolicyInput::fill_vacancy,
        PolicyInput::demote_excess_voter,
        PolicyInput::balance_zones,
        PolicyInput::move_leadership,
        PolicyInput::remove_unreachable,
    ];
    steps.into_iter().find_map(|step| step(policy_input))
}

impl<'a> PolicyInput<'a> {
    fn voters(&self) -> impl Iterator<Item = &ObservedMember<'a>> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }

    /// The spares that have caught up with the log and are in a zone that allows voters.
    fn spares(&self) -> impl Iterator<Item = &ObservedMember<'a>> {
        self.members.iter().filter(|it| {
            it.role == Role::Spare && it.caught_up_for.is_some() && self.policy.may_vote_in(it.zone)
        })
    }

    /// True if a state has lasted long enough to count as stable. The threshold is capped at
    /// `replace_after`, so that it does not delay a policy that replaces voters within seconds.
    fn is_stable(&self, time: Option<Duration>) -> bool {
        time >= Some(STABLE_AFTER.min(self.policy.replace_after))
    }

    /// True if there was no recent voter swap, outage or rolling restart. Ignores failed voters
    /// that await replacement, because they could otherwise block leadership transfers
    /// indefinitely.
    fn is_settled(&self) -> bool {
        let mut others = self.voters().filter(|it| it.failure.is_none());
        self.is_stable(Some(self.since_swap)) && others.all(|it| self.is_stable(it.caught_up_for))
    }

    /// The zone [`ZonePenalty`] of the voter set after removing `old` and adding `new`.
    fn cost(
        &self,
        old: Option<&ObservedMember<'a>>,
        new: Option<&ObservedMember<'a>>,
    ) -> ZonePenalty {
        let staying = self.voters().filter(|it| old.is_none_or(|old| old.node != it.node));
        let spread = ZoneSpread::of(staying.map(|it| it.zone).chain(new.map(|it| it.zone)));
        let excluded = spread.counts().filter(|(zone, _)| !self.policy.may_vote_in(zone));
        ZonePenalty {
            in_excluded_zones: excluded.map(|(_, count)| count).sum(),
            same_zone_pairs: spread.pairs_in_same_zone(),
            lacks_lead_zone: spread.is_missing(self.policy.lead_in.as_deref()),
        }
    }

    /// Finds the (voter, spare) swap with the lowest cost among the pairs that `fits` accepts.
    /// Never swaps out the leader.
    fn best_swap(
        &self,
        fits: impl Fn(&ObservedMember<'a>, &ObservedMember<'a>) -> bool,
    ) -> Option<(&ObservedMember<'a>, &ObservedMember<'a>)> {
        let steady = || self.spares().filter(|spare| self.is_stable(spare.caught_up_for));
        let others = self.voters().filter(|voter| voter.node != self.leader);
        let swaps = others.flat_map(|old| steady().map(move |new| (old, new)));
        let swaps = swaps.filter(|(old, new)| fits(old, new));
        swaps.min_by_key(|(old, new)| (self.cost(Some(old), Some(new)), new.healthy_for.is_none()))
    }

    fn replace_failed_voter(&self) -> Decision {
        let (old, new) = self.best_swap(|old, _| old.failure.is_some())?;
        Some(swap(old, new, &old.failure?.describe(old.name, self.policy)))
    }

    /// A leader can't replace itself, so a failed leader first transfers its leadership.
    fn resign(&self) -> Decision {
        if !self.may_transfer {
            return None;
        }
        let leader = self.voters().find(|voter| voter.node == self.leader)?;
        let why = leader.failure?.describe(leader.name, self.policy);
        let new = self.voters().find(|it| {
            it.node != self.leader
                && self.is_stable(it.caught_up_for)
                && self.is_stable(it.healthy_for)
        })?;
        Some((
            Step::TransferLeadership(new.node),
            format!("{} is to lead, because {why}", new.name),
        ))
    }

    fn fill_vacancy(&self) -> Decision {
        let voters = self.voters().count();
        let wanted = self.policy.voters;
        if voters >= wanted {
            return None;
        }
        let spares = self.spares();
        let new =
            spares.min_by_key(|new| (self.cost(None, Some(new)), new.healthy_for.is_none()))?;
        let reason = format!("{} gets a vote, because {voters} of {wanted} members vote", new.name);
        Some((Step::Promote(new.node), reason))
    }

    fn demote_excess_voter(&self) -> Decision {
        let voters = self.voters().count();
        let wanted = self.policy.voters;
        let is_due = self.may_shrink && voters > wanted && self.is_settled();
        if !is_due {
            return None;
        }
        let others = self.voters().filter(|voter| voter.node != self.leader);
        let old = others.min_by_key(|old| (old.failure.is_none(), self.cost(Some(old), None)))?;
        let why = format!("{voters} members vote, and the policy wants {wanted}");
        Some((Step::Demote(old.node), format!("{} becomes a spare, because {why}", old.name)))
    }

    fn balance_zones(&self) -> Decision {
        if !self.is_settled() {
            return None;
        }
        let current = self.cost(None, None);
        let (old, new) = self.best_swap(|old, new| {
            let swapped = self.cost(Some(old), Some(new));
            // A member without a configured zone could be in any zone, so swapping it may not
            // improve the balance.
            let are_known = !old.zone.is_empty() && !new.zone.is_empty();
            let is_better = swapped < current && are_known && self.since_swap >= REBALANCE_INTERVAL;
            self.is_stable(new.healthy_for)
                && (swapped.in_excluded_zones < current.in_excluded_zones || is_better)
        })?;
        let swapped = self.cost(Some(old), Some(new));
        assert!(
            swapped < current,
            "each swap must lower the cost, or the policy would not converge"
        );
        let why = if swapped.in_excluded_zones < current.in_excluded_zones {
            format!("{} is not in {}", old.name, self.policy.vote_in.join(" or "))
        } else if swapped.same_zone_pairs < current.same_zone_pairs {
            format!("{} has more voters than {}", old.zone, new.zone)
        } else {
            format!("the leader is to be in {}", new.zone)
        };
        Some(swap(old, new, &why))
    }

    fn move_leadership(&self) -> Decision {
        let rank = |it: &ObservedMember<'a>| {
            (!self.policy.may_vote_in(it.zone), self.policy.lead_in.as_deref() != Some(it.zone))
        };
        if !self.may_transfer || !self.is_settled() {
            return None;
        }
        let own = rank(self.voters().find(|voter| voter.node == self.leader)?);
        let better = self.voters().filter(|it| rank(it) < own && self.is_stable(it.healthy_for));
        let new = better.filter(|it| !it.has_broken_link).min_by_key(|it| rank(it))?;
        let reason = format!("{} is to lead, because it is in {}", new.name, new.zone);
        Some((Step::TransferLeadership(new.node), reason))
    }

    fn remove_unreachable(&self) -> Decision {
        let after = self.policy.forget_after?;
        let is_due = |it: &&ObservedMember<'a>| {
            it.role != Role::Voter && it.unreachable_for >= Some(after) && !it.is_receiving_snapshot
        };
        let old = self.members.iter().find(is_due)?;
        let after = duration::show(after);
        let reason = format!("{} is removed, because it was silent for {after}", old.name);
        Some((Step::Forget(old.node), reason))
    }
}

fn swap(old: &ObservedMember<'_>, new: &ObservedMember<'_>, why: &str) -> (Step, String) {
    let reason = format!("{} takes the vote of {}, because {why}", new.name, old.name);
    (Step::Swap { old: old.node, new: new.node }, reason)
}
