//! Determines which nodes no shard depends on. The root group removes only such nodes.
//!
//! The cluster-wide status table is not sufficient proof: a row may be stale, and a shard's leader
//! may be about to promote a node based on an old layout. Each shard's leader must therefore
//! confirm its voters, with a linearizable read of the root group and then of its shard. A leader
//! does this once per confirmation request, and a new leader repeats it.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role};
use quorate_api::{Api as _, Status};
use quorate_node::Node;
use quorate_node::planted::{self, PlantedBug};

use super::ShardHost;
use super::overview::{ClusterOverview, has_or_gets_vote};
use super::reconcile::track_first_seen;
use crate::member::Member;

#[derive(Default)]
pub(super) struct RemovalGate {
    /// Maps the number of each node that no shard appears to need to the root group's applied index
    /// at which that was first observed. Empty except on the root group's leader.
    unneeded: BTreeMap<u64, u64>,
}

impl RemovalGate {
    /// Tells the root group which nodes it can safely remove, and requests any missing voter
    /// confirmations from the shard leaders.
    pub(super) fn round(&mut self, machine: &ShardHost, overview: &ClusterOverview) {
        let skips_confirmation = planted::is(PlantedBug::RemovalOnStaleShard);
        let view = |shard| match overview.table.shards.get(&shard) {
            _ if skips_confirmation => Some(machine.best_known_status(overview, shard)),
            row => row.map(|row| Arc::clone(&row.status)),
        };
        let is_leader = overview.root.role == Role::Leader;
        let unneeded = overview
            .root
            .members
            .iter()
            .filter(|member| is_leader && !is_needed(overview, member, view));
        self.unneeded = track_first_seen(
            &self.unneeded,
            unneeded.map(|member| member.node),
            overview.root.applied,
        );
        let confirmations = overview
            .shards()
            .map(|shard| overview.table.shards.get(&shard).map_or(0, |row| row.confirmed));
        let confirmed =
            if skips_confirmation { u64::MAX } else { confirmations.min().unwrap_or(u64::MAX) };
        let released = self.unneeded.iter().filter(|(_, index)| **index <= confirmed);
        machine.root().release(released.map(|(node, _)| *node));
        let unconfirmed = self.unneeded.values().copied().filter(|index| *index > confirmed).max();
        if is_leader {
            machine.root().ask_to_confirm(unconfirmed.unwrap_or(0));
        }
    }
}

/// Returns true if any shard may still depend on the node `machine`. A member that should leave a
/// shard counts until it has left, because it may still be serving requests from other nodes.
fn is_needed(
    overview: &ClusterOverview,
    machine: &MemberStatus,
    view: impl Fn(ShardId) -> Option<Arc<Status>>,
) -> bool {
    let needs = |shard| {
        let Some(status) = view(shard) else { return true };
        let row = status.members.iter().find(|row| row.id == machine.id);
        match overview.wanted(machine, shard) {
            DesiredRole::Voter => true,
            DesiredRole::Learner => row.is_some_and(has_or_gets_vote),
            DesiredRole::Nothing => row.is_some(),
        }
    };
    overview.shards().any(needs)
        || overview.layout.split.iter().any(|plan| plan.machines.contains(&machine.id))
}

/// Reads the voters of the shard that `member` leads linearizably, and records them for the next
/// status report. Must not run concurrently with a membership change. Returns true on success.
pub(super) async fn confirm(machine: ShardHost, member: Member) -> bool {
    // Order matters: read the root group before the shard, so that every later membership change of
    // the shard is based on a root group state that is at least this recent.
    let Ok(overview) = machine.current_overview().await else { return false };
    let read_voters = |node: Node| async move {
        node.catch_up().await.ok()?;
        node.shard_report().voters
    };
    let Some(voters) = member.ask(read_voters).await.flatten() else { return false };
    machine.0.confirmed.borrow_mut().insert(member.shard(), (overview.root.applied, voters));
    true
}

#[cfg(test)]
mod tests {
    use super::super::votes::tests::{overview, table};
    use super::*;

    #[test]
    fn a_node_is_needed_until_it_is_certain_that_no_shard_depends_on_it() {
        for (placed, shard, expected) in [
            ("", Some("A b"), false),
            ("", Some("A b+"), true),
            ("", Some("A B"), true),
            ("", None, true),
            ("a b", Some("A"), true),
        ] {
            let overview = overview("A b", placed);
            let members = shard.map(table);
            let status = members.map(|members| Arc::new(Status { members, ..Status::default() }));
            let found = is_needed(&overview, &overview.root.members[1], |_| status.clone());
            assert_eq!(found, expected, "{placed:?} {shard:?}");
        }
    }
}
