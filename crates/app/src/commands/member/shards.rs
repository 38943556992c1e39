//! Waits until all shards have applied a membership change of the root group. If the operator
//! stopped a node earlier, a shard could lose its majority.

use quorate_api::duration;
use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::versioned::first;
use quorate_client::http::{NodeEndpoint, RequestError, Response, operations};
use quorate_client::progress::{self, Progress};
use quorate_cluster::documents::changes::Changes;
use quorate_cluster::documents::members::Member;
use quorate_cluster::documents::shards::{Shard, ShardList};
use quorate_env::Env;

use super::{PAUSE, STALLED, ask_member};
use crate::commands::shard::changes::{Poller, READ_TIMEOUT};
use crate::failure::Failure;

/// Reads the list of shards.
pub(super) async fn list(env: &Env, server: &NodeEndpoint) -> Result<ShardList, RequestError> {
    list_in(server.call(env, &operations::shards()).await)
}

/// Only a version without shards responds with 404. Any other failure leaves the shards unknown.
fn list_in(result: Result<Response<ShardList>, RequestError>) -> Result<ShardList, RequestError> {
    match result {
        Err(error) if error.has_status(404) => Ok(ShardList::default()),
        result => result.map(|response| response.document),
    }
}

/// Returns true if the command must wait for the shards to apply its change.
pub(super) async fn must_wait(env: &Env, server: &NodeEndpoint) -> Result<bool, Failure> {
    match list(env, server).await {
        // Changing the members does not require the permission to list the shards.
        Err(error) if error.has_status(403) => {
            progress::say(
                "warning: this user may not run INFO, so the command can't wait for shards. If the \
                 cluster has shards, check `quorate shard list` before you stop a node",
            );
            Ok(false)
        }
        listed => Ok(!listed?.shards.is_empty()),
    }
}

/// Returns true if `member` has the role in `shard` that corresponds to its role in the root group.
fn has_followed(shard: &Shard, member: &Member) -> bool {
    let replica = shard.members.iter().find(|replica| replica.id == member.id);
    if let Some(placed) = &shard.placement {
        let votes = replica.is_some_and(|replica| replica.voter);
        let is_there = replica.is_some_and(|replica| replica.alive);
        // A member that stays a learner must not vote in any shard. The cluster moves that member's
        // shard votes to other nodes, one at a time.
        let should = placed.contains(&member.id) && !member.stays_learner();
        // A read replica keeps a learner for each shard, up to the per-node shard limit.
        let learns = member.stays_learner()
            && member.alive
            && usize::from(shard.shard) <= MACHINE_SHARDS_MAX;
        return votes == should && (is_there || !(should || learns));
    }
    let Some(replica) = replica else {
        // A node adds itself to the shards, so do not wait for a node that is down.
        return !member.voter && !member.alive && shard.leader.is_some();
    };
    // An unreachable voter may be the old node whose name the new node has taken.
    replica.voter == member.voter && (!replica.voter || replica.alive)
}

/// Waits for the response to the removal of `member`, and then until its shard replicas have moved
/// away. The contacted node may be that member, and may exit before it responds.
pub(super) async fn empty(
    watch: &mut Poller<'_>,
    member: &Member,
    asking: impl Future<Output = Result<(), RequestError>>,
) -> Result<(), Failure> {
    let env = watch.env;
    let showing = async {
        loop {
            // Ignore errors here, because the response to the removal reports them.
            drop(watch.until(|_| false).await);
        }
    };
    let Err(why) = first(asking, showing).await else { return Ok(()) };
    let is_leaving = |it: &Changes| it.leaving.contains(&member.id);
    let was_leaving = watch.view(&operations::changes()).await.is_some_and(|it| is_leaving(&it));
    if was_leaving {
        watch.until(|changes| !is_leaving(changes)).await?;
    }
    let deadline = env.clock.now() + READ_TIMEOUT;
    loop {
        let root = watch.members().await;
        if root.as_ref().is_some_and(|root| root.members.iter().all(|it| it.node != member.node)) {
            return Ok(());
        }
        if root.is_some() && was_leaving {
            return Err(Failure::other(
                "the removal of the member was cancelled by `quorate member promote`",
            ));
        }
        if root.is_some() || env.clock.now() > deadline {
            return Err(why.into());
        }
        env.clock.sleep(PAUSE).await;
    }
}

