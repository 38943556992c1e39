//! Keeps the number of voters that [`Builder::bootstrap_expect`](crate::Builder::bootstrap_expect)
//! specifies.
//!
//! All instances of an application run the same code, and instances come and go. If each instance
//! became a voter, terminated instances would soon be the majority of the voters.

use quorate_api::{Consistency, MemberPolicy, Status};

use crate::error::Error;
use crate::store::Store;

/// Sets a member policy for `count` voters, unless the cluster has a policy. Called once, when a
/// new node has joined a cluster that `count` nodes have bootstrapped.
pub(crate) async fn keep(store: &Store, count: usize) -> Result<(), Error> {
    let policy = MemberPolicy { voters: count, ..MemberPolicy::default() };
    if policy.check().is_err() {
        // No policy can maintain an even number of voters.
        return Ok(());
    }
    // The read makes the node catch up, so that its status includes an existing policy.
    store.consistency(Consistency::Linearizable).command(["EXISTS", ""]).await?;
    let mut status = store.status().await?;
    if status.policy.is_none() {
        // An operator may have added voters to a cluster that an earlier release created without a
        // policy, so the policy may need more than `count` voters.
        let others = status.members.iter().filter(|it| it.voter && it.node != status.node).count();
        let voters = count.max(others.saturating_sub(1) | 1);
        store.set_member_policy(Some(MemberPolicy { voters, ..policy })).await?;
        status = store.wait_until(|status| status.policy.is_some()).await?;
    }
    if has_excess_vote(&status, count) {
        store.demote_member(&status.id).await?;
        // The policy turns a promoted learner into a spare.
        store.promote_member(&status.id).await?;
    }
    Ok(())
}

/// Returns true if this node has joined before there was a policy, and has therefore got a vote
/// that the policy would have withheld.
fn has_excess_vote(status: &Status, initial_members: usize) -> bool {
    let voters = || status.members.iter().filter(|member| member.voter);
    let is_replacing = voters().any(|member| member.wish.replaces().is_some());
    status.node > initial_members as u64
        && voters().any(|member| member.node == status.node)
        && status.policy.as_ref().is_some_and(|policy| voters().count() > policy.voters)
        && !is_replacing
}
