//! Enforces the member policy. The leader tracks each member's health, asks the
//! [policy](super::policy) for the next step, such as replacing a failed voter, and executes that
//! step.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::EventKind;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{ConfigurationChange, Index, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::disk_state::DiskState;
use quorate_replica::frames::Frame;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member};

use super::policy::{
    ObservedMember, PolicyInput, REBALANCE_INTERVAL, ReplacementReason, Role, Step, decide,
};
use super::stalls::StallDetector;
use crate::cluster::events::EventLog;
use crate::cluster::health::Health;
use crate::cluster::health::gossip::Gossip;
use crate::cluster::membership::has_placement;
use crate::context::local::LocalNode;

/// How long the member policy refrains from transferring leadership after an operator has requested
/// a transfer.
const MANUAL_TRANSFER_HOLD: Duration = Duration::from_hours(1);

/// How long a member has continuously been in each state. A duration is `None` while the member is
/// not in that state.
#[derive(Clone, Copy, Debug, Default)]
struct HealthTimers {
    unreachable_for: Option<Duration>,
    caught_up_for: Option<Duration>,
    healthy_for: Option<Duration>,
    is_receiving_snapshot: bool,
    is_stalled: bool,
    /// A counter that increases while the member is unreachable or stalled, and decreases at the
    /// same rate while the member is healthy. It reaches its limit, `replace_after`, only if the
    /// member is failing most of the time.
    downtime: Duration,
}

impl HealthTimers {
    /// Returns the reason to replace this member, or `None` if the member does not count as failed.
    fn failure(&self, replace_after: Duration) -> Option<ReplacementReason> {
        if self.unreachable_for >= Some(replace_after) {
            Some(ReplacementReason::Unreachable)
        } else if self.downtime < replace_after {
            None
        } else if self.is_stalled {
            Some(ReplacementReason::Stalled)
        } else {
            self.unreachable_for.map(|_| ReplacementReason::Flapping)
        }
    }
}

/// The leader's observations of member health in its current term. A new leader starts from zero.
#[derive(Debug, Default)]
pub(crate) struct HealthTracker {
    /// The time of the last observation, while a member policy is set.
    at: Option<Mono>,
    members: BTreeMap<NodeId, HealthTimers>,
    since_swap: Duration,
    /// The time since the policy last attempted a leadership transfer. Attempts are rate-limited,
    /// because a failed transfer delays writes.
    since_transfer: Option<Duration>,
}

/// When an operator last requested a leadership transfer.
#[derive(Debug, Default)]
pub(crate) struct ManualTransfer(Option<Mono>);