/// Waits until the member `name` has the same role in every shard as in the root group.
pub(super) async fn wait(watch: &mut Poller<'_>, name: &str) -> Result<(), Failure> {
    let env = watch.env;
    let (mut last_state, mut moved_at, mut progress) = (None, env.clock.now(), Progress::new());
    loop {
        let root = watch.members().await;
        let member = root.as_ref().and_then(|root| root.find(name));
        let shards = watch.view(&operations::shards()).await.unwrap_or_default().shards;
        let lagging =
            shards.iter().filter(|it| member.is_none_or(|member| !has_followed(it, member)));
        let lagging = Vec::from_iter(lagging.map(|it| it.shard));
        let (all, done) = (shards.len(), shards.len() - lagging.len());
        if all > 0 && lagging.is_empty() {
            return Ok(());
        }
        progress.show_with(|| format!("{name}: {done} of {all} shards have applied the change"));
        if let Some(member) = member.filter(|_| all > 0) {
            // Only the member itself knows how much of a shard's data it has received.
            let mut own =
                ask_member(watch, member, &operations::shards()).await.unwrap_or_default();
            own.shards.retain(|it| lagging.contains(&it.shard) && it.role == "learner");
            let copied =
                Vec::from_iter(own.shards.iter().map(|it| (it.applied, it.arriving_bytes)));
            // A member that gives up its votes makes progress by moving replicas to other nodes.
            let changes = watch.view(&operations::changes()).await.unwrap_or_default();
            let is_moving = changes.moves.iter().any(|it| it.from.as_ref() == Some(&member.id));
            let state = Some((done, copied, is_moving.then_some(changes.machines)));
            if state != last_state {
                (last_state, moved_at) = (state, env.clock.now());
            }
        }
        if env.clock.now().since(moved_at) > STALLED {
            let known =
                if all == 0 { "no member responds".to_owned() } else { format!("{done} of {all}") };
            return Err(Failure::Other(format!(
                "the root group has applied the membership change, but not all shards have \
                 ({known}), and there has been no progress for {}. A shard applies the change \
                 once it has a majority and {name} has caught up. Do not stop any node until \
                 `quorate shard list` shows the change in every shard",
                duration::rounded(STALLED)
            )));
        }
        env.clock.sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use quorate_cluster::documents::shards::Replica;

    use super::*;

    #[test]
    fn a_shard_is_in_sync_when_a_member_has_the_same_role_there_as_in_the_root_group() {
        let id = || "n4".to_owned();
        let member = |voter, alive| Member { id: id(), voter, alive, ..Member::default() };
        let with = |voter, alive| Shard {
            leader: Some("n1".to_owned()),
            members: vec![Replica { id: id(), voter, alive, lag: None }],
            ..Shard::default()
        };
        let without = Shard { members: Vec::new(), ..with(true, true) };
        let (voter, learner) = (member(true, true), member(false, true));
        assert!(has_followed(&with(true, true), &voter));
        assert!(has_followed(&with(false, false), &learner));
        assert!(has_followed(&without, &member(false, false)));
        assert!(!has_followed(&without, &voter));
        assert!(!has_followed(&without, &learner));
        assert!(!has_followed(&with(true, false), &voter));
        assert!(!has_followed(&with(false, true), &voter));
        assert!(!has_followed(&with(true, true), &learner));
    }

    #[test]
    fn only_the_404_of_an_older_node_means_that_there_are_no_shards() {
        let rejected = |status| RequestError::Rejected { status, reason: String::new() };
        assert!(list_in(Err(rejected(404))).unwrap().shards.is_empty());
        let unanswered = RequestError::Unanswered(String::new());
        for error in [rejected(403), rejected(503), unanswered] {
            assert_eq!(list_in(Err(error.clone())).unwrap_err(), error);
        }
    }
}
