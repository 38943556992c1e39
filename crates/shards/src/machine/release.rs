//! Finds the machines that no shard needs. The root removes no others.
//!
//! The table only suggests that. A row may be old, and a shard's leader may be about to give a vote
//! by an old wish. So each leader has to confirm its voters: it reads the root, and then its shard.
//! That happens once for each question, and for each leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role};
use quorate_api::{Api as _, Status};
use quorate_node::Node;
use quorate_node::planted::{self, Planted};

use super::Machine;
use super::overview::{ClusterOverview, has_or_gets_vote};
use super::reconcile::since;
use crate::member::Member;

#[derive(Default)]
pub(super) struct Release {
    /// On the root's leader: since which of its entries the table needs each machine no more.
    unneeded: BTreeMap<u64, u64>,
}

impl Release {
    /// Tells the root which of its members it may remove.
    pub(super) fn round(&mut self, machine: &Machine, overview: &ClusterOverview) {
        let is_trusting = planted::is(Planted::RemovalOnStaleShard);
        let view = |shard| match overview.table.shards.get(&shard) {
            _ if is_trusting => Some(machine.known(overview, shard)),
            row => row.map(|row| Arc::clone(&row.status)),
        };
        let leads = overview.root.role == Role::Leader;
        let unneeded =
            overview.root.members.iter().filter(|it| leads && !is_needed(overview, it, view));
        self.unneeded = since(&self.unneeded, unneeded.map(|it| it.node), overview.root.applied);
        let each =
            overview.shards().map(|it| overview.table.shards.get(&it).map_or(0, |it| it.confirmed));
        let confirmed = each.min().filter(|_| !is_trusting).unwrap_or(u64::MAX);
        let released = self.unneeded.iter().filter(|(_, index)| **index <= confirmed);
        machine.root().release(released.map(|(node, _)| *node));
        let open = self.unneeded.values().copied().filter(|index| *index > confirmed).max();
        if leads {
            machine.root().ask_to_confirm(open.unwrap_or(0));
        }
    }
}

/// True unless all shards can do without `machine`. A member that is to leave must have done so,
/// because it may still answer for other machines.
fn is_needed(
    overview: &ClusterOverview,
    machine: &MemberStatus,
    view: impl Fn(ShardId) -> Option<Arc<Status>>,
) -> bool {
    let needs = |shard| {
        let Some(status) = view(shard) else { return true };
        let row = status.members.iter().find(|row| row.id == machine.id);
        match overview.wanted(machine, shard) {
            Wanted::Voter => true,
            Wanted::Learner => row.is_some_and(has_or_gets_vote),
            Wanted::Nothing => row.is_some(),
        }
    };
    overview.shards().any(needs)
        || overview.layout.split.iter().any(|it| it.machines.contains(&machine.id))
}

/// Confirms the voters of the shard that `member` leads. No change of them may be under way.
pub(super) async fn confirm(machine: Machine, member: Member) -> bool {
    // Order matters: each later change of the shard follows a root that is at least so far.
    let Ok(overview) = machine.current_overview().await else { return false };
    let current = |node: Node| async move {
        node.catch_up().await.ok()?;
        node.shard_report().voters
    };
    let Some(voters) = member.ask(current).await.flatten() else { return false };
    machine.0.confirmed.borrow_mut().insert(member.shard(), (overview.root.applied, voters));
    true
}

#[cfg(test)]
mod tests {
    use super::super::votes::tests::{overview, table};
    use super::*;

    #[test]
    fn a_machine_is_needed_until_it_is_known_to_have_nothing_that_a_shard_needs() {
        for (placed, shard, expected) in [
            ("", Some("A b"), false),
            ("", Some("A b+"), true),
            ("", Some("A B"), true),
            ("", None, true),
            ("a b", Some("A"), true),
        ] {
            let (overview, members) = (overview("A b", placed), shard.map(table));
            let status = members.map(|members| Arc::new(Status { members, ..Status::default() }));
            let found = is_needed(&overview, &overview.root.members[1], |_| status.clone());
            assert_eq!(found, expected, "{placed:?} {shard:?}");
        }
    }
}
