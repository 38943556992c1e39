//! Removes a node from a sharded cluster, and demotes or promotes a node. A node's process exits
//! when the root group removes it, so the node must give up its votes in the shards first.
//!
//! While every node stores every shard, the node is first demoted to a learner. If the caller fails
//! after that step, the request can safely be repeated. Once shards are placed on specific nodes,
//! the node is marked as leaving in the layout instead. The root group's leader then moves the
//! node's replicas away and removes the node.

use std::time::Duration;

use quorate_api::error::cause::Cause;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error, QuorumCheck};
use quorate_node::shards::Layout;

use super::ShardHost;
use super::overview::ClusterOverview;
use super::placement::Eligibility;
use crate::member::REPORT_EVERY;

/// How long a removal request waits for the shards to release the node. Each shard may have to
/// transfer its leadership first.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

type AdminResult = Result<AdminReply, Error>;

/// Removes the node `member` gracefully. With [`QuorumCheck::Force`], falls back to removing the
/// node directly from the root group if the graceful removal fails.
pub(super) async fn remove(
    machine: ShardHost,
    member: String,
    quorum_check: QuorumCheck,
) -> AdminResult {
    let outcome = remove_gracefully(&machine, &member).await;
    let has_failed = matches!(outcome, Ok(AdminReply::Refused(_)) | Err(Error::NotApplied { .. }));
    let overview = machine.overview();
    let is_still_placed = overview.has_placement() && overview.machine(&member).is_some();
    if quorum_check == QuorumCheck::Force && (has_failed || (outcome.is_err() && is_still_placed)) {
        return machine.root().administer(AdminRequest::Leave { member, quorum_check }).await;
    }
    outcome
}

async fn remove_gracefully(machine: &ShardHost, member: &str) -> AdminResult {
    let clock = &machine.0.env.clock;
    let quorum_check = QuorumCheck::KeepMajority;
    let leave = || {
        machine.root().administer(AdminRequest::Leave { member: member.to_owned(), quorum_check })
    };
    match leave().await {
        Err(error) if Cause::VoterInShard.is_cause_of(&error) => {}
        outcome => return outcome,
    }
    if machine.current_overview().await?.has_placement() {
        return decommission(machine, member).await;
    }
    match machine
        .root()
        .administer(AdminRequest::Demote { member: member.to_owned(), quorum_check })
        .await
    {
        Ok(AdminReply::Done) => {}
        outcome => return outcome,
    }
    let deadline = clock.now() + REMOVAL_TIMEOUT;
    loop {
        clock.sleep(REPORT_EVERY).await;
        match leave().await {
            Err(Error::NotApplied { .. }) if clock.now() < deadline => {}
            Err(Error::NotApplied { reason, .. }) => {
                return Ok(AdminReply::Refused(format!(
                    "{member} is a learner now, but has not been removed: {reason}. A shard can \
                     only demote a voter when a majority is reachable and its other voters have \
                     caught up: check `quorate shard list`, and retry"
                )));
            }
            outcome => return outcome,
        }
    }
}

/// Marks the node `member` as leaving, and waits for the root group's leader to move the node's
/// replicas away and remove the node.
async fn decommission(machine: &ShardHost, member: &str) -> AdminResult {
    let mark_leaving = |overview: &ClusterOverview| {
        let mut next = Layout::clone(&overview.layout);
        if let Some(row) =
            overview.machine(member).filter(|node| !next.leaving.contains(&node.node))
        {
            check_replacement_capacity(overview, &row.id)?;
            next.leaving.push(row.node);
        }
        Ok(next)
    };
    match machine.change_layout(mark_leaving).await? {
        AdminReply::Done => {}
        refusal => return Ok(refusal),
    }
    let clock = &machine.0.env.clock;
    let deadline = clock.now() + REMOVAL_TIMEOUT;
    while clock.now() < deadline {
        clock.sleep(REPORT_EVERY).await;
        if machine.overview().machine(member).is_none() {
            return Ok(AdminReply::Done);
        }
    }
    Err(Error::unknown(format!(
        "{member} is being drained, and will be removed when its shards have moved to other nodes: \
         see `quorate shard list`. Keep it running until then"
    )))
}

/// Checks that every shard in which the node `name` votes can move off that node, given the
/// capacity of the other nodes.
fn check_replacement_capacity(overview: &ClusterOverview, name: &str) -> Result<(), String> {
    let mut cluster = overview.cluster();
    if let Some(host) = cluster.hosts.get_mut(name) {
        host.eligibility = Eligibility::Leaving(String::new());
    }
    cluster.repair();
    cluster.obstacle(|node| node == name).map_or(Ok(()), Err)
}

/// Checks that the node `name` has the capacity to be a learner, which stores every shard. A
/// learner that reached its limits would block writes in all shards.
fn check_learner_capacity(overview: &ClusterOverview, name: &str) -> Result<(), String> {
    let Some(lack) = overview.cluster().learner_rejection_reason(name) else { return Ok(()) };
    Err(format!(
        "a learner stores a copy of every shard, but {name} {lack}: free up space, or remove the \
         node with `quorate member remove {name}`"
    ))
}

/// Demotes the node `member` to a learner. A learner stores every shard but votes in none, so the
/// node needs capacity for all shards, and the other nodes need capacity to replace it as a voter.
pub(super) async fn demote(
    machine: ShardHost,
    member: String,
    quorum_check: QuorumCheck,
) -> AdminResult {
    let overview = machine.overview();
    let check = |name| {
        check_replacement_capacity(&overview, name)
            .and_then(|()| check_learner_capacity(&overview, name))
    };
    if overview.has_placement()
        && quorum_check != QuorumCheck::Force
        && let Some(row) = overview.machine(&member)
        && let Err(why) = check(row.id.as_str())
    {
        return Ok(AdminReply::Refused(why));
    }
    machine.root().administer(AdminRequest::Demote { member, quorum_check }).await
}

/// Promotes the node `member` to a voter. If the node's replicas are being moved away for a
/// removal, cancels the removal instead.
pub(super) async fn promote(machine: ShardHost, member: String) -> AdminResult {
    let overview = machine.overview();
    let Some(row) =
        overview.machine(&member).filter(|node| overview.layout.leaving.contains(&node.node))
    else {
        return machine.root().administer(AdminRequest::Promote { member }).await;
    };
    let cancel_removal = |overview: &ClusterOverview| {
        let mut next = Layout::clone(&overview.layout);
        next.leaving.retain(|node| *node != row.node);
        Ok(next)
    };
    machine.change_layout(cancel_removal).await
}
