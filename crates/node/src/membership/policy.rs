//! The next step towards the policy for members: a pure function of the policy and of what the
//! leader has observed (`docs/decisions/0067`).
//!
//! No step lowers the number of voters, except in a root whose shards are spread over the machines.
//! Each other step for which no failure is the reason lowers the [`Cost`] of the voters or the rank
//! of the leader, so a cluster without failures comes to rest.

#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_api::{MemberPolicy, duration};
use quorate_consensus::NodeId;

use crate::zone_spread::ZoneSpread;

/// How long a member must have kept up before the policy relies on it.
const STEADY: Duration = Duration::from_secs(30);
/// The pause before a swap that only improves the spread over zones.
pub(super) const SPREAD_PAUSE: Duration = Duration::from_mins(10);

/// The members that a policy is about. It leaves learners by choice alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    Spare,
    /// A learner that is to take the place of a certain voter.
    Successor,
}

/// Why a member should be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The member has not responded for `replace_after`.
    Silent,
    /// The member responds, but has made no progress for that time.
    Stalled,
    /// The member responds now and then, but is unreachable most of the time.
    Flapping,
}

impl Failure {
    /// The reason as it appears in events.
    pub(super) fn describe(self, name: &str, policy: &MemberPolicy) -> String {
        let after = duration::show(policy.replace_after);
        match self {
            Self::Silent => format!("{name} was silent for {after}"),
            Self::Stalled => format!("{name} made no progress for {after}"),
            Self::Flapping => format!("{name} was unreachable most of the time"),
        }
    }
}

/// What the leader knows about a member. Each time is how long that has been so; `None`: it is not.
#[derive(Clone, Debug)]
pub(super) struct Observed<'a> {
    pub(super) node: NodeId,
    pub(super) name: &'a str,
    pub(super) zone: &'a str,
    pub(super) role: Role,
    pub(super) failure: Option<Failure>,
    pub(super) silent: Option<Duration>,
    pub(super) kept_up: Option<Duration>,
    /// Its disk is fast and its clock is right. A spare must also have made up for its downtime.
    pub(super) fit: Option<Duration>,
    pub(super) gets_snapshot: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Situation<'a> {
    pub(super) policy: &'a MemberPolicy,
    pub(super) leader: NodeId,
    pub(super) members: Vec<Observed<'a>>,
    /// Since the last swap, or else since this leader began.
    pub(super) since_swap: Duration,
    pub(super) may_move_lead: bool,
    /// An operator can't lower the number of voters: a demotion would cost a machine its shards.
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
    HandOver(NodeId),
    Forget(NodeId),
}

/// How far voters are from the policy, the worst defect first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// Voters in zones that may not vote.
    outside: usize,
    /// Pairs of voters in the same zone.
    crowding: usize,
    lacks_lead_zone: bool,
}

/// A step, and its reason as a sentence.
type Decision = Option<(Step, String)>;

/// The next step, if one is due.
pub(super) fn decide(situation: &Situation<'_>) -> Decision {
    let answering = situation.voters().filter(|voter| voter.silent.is_none()).count();
    if answering <= situation.voters().count() / 2 {
        // Then the leader itself may be the one that is cut off.
        return None;
    }
    let steps = [
        Situation::replace,
        Situation::resign,
        Situation::fill,
        Situation::shrink,
        Situation::spread,
        Situation::lead,
        Situation::forget,
    ];
    steps.into_iter().find_map(|step| step(situation))
}

impl<'a> Situation<'a> {
    fn voters(&self) -> impl Iterator<Item = &Observed<'a>> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }

