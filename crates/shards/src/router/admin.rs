//! WAIT and SCRIPT KILL, which ask every group.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use quorate_api::api::Administering;
use quorate_api::shards::ShardId;
use quorate_api::{AdminReply, AdminRequest, Api, Error, Status};
use quorate_env::Env;

use crate::Machine;

type Outcome = Result<AdminReply, Error>;

/// A shard is asked to wait this long at a time, so that other requests get its connection's place.
const WAIT_STEP: Duration = Duration::from_secs(1);

/// The outcomes of requests that run at the same time, as they arrive.
async fn all(mut requests: Vec<Administering>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    poll_fn(|cx| {
        requests.retain_mut(|it| it.as_mut().poll(cx).map(|it| outcomes.push(it)).is_pending());
        if requests.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outcomes
}

/// The shards of the map.
fn shards(machine: &Machine) -> impl Iterator<Item = ShardId> + use<> {
    (1..=machine.layout().map_or(0, |layout| layout.map.count())).map(ShardId)
}

/// True if this machine has no vote in `shard`, and that has three voters or more. Then whatever it
/// has answered is on a member besides its leader, also if it has lost a voter since its last
/// report. A learner here may be about to leave, and would then never get the leader's answer.
fn has_a_replica_elsewhere(machine: &Machine, shard: ShardId) -> bool {
    let table = machine.root().table();
    let members = table.shards.get(&shard).into_iter().flat_map(|row| &row.status.members);
    let votes = |own: &Status| own.members.iter().any(|it| it.node == own.node && it.voter);
    !machine.member(shard).is_some_and(|member| votes(&member.status()))
        && members.filter(|it| it.voter).count() >= 3
}

/// The fewest replicas that any group has. `index` is the root's. A shard waits for all that the
/// member which is asked has applied, and that a link has answered. That includes every write that
/// was answered on this machine.
pub(super) fn wait(
    env: &Env,
    machine: &Machine,
    index: u64,
    replicas: u64,
    timeout_ms: u64,
) -> Administering {
    let deadline = (timeout_ms > 0).then(|| env.clock.now() + Duration::from_millis(timeout_ms));
    let mut requests =
        vec![machine.root().administer(AdminRequest::Wait { index, replicas, timeout_ms })];
    for (shard, index) in machine.connections().used() {
        // The learner of a split belongs to no shard yet.
        if index == 1 && !shards(machine).any(|it| it == shard) {
            continue;
        }
        // A connection for each call would use up the ports of a machine whose clients always wait.
        if replicas <= 1 && has_a_replica_elsewhere(machine, shard) {
            requests.push(Box::pin(async { Ok(AdminReply::Replicas(1)) }));
            continue;
        }
        let (env, machine) = (env.clone(), machine.clone());
        requests.push(Box::pin(async move {
            let mut most = 0;
            loop {
                let began = env.clock.now();
                let step = deadline.map_or(WAIT_STEP, |it| it.since(began).min(WAIT_STEP));
                let timeout_ms = u64::try_from(step.as_millis()).unwrap_or_default() + 1;
                let reply = machine
                    .ask_shard(shard, AdminRequest::Wait { index, replicas, timeout_ms })
                    .await?;
                let AdminReply::Replicas(count) = reply else { return Ok(reply) };
                // The last step may be too short for a follower to ask its leader.
                most = count.max(most);
                // A member that has stopped answers at once.
                let has_waited = step == WAIT_STEP && env.clock.now().since(began) > step / 2;
                if most >= replicas || !has_waited {
                    return Ok(AdminReply::Replicas(most));
                }
            }
        }));
    }
    Box::pin(async move {
        let mut fewest = u64::MAX;
        for outcome in all(requests).await {
            match outcome? {
                AdminReply::Replicas(count) => fewest = fewest.min(count),
                other => return Ok(other),
            }
        }
        Ok(AdminReply::Replicas(fewest))
    })
}

/// Done if any group has ended a script. Otherwise a group that can't tell goes before the refusal.
pub(super) fn kill_script(machine: &Machine) -> Administering {
    let mut requests = vec![machine.root().administer(AdminRequest::KillScript)];
    for shard in shards(machine) {
        let machine = machine.clone();
        requests.push(Box::pin(
            async move { machine.ask_shard(shard, AdminRequest::KillScript).await },
        ));
    }
    let rank = |outcome: &Outcome| (*outcome != Ok(AdminReply::Done), outcome.is_ok());
    Box::pin(async move {
        all(requests).await.into_iter().min_by_key(rank).expect("the root has answered")
    })
}
