//! Healing: the leader observes the members, asks the [policy](super::policy) for the next step,
//! and takes it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::EventKind;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Change, Index, MemberChange, NodeId, Term};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use quorate_replica::members::{DesiredRole, Member, Note};

use super::policy::{Failure, Observed, Role, SPREAD_PAUSE, Situation, Step, decide};
use super::stalls::Stalls;
use crate::events::Events;
use crate::health::Health;
use crate::health::gossip::SLOW;
use crate::local::LocalNode;
use crate::shards::has_placement;

/// For so long after an operator's transfer, the policy does not move the lead.
const CHOICE_LASTS: Duration = Duration::from_hours(1);

/// For how long a member has been in each state; `None`: it is not.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    silent: Option<Duration>,
    kept_up: Option<Duration>,
    fit: Option<Duration>,
    gets_snapshot: bool,
    is_stalled: bool,
    /// Grows while the member is unreachable or stalled, and shrinks equally fast while it works.
    /// So this reaches its limit, `replace_after`, only if the member fails most of the time.
    downtime: Duration,
}

impl Times {
    /// Why the policy should replace this member, if it should.
    fn failure(&self, replace_after: Duration) -> Option<Failure> {
        if self.silent >= Some(replace_after) {
            Some(Failure::Silent)
        } else if self.downtime < replace_after {
            None
        } else if self.is_stalled {
            Some(Failure::Stalled)
        } else {
            self.silent.map(|_| Failure::Flapping)
        }
    }
}

/// What a leader has observed in its term. The next leader begins anew.
#[derive(Debug, Default)]
struct Observations {
    term: Term,
    at: Mono,
    members: BTreeMap<NodeId, Times>,
    since_swap: Duration,
    /// Since the policy has last tried a handover. A failed one delays writes.
    since_handover: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Healing {
    /// `None` unless this node leads, and there is a policy.
    seen: Option<Observations>,
    /// When an operator last chose the leader.
    chosen_at: Option<Mono>,
}

/// True for a learner that wants a vote, and for which the policy has none at present.
pub(crate) fn is_spare(replica: &Replica, node: NodeId) -> bool {
    let (members, configuration) = (replica.members(), replica.configuration());
    let has_no_vote = members.policy().is_some_and(|policy| {
        configuration.voters.len() >= policy.voters || !policy.may_vote_in(members.zone(node))
    });
    has_no_vote && members.get(node).and_then(|it| role(replica, node, it)) == Some(Role::Spare)
}

fn role(replica: &Replica, node: NodeId, member: &Member) -> Option<Role> {
    match member.desired_role {
        _ if replica.configuration().is_voter(node) => Some(Role::Voter),
        DesiredRole::Vote => Some(Role::Spare),
        DesiredRole::Replaces(_) => Some(Role::Successor),
        DesiredRole::StaysLearner => None,
    }
}

/// The change that removes a member without a vote, and frees its name.
pub(super) fn forget(node: NodeId, reason: String) -> Change {
    let context = Note::Forgotten(node, reason).encode();
    Change { steps: vec![MemberChange::Remove(node)], context }
}

impl Healing {
    /// An operator asks this leader for a transfer. All members must know, because any may be next.
    pub(crate) fn announce_choice(&mut self, replica: &Replica) {
        if replica.members().policy().is_some() {
            self.leader_was_chosen(replica.now());
            for (node, _) in replica.members().iter().filter(|(node, _)| *node != replica.node()) {
                replica.send_frame(node, LinkKind::Control, &Frame::LeaderChosen);
            }
        }
    }

    pub(crate) fn leader_was_chosen(&mut self, now: Mono) {
        self.chosen_at = Some(now);
    }

    /// A new policy is the operator's last word about the leader.
    pub(super) fn policy_changed(&mut self) {
        self.chosen_at = None;
    }

    /// For how long `node` has been silent, if the policy may give its place to another node.
    pub(super) fn lost_for(&self, replica: &Replica, node: NodeId) -> Option<Duration> {
        let (members, seen) = (replica.members(), self.seen.as_ref()?);
        let after = members.policy().filter(|_| seen.term == replica.term())?.replace_after;
        role(replica, node, members.get(node)?)?;
        seen.members.get(&node)?.silent.filter(|silent| *silent >= after)
    }

    /// The members that the policy should replace, with the reasons. There are none unless a
    /// majority responds: otherwise the leader itself may be the one that is cut off.
    pub(crate) fn failed(&self, replica: &Replica) -> BTreeMap<u64, String> {
        let seen = self.seen.as_ref().filter(|seen| seen.term == replica.term());
        let Some((seen, policy)) = seen.zip(replica.members().policy()) else {
            return BTreeMap::new();
        };
        let answers = |node| seen.members.get(&node).is_some_and(|it| it.silent.is_none());
        if !replica.configuration().has_quorum(answers) {
            return BTreeMap::new();
        }
        let failed = replica.members().iter().filter_map(|(node, member)| {
            role(replica, node, member)?;
            let failure = seen.members.get(&node)?.failure(policy.replace_after)?;
            Some((node.0, failure.describe(&member.name, policy)))
        });
        failed.collect()
    }

