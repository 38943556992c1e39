//! The lifecycle of this node's member of a shard (`docs/design/shards.md`).
//!
//! A member's [`State`] is derived from its directory and its thread. The desired state,
//! [`DesiredState`], is derived from the root group's layout. [`next_action`] compares the two. No
//! progress is stored, so a node that restarts at any step continues from the files on its disk.
//!
//! ```text
//! Absent -> Loading -> Unregistered -> Learner <-> Voter
//!   ^                       |             |
//!   |                       |          Retiring
//!   |                       v             v
//!   +------------------- Deleting <--- Removed
//! ```
//!
//! After a restart, `Loading` leads to the state that is on disk. The shard's leader registers,
//! promotes, demotes and removes members, also while their nodes are down. A registered member that
//! no leader reaches therefore repeats its join request, and either reconnects or becomes
//! `Removed`.

use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;
use quorate_node::planted::{self, PlantedBug};
use quorate_node::shards::{ShardReport, SplitDecision};

use super::overview::{ClusterOverview, has_or_gets_vote};

/// The state of this node's member of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// This node has no directory for the shard.
    Absent,
    /// The member is opening its directory.
    Loading,
    /// The shard's leader has not assigned the member a Raft node ID yet, so the group does not
    /// depend on the member.
    Unregistered,
    /// The member has joined the Raft group, but does not vote. It may have no data yet.
    Learner,
    /// The member has a vote or a pending promotion, according to its own state or its leader.
    Voter,
    /// The member has stopped serving client requests, and is asking its shard to remove it.
    Retiring,
    /// The group has told the member that it was removed, and the member has stopped.
    Removed,
    /// The member could not start, or has stopped because of an error.
    Failed,
    /// The member's directory is being deleted.
    Deleting,
}

/// The desired state of one shard on this node, according to the root group's layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DesiredState {
    /// The node should be a voter or a learner of the shard.
    Member,
    /// A split is creating the shard, and the node should copy the parent group as a learner.
    SplitLearner,
    /// The node keeps an existing member, but does not create one. This applies while the local
    /// layout may be stale, or a move of the shard to this node is queued.
    Keep,
    /// The node should not have a member of the shard.
    Nothing,
    /// The directory belongs to a split that was cancelled, so its group will never exist.
    Orphaned,
}

/// A lifecycle transition that this node starts for one of its shard members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Join,
    JoinSplit,
    /// Makes the member stop serving and leave its shard. A member that has not joined the Raft
    /// group yet is deleted immediately.
    Leave,
    /// Deletes a member whose Raft group will never exist, for example after a cancelled split.
    Discard,
    /// Deletes a member that its group has removed.
    Delete,
    StopProcess,
}

/// Returns the action that moves a member from `state` toward the desired state `demand`.
///
/// The layout alone never causes a registered member of an existing group to be deleted, because
/// the group may still need the member's vote. A removed member is deleted even if the shard is
/// assigned to this node again: Raft node IDs are never reused, so a new member must join.
pub(super) fn next_action(state: State, demand: DesiredState) -> Option<Action> {
    match (state, demand) {
        (State::Failed, _) => Some(Action::StopProcess),
        (State::Removed, _) => Some(Action::Delete),
        (State::Absent, DesiredState::Member) => Some(Action::Join),
        (State::Absent, DesiredState::SplitLearner) => Some(Action::JoinSplit),
        (State::Unregistered | State::Learner | State::Voter, DesiredState::Orphaned) => {
            Some(Action::Discard)
        }
        (State::Unregistered | State::Learner, DesiredState::Nothing) => Some(Action::Leave),
        (State::Voter, DesiredState::Nothing) if planted::is(PlantedBug::DropsOnRootsWish) => {
            Some(Action::Discard)
        }
        (State::Absent | State::Loading | State::Voter | State::Retiring | State::Deleting, _)
        | (_, DesiredState::Member | DesiredState::SplitLearner | DesiredState::Keep) => None,
    }
}

impl State {
    /// The state of a running member of `shard` that has not retired.
    pub(super) fn of_running(
        overview: &ClusterOverview,
        shard: ShardId,
        report: &ShardReport,
    ) -> Self {
        let own = &report.status;
        // A member that is replaying its log may not know yet that it is a voter, so also consult
        // the cluster-wide status table.
        let row = overview.table.shards.get(&shard);
        let is_listed_as_voter =
            row.is_none_or(|row| row.member(&own.id).is_some_and(has_or_gets_vote));
        let votes =
            own.members.iter().any(|member| member.node == own.node && has_or_gets_vote(member));
        if is_listed_as_voter || votes {
            Self::Voter
        } else if own.node == 0 {
            Self::Unregistered
        } else {
            Self::Learner
        }
    }
}

impl DesiredState {
    /// Returns the desired state of `shard` on this node. `report` describes the local member, if
    /// there is one.
    pub(super) fn of(
        overview: &ClusterOverview,
        shard: ShardId,
        report: Option<&ShardReport>,
    ) -> Self {
        let layout = &overview.layout;
        let name = &overview.root.id;
        if layout.version == 0 {
            return Self::Keep;
        }
        if report.is_some_and(|report| has_no_group(overview, shard, report)) {
            return Self::Orphaned;
        }
        if !overview.has_shard(shard) {
            let is_planned = layout.wish == SplitDecision::GoOn
                && layout
                    .split
                    .as_ref()
                    .is_some_and(|plan| plan.child == shard && plan.machines.contains(name));
            return if is_planned { Self::SplitLearner } else { Self::Keep };
        }
        match overview.own_role(shard) {
            Some(DesiredRole::Voter | DesiredRole::Learner) => Self::Member,
            Some(DesiredRole::Nothing) if !overview.has_queued_move_to(shard, name) => {
                Self::Nothing
            }
            Some(DesiredRole::Nothing) | None => Self::Keep,
        }
    }
}

/// True if the member is not, and will never be, a member of a shard in the layout.
fn has_no_group(overview: &ClusterOverview, shard: ShardId, report: &ShardReport) -> bool {
    let layout = &overview.layout;
    let plan = if layout.wish == SplitDecision::Adopt { None } else { layout.split.as_ref() };
    match report.origin {
        Some(split) => {
            !layout.made_by.contains(&split) && plan.is_none_or(|plan| plan.number != split)
        }
        // A directory that was created in advance, or only partly before a crash, has no data.
        None => report.status.node == 0 && !overview.has_shard(shard),
    }
}
