//! Implements `WAIT` and `SCRIPT KILL` by querying the root group and the shards.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use quorate_api::api::AdminFuture;
use quorate_api::shards::ShardId;
use quorate_api::{AdminReply, AdminRequest, Api, Error, Status};
use quorate_env::Env;

use crate::ShardHost;

type AdminResult = Result<AdminReply, Error>;

/// The maximum duration of one `WAIT` request to a shard. A longer wait is divided into several
/// requests, so that it does not monopolize one of the node's limited connections.
const WAIT_STEP: Duration = Duration::from_secs(1);

/// Runs `requests` concurrently, and returns their results in order of completion.
async fn join_all(mut requests: Vec<AdminFuture>) -> Vec<AdminResult> {
    let mut outcomes = Vec::new();
    poll_fn(|cx| {
        requests.retain_mut(|request| match request.as_mut().poll(cx) {
            Poll::Ready(outcome) => {
                outcomes.push(outcome);
                false
            }
            Poll::Pending => true,
        });
        if requests.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outcomes
}

/// Returns the IDs of all shards in the shard map, excluding the root group.
fn shards(machine: &ShardHost) -> impl Iterator<Item = ShardId> + use<> {
    (1..=machine.layout().map_or(0, |layout| layout.map.count())).map(ShardId)
}

/// Returns whether `WAIT 1` can succeed without querying `shard`: the shard has at least three
/// voters, and this node is not one of them. Every acknowledged write is then on a follower, even
/// if the shard has lost a voter since its last report. A local learner is not queried, because it
/// may be about to be removed and would then never receive the leader's response.
fn has_a_replica_elsewhere(machine: &ShardHost, shard: ShardId) -> bool {
    let table = machine.root().table();
    let members = table.shards.get(&shard).into_iter().flat_map(|row| &row.status.members);
    let is_voter =
        |own: &Status| own.members.iter().any(|member| member.node == own.node && member.voter);
    !machine.member(shard).is_some_and(|member| is_voter(&member.status()))
        && members.filter(|member| member.voter).count() >= 3
}

/// Implements `WAIT`: returns the lowest replica count among the root group and the shards that
/// this node has used. `index` is a log index of the root group. Each shard waits for all entries
/// that the queried member has applied or that a remote member has acknowledged to this node, which
/// includes every write acknowledged to this node's clients.
pub(super) fn wait(
    env: &Env,
    machine: &ShardHost,
    index: u64,
    replicas: u64,
    timeout_ms: u64,
) -> AdminFuture {
    let deadline = (timeout_ms > 0).then(|| env.clock.now() + Duration::from_millis(timeout_ms));
    let mut requests =
        vec![machine.root().administer(AdminRequest::Wait { index, replicas, timeout_ms })];
    for (shard, index) in machine.connections().used() {
        // Skip a shard that a split is still creating: this node runs a learner for it, but the
        // shard is not in the map yet.
        if index == 1 && !shards(machine).any(|it| it == shard) {
            continue;
        }
        // Avoid querying the shard if possible. Each query opens a connection, so clients that send
        // `WAIT` after every write would exhaust the host's ports.
        if replicas <= 1 && has_a_replica_elsewhere(machine, shard) {
            requests.push(Box::pin(async { Ok(AdminReply::Replicas(1)) }));
            continue;
        }
        let env = env.clone();
        let machine = machine.clone();
        requests.push(Box::pin(async move {
            let mut highest = 0;
            loop {
                let began = env.clock.now();
                let step = deadline.map_or(WAIT_STEP, |it| it.since(began).min(WAIT_STEP));
                let timeout_ms = u64::try_from(step.as_millis()).unwrap_or_default() + 1;
                let reply = machine
                    .ask_shard(shard, AdminRequest::Wait { index, replicas, timeout_ms })
                    .await?;
                let AdminReply::Replicas(count) = reply else { return Ok(reply) };
                // Keep the highest count, because the last request's timeout may be too short for a
                // follower to query its leader.
                highest = count.max(highest);
                // A stopped member responds immediately, so repeating the request after an early
                // response would be a busy loop.
                let has_waited = step == WAIT_STEP && env.clock.now().since(began) > step / 2;
                if highest >= replicas || !has_waited {
                    return Ok(AdminReply::Replicas(highest));
                }
            }
        }));
    }
    Box::pin(async move {
        let mut fewest = u64::MAX;
        for outcome in join_all(requests).await {
            match outcome? {
                AdminReply::Replicas(count) => fewest = fewest.min(count),
                other => return Ok(other),
            }
        }
        Ok(AdminReply::Replicas(fewest))
    })
}

/// Sends `SCRIPT KILL` to every group, and succeeds if any group has killed a script. Otherwise an
/// error from a group that could not respond takes precedence over a negative reply.
pub(super) fn kill_script(machine: &ShardHost) -> AdminFuture {
    let mut requests = vec![machine.root().administer(AdminRequest::KillScript)];
    for shard in shards(machine) {
        let machine = machine.clone();
        requests.push(Box::pin(
            async move { machine.ask_shard(shard, AdminRequest::KillScript).await },
        ));
    }
    let rank = |outcome: &AdminResult| (*outcome != Ok(AdminReply::Done), outcome.is_ok());
    Box::pin(async move {
        join_all(requests).await.into_iter().min_by_key(rank).expect("the root has answered")
    })
}