    /// On each tick.
    pub(super) fn observe(&mut self, replica: &Replica, health: &Health, stalls: &Stalls) {
        let policy = replica.members().policy().filter(|_| replica.is_leading());
        let Some((group, policy)) = replica.group().zip(policy) else {
            self.seen = None;
            return;
        };
        let gossip = &health.gossip;
        let (term, now) = (replica.term(), replica.now());
        self.seen.take_if(|seen| seen.term != term);
        let begin = || Observations { term, at: now, ..Observations::default() };
        let seen = self.seen.get_or_insert_with(begin);
        // A leader that was paused has heard nobody meanwhile, and that is not the others' silence.
        let passed =
            now.since(std::mem::replace(&mut seen.at, now)).min(replica.election_timeout());
        let grown = |time: Option<Duration>| time.map_or(Duration::ZERO, |time| time + passed);
        seen.since_swap += passed;
        seen.since_handover = seen.since_handover.map(|time| time + passed);
        let before = std::mem::take(&mut seen.members);
        // An idle root group may not notice a disk problem that stalls the node's shards.
        let in_shards = health.reports.table.stalled_nodes();
        let is_stalled = |node| {
            let row = replica.members().get(node);
            stalls.is_stalled(node) || row.is_some_and(|row| in_shards.contains(row.name.as_str()))
        };
        let has_healthy_majority = stalls.has_healthy_majority()
            && replica.configuration().has_quorum(|node| !is_stalled(node));
        for progress in group.progress() {
            let node = progress.node;
            let (is_own, was) = (node == replica.node(), before.get(&node).copied());
            let was = was.unwrap_or_default();
            let answers = replica.is_reachable(node) && (progress.active || progress.snapshot);
            let is_stalled = (is_own || answers) && is_stalled(node);
            let keeps_up = !is_stalled && (is_own || (answers && group.has_caught_up(&progress)));
            let has_failed = was.is_stalled || was.silent.is_some();
            let downtime = if has_failed && has_healthy_majority {
                was.downtime + passed
            } else {
                was.downtime.saturating_sub(passed)
            };
            // Otherwise a node that keeps failing would get its vote back for the sake of its zone.
            let is_reliable = downtime.is_zero() || replica.configuration().is_voter(node);
            let is_fit = answers
                && is_reliable
                && !is_stalled
                && !gossip.is_lagging(node)
                && gossip.disk_delay(node) < SLOW;
            let times = Times {
                silent: (!is_own && !answers).then(|| grown(was.silent)),
                kept_up: keeps_up.then(|| grown(was.kept_up)),
                fit: is_fit.then(|| grown(was.fit)),
                gets_snapshot: progress.snapshot,
                is_stalled,
                downtime: downtime.min(policy.replace_after),
            };
            seen.members.insert(node, times);
        }
    }

    fn situation<'a>(&self, replica: &'a Replica) -> Option<Situation<'a>> {
        let (members, seen) = (replica.members(), self.seen.as_ref()?);
        if replica.is_changing_members() {
            return None;
        }
        let observed = members.iter().filter_map(|(node, member)| {
            let times = seen.members.get(&node)?;
            let failure = times.failure(members.policy()?.replace_after);
            let Times { silent, kept_up, fit, gets_snapshot, .. } = *times;
            let (name, zone) = (member.name.as_str(), members.zone(node));
            let role = role(replica, node, member)?;
            Some(Observed { node, name, zone, role, failure, silent, kept_up, fit, gets_snapshot })
        });
        let is_chosen = self.chosen_at.is_some_and(|at| replica.now().since(at) < CHOICE_LASTS);
        Some(Situation {
            policy: members.policy()?,
            leader: replica.node(),
            members: observed.collect(),
            since_swap: seen.since_swap,
            may_shrink: has_placement(replica),
            may_move_lead: !is_chosen && seen.since_handover.is_none_or(|it| it >= SPREAD_PAUSE),
        })
    }

    /// Takes the step that is due, if there is one.
    pub(super) fn step(&mut self, local: &LocalNode, replica: &mut Replica, events: &mut Events) {
        let decision = self.situation(replica).and_then(|situation| decide(&situation));
        let (Some((step, reason)), Some(seen)) = (decision, &mut self.seen) else { return };
        let change = match step {
            Step::Swap { old, new } => {
                let mut steps = vec![MemberChange::Promote(new), MemberChange::AddLearner(old)];
                if planted::is(Planted::SwapInTwoSteps) {
                    steps.remove(0);
                }
                seen.since_swap = Duration::ZERO;
                Change { steps, context: Note::Reason(new, reason).encode() }
            }
            Step::Promote(new) => {
                let context = Note::Reason(new, reason).encode();
                Change { steps: vec![MemberChange::Promote(new)], context }
            }
            Step::Demote(old) => {
                let context = Note::Reason(old, reason).encode();
                Change { steps: vec![MemberChange::AddLearner(old)], context }
            }
            Step::Forget(old) if replica.is_needed_by_shards(old) => return,
            Step::Forget(old) => forget(old, reason),
            Step::HandOver(new) => {
                seen.since_handover = Some(Duration::ZERO);
                events.tell(local, EventKind::PolicyStep, Index(0), &replica.name_of(new), reason);
                return replica.transfer(new);
            }
        };
        if let Err(error) = replica.change_members(&change) {
            tracing::debug!(%error, "a step of the policy has to wait");
        }
    }
}