/// True if `node` is a learner that waits for promotion, but the member policy already has enough
/// voters or excludes the learner's zone.
pub(crate) fn is_spare(replica: &Replica, node: NodeId) -> bool {
    let members = replica.members();
    let configuration = replica.configuration();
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

/// Builds the membership change that removes a non-voting member and allows its name to be reused.
pub(super) fn forget(node: NodeId, reason: String) -> ConfigurationChange {
    let context = ConfChangeMetadata::Forgotten(node, reason).encode();
    ConfigurationChange { steps: vec![MemberChange::Remove(node)], context }
}

impl ManualTransfer {
    /// Notifies all members that an operator has requested a leadership transfer, so that the next
    /// leader does not undo the transfer to satisfy the member policy.
    pub(crate) fn announce(&mut self, replica: &Replica) {
        if replica.members().policy().is_some() {
            self.record(replica.now());
            for (node, _) in replica.members().iter().filter(|(node, _)| *node != replica.node()) {
                replica.send_frame(node, LinkKind::Control, &Frame::LeaderChosen);
            }
        }
    }

    pub(crate) fn record(&mut self, now: Mono) {
        self.0 = Some(now);
    }
}

impl HealthTracker {
    /// How long `node` has been unreachable. Returns `None` unless the member policy allows another
    /// node to replace it.
    pub(super) fn replaceable_downtime(&self, replica: &Replica, node: NodeId) -> Option<Duration> {
        let members = replica.members();
        let policy = members.policy()?;
        role(replica, node, members.get(node)?)?;
        self.members.get(&node)?.unreachable_for.filter(|time| *time >= policy.replace_after)
    }

    /// The members that the policy should replace, with the reason for each. Empty unless a
    /// majority responds, because the leader itself may be partitioned.
    pub(crate) fn failed(&self, replica: &Replica) -> BTreeMap<u64, String> {
        let Some(policy) = replica.members().policy() else { return BTreeMap::new() };
        let responds =
            |node| self.members.get(&node).is_some_and(|it| it.unreachable_for.is_none());
        if !replica.configuration().has_quorum(responds) {
            return BTreeMap::new();
        }
        let failed = replica.members().iter().filter_map(|(node, member)| {
            role(replica, node, member)?;
            let failure = self.members.get(&node)?.failure(policy.replace_after)?;
            Some((node.0, failure.describe(&member.name, policy)))
        });
        failed.collect()
    }

    /// Updates the leader's health timers for each member. Called on each tick.
    pub(crate) fn observe(&mut self, replica: &Replica, health: &Health, stalls: &StallDetector) {
        let Some((group, policy)) = replica.group().zip(replica.members().policy()) else {
            *self = Self::default();
            return;
        };
        let (gossip, now) = (&health.gossip, replica.now());
        // Cap the elapsed time, so that a pause of the leader's process does not count as downtime
        // of the other members.
        let elapsed =
            now.since(self.at.replace(now).unwrap_or(now)).min(replica.election_timeout());
        let advance = |time: Option<Duration>| time.map_or(Duration::ZERO, |time| time + elapsed);
        self.since_swap += elapsed;
        self.since_transfer = self.since_transfer.map(|time| time + elapsed);
        let before = std::mem::take(&mut self.members);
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
            let is_own = node == replica.node();
            let previous = before.get(&node).copied().unwrap_or_default();
            let responds = replica.is_reachable(node) && (progress.active || progress.snapshot);
            let is_stalled = (is_own || responds) && is_stalled(node);
            let keeps_up = !is_stalled && (is_own || (responds && group.has_caught_up(&progress)));
            let has_failed = previous.is_stalled || previous.unreachable_for.is_some();
            let downtime = if has_failed && has_healthy_majority {
                previous.downtime + elapsed
            } else {
                previous.downtime.saturating_sub(elapsed)
            };
            // A spare counts as reliable only when its downtime counter is back at zero. Otherwise
            // a flapping node would be promoted again to balance the zones.
            let is_reliable = downtime.is_zero() || replica.configuration().is_voter(node);
            let is_healthy = responds
                && is_reliable
                && !is_stalled
                && !gossip.has_untrusted_clock(node)
                && gossip.disk(node).state() == DiskState::Healthy;
            let timers = HealthTimers {
                unreachable_for: (!is_own && !responds).then(|| advance(previous.unreachable_for)),
                caught_up_for: keeps_up.then(|| advance(previous.caught_up_for)),
                healthy_for: is_healthy.then(|| advance(previous.healthy_for)),
                is_receiving_snapshot: progress.snapshot,
                is_stalled,
                downtime: downtime.min(policy.replace_after),
            };
            self.members.insert(node, timers);
        }
    }

    /// Collects the policy's inputs. Returns `None` while a membership change is in progress.
    fn policy_input<'a>(
        &self,
        replica: &'a Replica,
        gossip: &Gossip,
        manual: &ManualTransfer,
    ) -> Option<PolicyInput<'a>> {
        let members = replica.members();
        if replica.is_changing_members() {
            return None;
        }
        let observed = members.iter().filter_map(|(node, member)| {
            let timers = self.members.get(&node)?;
            let failure = timers.failure(members.policy()?.replace_after);
            let HealthTimers {
                unreachable_for,
                caught_up_for,
                healthy_for,
                is_receiving_snapshot,
                ..
            } = *timers;
            let name = member.name.as_str();
            let zone = members.zone(node);
            let role = role(replica, node, member)?;
            Some(ObservedMember {
                node,
                name,
                zone,
                role,
                failure,
                unreachable_for,
                caught_up_for,
                healthy_for,
                is_receiving_snapshot,
                has_broken_link: gossip.machines.compare_links(replica, node).is_lt(),
            })
        });
        let is_chosen = manual.0.is_some_and(|at| replica.now().since(at) < MANUAL_TRANSFER_HOLD);
        Some(PolicyInput {
            policy: members.policy()?,
            leader: replica.node(),
            members: observed.collect(),
            since_swap: self.since_swap,
            may_shrink: has_placement(replica),
            may_transfer: !is_chosen
                && self.since_transfer.is_none_or(|it| it >= REBALANCE_INTERVAL),
        })
    }

    /// Executes the member policy's next step, if one is due.
    pub(crate) fn step(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip: &Gossip,
        manual: &ManualTransfer,
        events: &mut EventLog,
    ) {
        let policy_input = self.policy_input(replica, gossip, manual);
        let Some((step, reason)) = policy_input.and_then(|it| decide(&it)) else { return };
        let change = match step {
            Step::Swap { old, new } => {
                assert_ne!(old, replica.node(), "the policy never swaps out the leader");
                let mut steps = vec![MemberChange::Promote(new), MemberChange::AddLearner(old)];
                if planted::is(PlantedBug::SwapInTwoSteps) {
                    steps.remove(0);
                }
                self.since_swap = Duration::ZERO;
                ConfigurationChange {
                    steps,
                    context: ConfChangeMetadata::Reason(new, reason).encode(),
                }
            }
            Step::Promote(new) => {
                let context = ConfChangeMetadata::Reason(new, reason).encode();
                ConfigurationChange { steps: vec![MemberChange::Promote(new)], context }
            }
            Step::Demote(old) => {
                assert_ne!(old, replica.node(), "the policy never demotes the leader");
                let context = ConfChangeMetadata::Reason(old, reason).encode();
                ConfigurationChange { steps: vec![MemberChange::AddLearner(old)], context }
            }
            Step::Forget(old) if replica.is_needed_by_shards(old) => return,
            Step::Forget(old) => forget(old, reason),
            Step::TransferLeadership(new) => {
                assert_ne!(new, replica.node(), "the leader can't be its own transfer target");
                self.since_transfer = Some(Duration::ZERO);
                events.tell(local, EventKind::PolicyStep, Index(0), &replica.name_of(new), reason);
                replica.transfer(new);
                return;
            }
        };
        if let Err(error) = replica.change_members(&change) {
            tracing::debug!(%error, "a step of the policy has to wait");
        }
    }
}
