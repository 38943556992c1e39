//! Carries out membership changes and leadership transfers in the shards that this node leads.

use std::time::Duration;

use quorate_api::status::{MemberStatus, Role};
use quorate_api::{AdminReply, AdminRequest, Api as _, Error, QuorumCheck, Status};
use quorate_node::Node;
use quorate_node::planted::{self, PlantedBug};

use super::ShardHost;
use super::votes::{MembershipStep, next_step};
use crate::member::Member;

/// How long a shard's leader waits before removing a reachable learner. The learner's node replies
/// to its clients' last writes only when it applies them, and it receives no entries after the
/// removal.
const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Makes the next membership change of `member`'s shard. Returns false if the change failed.
pub(super) async fn take_next_step(machine: ShardHost, member: Member) -> bool {
    // Order matters: read the shard's report before the linearizable read of the root group. A node
    // joins the root group before any shard, so a node that is in the report but missing from the
    // root group afterwards must have left the cluster.
    let report = member.report();
    if !planted::is(PlantedBug::RemovalOnStaleRoot) && machine.root().catch_up().await.is_err() {
        return false;
    }
    let overview = machine.overview();
    let Some((step, row)) = next_step(&overview, member.shard(), &report) else { return true };
    let row = row.clone();
    if step == MembershipStep::Remove && row.alive && !row.voter {
        machine.0.env.clock.sleep(REMOVAL_GRACE_PERIOD).await;
    }
    let changing = member.ask(move |node| async move {
        // Skip the change if leadership or membership has changed since the report. The reconciler
        // decides again in its next round.
        !still_leads(&node, &report.status) || has_succeeded(&apply(&node, step, row).await)
    });
    changing.await.unwrap_or_default()
}

/// Returns true if `node` still leads its shard, and the shard's members still have the roles
/// listed in `reported`.
fn still_leads(node: &Node, reported: &Status) -> bool {
    let status = node.status();
    let role = |row: &MemberStatus| (row.node, row.voter, row.wish, row.leader);
    status.role == Role::Leader
        && !node.is_swapping_voters()
        && status.members.iter().map(role).eq(reported.members.iter().map(role))
}

/// Applies the membership change `step` to the member `row`. The shard rejects a change that would
/// leave it without a reachable majority.
async fn apply(node: &Node, step: MembershipStep, row: MemberStatus) -> Result<AdminReply, Error> {
    let member = row.id;
    let quorum_check = QuorumCheck::KeepMajority;
    let request = match step {
        // A leader that must lose its vote transfers leadership first, and the new leader then
        // makes the change.
        MembershipStep::SwapWith(_) | MembershipStep::Demote if row.leader => {
            AdminRequest::Transfer { to: None }
        }
        MembershipStep::SwapWith(new) => return node.swap_voter(row.node, new).await,
        MembershipStep::Promote => AdminRequest::Promote { member },
        MembershipStep::Demote => AdminRequest::Demote { member, quorum_check },
        MembershipStep::Remove => AdminRequest::Leave { member, quorum_check },
    };
    node.administer(request).await
}

/// Transfers the leadership of `member`'s shard. Returns false if the transfer failed.
pub(super) async fn transfer_leadership(member: Member, to: String) -> bool {
    let transferring = member.ask(move |node| async move {
        // Skip the transfer if the target is no longer eligible, for example because it is shutting
        // down. `successors` is also empty if this member is no longer the leader.
        !node.shard_report().successors.contains(&to)
            || has_succeeded(&node.administer(AdminRequest::Transfer { to: Some(to) }).await)
    });
    transferring.await.unwrap_or_default()
}

fn has_succeeded(outcome: &Result<AdminReply, Error>) -> bool {
    let is_done = *outcome == Ok(AdminReply::Done);
    if !is_done {
        tracing::debug!(?outcome, "a change of the shard has to wait");
    }
    is_done
}
