//! WAIT and SCRIPT KILL, which ask every group.

use quorate_api::api::Administering;
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api, Error};
use quorate_node::Node;
use tokio::sync::oneshot;

use crate::Machine;

type Outcome = Result<AdminReply, Error>;

/// Asks the root for `of_root`, and all members at the same time for what `of_member` makes.
/// Dropping the result ends all of the requests.
fn ask_all<F>(
    machine: &Machine,
    of_root: AdminRequest,
    of_member: F,
) -> impl Future<Output = Vec<Outcome>> + use<F>
where
    F: FnOnce(&Node) -> AdminRequest + Copy + Send + 'static,
{
    let mut answers = Vec::new();
    for member in machine.members() {
        let (mut asker, answer) = oneshot::channel();
        answers.push(answer);
        member.spawn(move |_, node| {
            Box::pin(async move {
                let asking = async { Some(node.administer(of_member(&node)).await) };
                let given_up = async {
                    asker.closed().await;
                    None
                };
                if let Some(outcome) = first(asking, given_up).await {
                    drop(asker.send(outcome));
                }
            })
        });
    }
    let of_root = machine.root().administer(of_root);
    async move {
        let mut outcomes = vec![of_root.await];
        for answer in answers {
            outcomes.push(answer.await.unwrap_or_else(|_| Err(Error::unknown("the node stopped"))));
        }
        outcomes
    }
}

/// The fewest replicas that any group has. `index` is the root's. A shard waits for all that its
/// member has applied, which includes every write that was answered on this machine.
pub(super) fn wait(machine: &Machine, index: u64, replicas: u64, timeout_ms: u64) -> Administering {
    let up_to = move |index| AdminRequest::Wait { index, replicas, timeout_ms };
    let outcomes = ask_all(machine, up_to(index), move |node| up_to(node.status().applied));
    Box::pin(async move {
        let mut fewest = u64::MAX;
        for outcome in outcomes.await {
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
    let outcomes = ask_all(machine, AdminRequest::KillScript, |_| AdminRequest::KillScript);
    let rank = |outcome: &Outcome| (*outcome != Ok(AdminReply::Done), outcome.is_ok());
    Box::pin(
        async move { outcomes.await.into_iter().min_by_key(rank).expect("the root has answered") },
    )
}
