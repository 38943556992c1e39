//! The lifecycle of this node's member of a shard (`docs/decisions/0078`).
//!
//! A member's [`State`] follows from its directory and its thread, and the cluster's [`Demand`]
//! from the root's layout. [`next_action`] compares the two. No progress is stored, so a node that
//! restarts at any step continues from what is on its disk.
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

use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::{ShardReport, SplitWish};

use super::overview::{ClusterOverview, has_or_gets_vote};

/// The state of this node's member of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The shard has no directory.
    Absent,
    /// The member is opening its directory.
    Loading,
    /// The member has no node number, so no group depends on it.
    Unregistered,
    /// The member has a node number but no vote. It may have no data yet.
    Learner,
    /// The member has a vote or a pending promotion, according to its own state or its leader.
    Voter,
    /// The member serves no more requests, and asks to be removed.
    Retiring,
    /// The group has told the member that it was removed, and the member has stopped.
    Removed,
    /// The member could not start, or has stopped because of an error.
    Failed,
    /// The directory is being deleted.
    Deleting,
}

/// What the cluster wants this node to have of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// A voter or a learner of the shard.
    Member,
    /// A learner of the split that creates the shard.
    SplitLearner,
    /// An existing member stays, but none is created: the root is behind, or a move is queued.
    Keep,
    /// No member.
    Nothing,
    /// The directory belongs to a split that was cancelled, so its group will never exist.
    Void,
}

/// A transition that the node itself starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Join,
    JoinSplit,
    /// Retires the member. An unregistered member is deleted at once.
    Leave,
    /// Deletes a member that has no group.
    Discard,
    /// Deletes a member that its group has removed.
    Delete,
    StopProcess,
}

/// The root's demand alone never deletes a registered member of an existing group, because the
/// group may still need its vote. A removed member is deleted even if the shard is wanted here
/// again: its node number is used up, so a new member must join.
pub(super) fn next_action(state: State, demand: Demand) -> Option<Action> {
    match (state, demand) {
        (State::Failed, _) => Some(Action::StopProcess),
        (State::Removed, _) => Some(Action::Delete),
        (State::Absent, Demand::Member) => Some(Action::Join),
        (State::Absent, Demand::SplitLearner) => Some(Action::JoinSplit),
        (State::Unregistered | State::Learner | State::Voter, Demand::Void) => {
            Some(Action::Discard)
        }
        (State::Unregistered | State::Learner, Demand::Nothing) => Some(Action::Leave),
        (State::Voter, Demand::Nothing) if planted::is(Planted::DropsOnRootsWish) => {
            Some(Action::Discard)
        }
        (State::Absent | State::Loading | State::Voter | State::Retiring | State::Deleting, _)
        | (_, Demand::Member | Demand::SplitLearner | Demand::Keep) => None,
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
        // A member that replays its log may not know of its vote yet.
        let row = overview.table.shards.get(&shard);
        let is_listed_as_voter =
            row.is_none_or(|row| row.member(&own.id).is_some_and(has_or_gets_vote));
        let votes = own.members.iter().any(|it| it.node == own.node && has_or_gets_vote(it));
        if is_listed_as_voter || votes {
            Self::Voter
        } else if own.node == 0 {
            Self::Unregistered
        } else {
            Self::Learner
        }
    }
}

impl Demand {
    /// The demand for `shard`. `report` describes this node's member, if it has one.
    pub(super) fn of(
        overview: &ClusterOverview,
        shard: ShardId,
        report: Option<&ShardReport>,
    ) -> Self {
        let (layout, name) = (&overview.layout, &overview.root.id);
        if layout.version == 0 {
            return Self::Keep;
        }
        if report.is_some_and(|report| has_no_group(overview, shard, report)) {
            return Self::Void;
        }
        if !overview.has_shard(shard) {
            let plan = layout.split.as_ref().filter(|_| layout.wish == SplitWish::GoOn);
            let is_planned = plan.is_some_and(|it| it.child == shard && it.machines.contains(name));
            return if is_planned { Self::SplitLearner } else { Self::Keep };
        }
        match overview.own(shard) {
            Some(Wanted::Voter | Wanted::Learner) => Self::Member,
            Some(Wanted::Nothing) if !overview.is_coming(shard, name) => Self::Nothing,
            Some(Wanted::Nothing) | None => Self::Keep,
        }
    }
}

/// True if the member is not, and will never be, a member of a shard in the layout.
fn has_no_group(overview: &ClusterOverview, shard: ShardId, report: &ShardReport) -> bool {
    let layout = &overview.layout;
    let plan = layout.split.as_ref().filter(|_| layout.wish != SplitWish::Adopt);
    match report.origin {
        Some(split) => {
            !layout.made_by.contains(&split) && plan.is_none_or(|plan| plan.number != split)
        }
        // A directory that was created in advance, or only partly before a crash, has no data.
        None => report.status.node == 0 && !overview.has_shard(shard),
    }
}