    /// The spares that may vote, and have caught up.
    fn spares(&self) -> impl Iterator<Item = &Observed<'a>> {
        self.members.iter().filter(|it| {
            it.role == Role::Spare && it.kept_up.is_some() && self.policy.may_vote_in(it.zone)
        })
    }

    /// An operator who wants a voter replaced within seconds does not want to wait longer for this.
    fn is_long(&self, time: Option<Duration>) -> bool {
        time >= Some(STEADY.min(self.policy.replace_after))
    }

    /// False during a failure, a rolling restart or a move of votes, and for a while after them. A
    /// voter that only waits for a spare does not count, or the lead might never move again.
    fn is_quiet(&self) -> bool {
        let mut others = self.voters().filter(|it| it.failure.is_none());
        self.is_long(Some(self.since_swap)) && others.all(|it| self.is_long(it.kept_up))
    }

    /// The cost of the voters without `old` and with `new`.
    fn cost(&self, old: Option<&Observed<'a>>, new: Option<&Observed<'a>>) -> Cost {
        let staying = self.voters().filter(|it| old.is_none_or(|old| old.node != it.node));
        let spread = ZoneSpread::of(staying.map(|it| it.zone).chain(new.map(|it| it.zone)));
        let excluded = spread.counts().filter(|(zone, _)| !self.policy.may_vote_in(zone));
        Cost {
            outside: excluded.map(|(_, count)| count).sum(),
            crowding: spread.pairs_in_same_zone(),
            lacks_lead_zone: spread.is_missing(self.policy.lead_in.as_deref()),
        }
    }

    /// The best of the swaps that `fits` allows. The leader keeps its vote.
    fn best_swap(
        &self,
        fits: impl Fn(&Observed<'a>, &Observed<'a>) -> bool,
    ) -> Option<(&Observed<'a>, &Observed<'a>)> {
        let steady = || self.spares().filter(|spare| self.is_long(spare.kept_up));
        let others = self.voters().filter(|voter| voter.node != self.leader);
        let swaps = others.flat_map(|old| steady().map(move |new| (old, new)));
        let swaps = swaps.filter(|(old, new)| fits(old, new));
        swaps.min_by_key(|(old, new)| (self.cost(Some(old), Some(new)), new.fit.is_none()))
    }

    fn replace(&self) -> Decision {
        let (old, new) = self.best_swap(|old, _| old.failure.is_some())?;
        Some(swap(old, new, &old.failure?.describe(old.name, self.policy)))
    }

    /// A leader can't replace itself, so a failed leader first transfers its leadership.
    fn resign(&self) -> Decision {
        let leader = self.voters().find(|it| self.may_move_lead && it.node == self.leader)?;
        let why = leader.failure?.describe(leader.name, self.policy);
        let new = self.voters().find(|it| {
            it.node != self.leader && self.is_long(it.kept_up) && self.is_long(it.fit)
        })?;
        Some((Step::HandOver(new.node), format!("{} is to lead, because {why}", new.name)))
    }

    fn fill(&self) -> Decision {
        let (voters, wanted) = (self.voters().count(), self.policy.voters);
        let spares = self.spares().filter(|_| voters < wanted);
        let new = spares.min_by_key(|new| (self.cost(None, Some(new)), new.fit.is_none()))?;
        let reason = format!("{} gets a vote, because {voters} of {wanted} members vote", new.name);
        Some((Step::Promote(new.node), reason))
    }

    fn shrink(&self) -> Decision {
        let (voters, wanted) = (self.voters().count(), self.policy.voters);
        let is_due = self.may_shrink && voters > wanted && self.is_quiet();
        let others = self.voters().filter(|voter| is_due && voter.node != self.leader);
        let old = others.min_by_key(|old| (old.failure.is_none(), self.cost(Some(old), None)))?;
        let why = format!("{voters} members vote, and the policy wants {wanted}");
        Some((Step::Demote(old.node), format!("{} becomes a spare, because {why}", old.name)))
    }

    fn spread(&self) -> Decision {
        let now = self.is_quiet().then(|| self.cost(None, None))?;
        let (old, new) = self.best_swap(|old, new| {
            let then = self.cost(Some(old), Some(new));
            // A member without a zone may be anywhere.
            let are_known = !old.zone.is_empty() && !new.zone.is_empty();
            let is_better = then < now && are_known && self.since_swap >= SPREAD_PAUSE;
            self.is_long(new.fit) && (then.outside < now.outside || is_better)
        })?;
        let then = self.cost(Some(old), Some(new));
        let why = if then.outside < now.outside {
            format!("{} is not in {}", old.name, self.policy.vote_in.join(" or "))
        } else if then.crowding < now.crowding {
            format!("{} has more voters than {}", old.zone, new.zone)
        } else {
            format!("the leader is to be in {}", new.zone)
        };
        Some(swap(old, new, &why))
    }

    fn lead(&self) -> Decision {
        let rank = |it: &Observed<'a>| {
            (!self.policy.may_vote_in(it.zone), self.policy.lead_in.as_deref() != Some(it.zone))
        };
        let may_move = self.may_move_lead && self.is_quiet();
        let own = rank(self.voters().find(|it| may_move && it.node == self.leader)?);
        let better = self.voters().filter(|it| rank(it) < own && self.is_long(it.fit));
        let new = better.min_by_key(|it| rank(it))?;
        let reason = format!("{} is to lead, because it is in {}", new.name, new.zone);
        Some((Step::HandOver(new.node), reason))
    }

    fn forget(&self) -> Decision {
        let after = self.policy.forget_after?;
        let is_due = |it: &&Observed<'a>| {
            it.role != Role::Voter && it.silent >= Some(after) && !it.gets_snapshot
        };
        let old = self.members.iter().find(is_due)?;
        let after = duration::show(after);
        let reason = format!("{} is removed, because it was silent for {after}", old.name);
        Some((Step::Forget(old.node), reason))
    }
}

fn swap(old: &Observed<'_>, new: &Observed<'_>, why: &str) -> (Step, String) {
    let reason = format!("{} takes the vote of {}, because {why}", new.name, old.name);
    (Step::Swap { old: old.node, new: new.node }, reason)
}
