//! Carries out membership changes and leadership transfers in the shards that this node leads.

use std::time::Duration;

use quorate_api::status::{MemberStatus, Role};
use quorate_api::{AdminReply, AdminRequest, Api as _, Caution, Error, Status};
use quorate_node::Node;
use quorate_node::planted::{self, Planted};

use super::Machine;
use super::votes::{Step, next_step};
use crate::member::Member;

/// How long the learner of a removed node stays in the shard. The node replies to its clients' last
/// writes when it applies them, and receives no entries after its removal.
const LAST_REPLIES: Duration = Duration::from_secs(1);

/// Makes the next membership change of `member`'s shard. Returns false if the change failed.
pub(super) async fn take_next_step(machine: Machine, member: Member) -> bool {
    // Order matters: a node joins the root before it joins a shard. So if a node is in the report,
    // but not in a root that is current after the report, it has left.
    let report = member.report();
    if !planted::is(Planted::RemovalOnStaleRoot) && machine.root().catch_up().await.is_err() {
        return false;
    }
    let overview = machine.overview();
    let Some((step, row)) = next_step(&overview, member.shard(), &report) else { return true };
    let row = row.clone();
    if step == Step::Remove && row.alive && !row.voter {
        machine.0.env.clock.sleep(LAST_REPLIES).await;
    }
    let changing = member.ask(move |node| async move {
        // If the report is outdated, the next round decides again.
        !still_leads(&node, &report.status) || has_succeeded(&apply(&node, step, row).await)
    });
    changing.await.unwrap_or_default()
}

/// True if `node` is the leader, and its members still have the roles in `reported`.
fn still_leads(node: &Node, reported: &Status) -> bool {
    let status = node.status();
    let role = |row: &MemberStatus| (row.node, row.voter, row.wish, row.leader);
    status.role == Role::Leader
        && !node.is_swapping_voters()
        && status.members.iter().map(role).eq(reported.members.iter().map(role))
}

/// The shard refuses a step that would leave no reachable majority.
async fn apply(node: &Node, step: Step, row: MemberStatus) -> Result<AdminReply, Error> {
    let (member, caution) = (row.id, Caution::KeepMajority);
    let request = match step {
        // The next leader takes the step.
        Step::SwapWith(_) | Step::Demote if row.leader => AdminRequest::Transfer { to: None },
        Step::SwapWith(new) => return node.swap_voter(row.node, new).await,
        Step::Promote => AdminRequest::Promote { member },
        Step::Demote => AdminRequest::Demote { member, caution },
        Step::Remove => AdminRequest::Leave { member, caution },
    };
    node.administer(request).await
}

/// Transfers the leadership of `member`'s shard. Returns false if the transfer failed.
pub(super) async fn transfer_leadership(member: Member, to: String) -> bool {
    let transferring = member.ask(move |node| async move {
        // The target may have begun to shut down since it was chosen. Only a leader has successors.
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
