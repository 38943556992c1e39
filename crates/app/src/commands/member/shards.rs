//! Waits until all shards have applied a membership change of the root group. If the operator
//! stopped a node earlier, a shard could lose its majority.

use quorate_api::duration;
use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::versioned::first;
use quorate_client::http::Server;
use quorate_client::progress::Progress;
use quorate_env::Env;
use serde_json::{Value, json};

use super::{ANSWERED, MEMBERS, PAUSE, STALLED, ask_member, find, members, view};
use crate::commands::shard::changes::{CHANGES, Watch};
use crate::commands::shard::items;
use crate::failure::Failure;

const SHARDS: &str = "GET /v1/cluster/shards";

fn shards(view: &Value) -> impl Iterator<Item = &Value> {
    view["shards"].as_array().into_iter().flatten()
}

/// The list of shards, or null if it is unavailable. Earlier versions don't know the route.
pub(super) async fn list(env: &Env, server: &Server) -> Value {
    server.ask(env, SHARDS, &Value::Null).await.unwrap_or_default()
}

/// True if the cluster has shards.
pub(super) async fn are_there(env: &Env, server: &Server) -> bool {
    shards(&list(env, server).await).next().is_some()
}

/// True if `shard` has given `member` the role that it has in the root.
fn has_followed(shard: &Value, member: &Value) -> bool {
    if let Some(placed) = shard["placement"].as_array() {
        let row = members(shard).find(|row| row["id"] == member["id"]);
        let votes = row.is_some_and(|row| row["voter"] == true);
        let is_there = row.is_some_and(|row| row["alive"] == true);
        // The placement gives the votes of a learner to other machines, one after the other.
        let should = placed.contains(&member["id"]) && member["wish"] != "learner";
        // A replica for reads keeps a learner of as many shards as a machine can have.
        let learns = member["wish"] == "learner"
            && member["alive"] == true
            && shard["shard"].as_u64() <= Some(MACHINE_SHARDS_MAX as u64);
        return votes == should && (is_there || !(should || learns));
    }
    let Some(row) = members(shard).find(|row| row["id"] == member["id"]) else {
        // A node adds itself to the shards, so one that is down can't be waited for.
        return member["voter"] != true && member["alive"] != true && shard["leader"].is_string();
    };
    // A voter that is not alive may be the one whose name the new node has taken.
    row["voter"] == member["voter"] && (row["voter"] != true || row["alive"] == true)
}

/// Waits for the answer to the removal of `member`, and then as long as its shards move away. The
/// node that is asked may be that member, and end before it answers.
pub(super) async fn empty(
    env: &Env,
    server: &Server,
    others: Vec<String>,
    member: &Value,
    asking: impl Future<Output = Result<Value, String>>,
) -> Result<(), Failure> {
    let mut watch = Watch { env, server, others };
    let showing = async {
        loop {
            // The answer says what is wrong.
            drop(watch.until(|_| false).await);
        }
    };
    let Err(why) = first(asking, showing).await else { return Ok(()) };
    let is_leaving = |it: &Value| items(&it["leaving"]).any(|id| *id == member["id"]);
    let was_leaving = is_leaving(&watch.view(CHANGES).await);
    if was_leaving {
        watch.until(|changes| !is_leaving(changes)).await?;
    }
    let deadline = env.clock.now() + ANSWERED;
    loop {
        let root = watch.view(MEMBERS).await;
        if !root.is_null() && members(&root).all(|it| it["node"] != member["node"]) {
            return Ok(());
        }
        if !root.is_null() && was_leaving {
            return Err(Failure::other(
                "the removal of the member was cancelled by `quorate member promote`",
            ));
        }
        if !root.is_null() || env.clock.now() > deadline {
            return Err(Failure::unanswered(why));
        }
        env.clock.sleep(PAUSE).await;
    }
}

/// Waits until `name` has in every shard the role that it has in the root.
pub(super) async fn wait(
    env: &Env,
    server: &Server,
    mut others: Vec<String>,
    name: &str,
) -> Result<(), Failure> {
    let (mut told, mut moved_at, mut progress) = (Value::Null, env.clock.now(), Progress::new());
    loop {
        let root = view(env, server, MEMBERS, &mut others).await;
        let member = find(&root, name).cloned().unwrap_or_default();
        let listed = view(env, server, SHARDS, &mut others).await;
        let lagging = shards(&listed).filter(|it| !has_followed(it, &member));
        let (lagging, all) =
            (Vec::from_iter(lagging.map(|it| &it["shard"])), shards(&listed).count());
        if lagging.is_empty() && all > 0 && !member.is_null() {
            return Ok(());
        }
        let done = all - lagging.len();
        progress.show_with(|| format!("{name}: {done} of {all} shards have applied the change"));
        // Only the member itself knows how far it has got with the data of a shard.
        let own = ask_member(env, server, &member, SHARDS).await;
        let own =
            shards(&own).filter(|it| lagging.contains(&&it["shard"]) && it["role"] == "learner");
        let far =
            json!([done, Vec::from_iter(own.map(|it| [&it["applied"], &it["arriving_bytes"]]))]);
        // The votes that it gives up arrive on other machines.
        let changes = &view(env, server, CHANGES, &mut others).await;
        let is_moving = items(&changes["moves"]).any(|it| it.get("from") == member.get("id"));
        let far = json!([far, is_moving.then_some(&changes["machines"])]);
        if far != told && all > 0 {
            (told, moved_at) = (far, env.clock.now());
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
    use super::*;

    #[test]
    fn a_shard_has_followed_when_the_member_has_the_same_role_there() {
        let row = |voter, alive| json!({ "id": "n4", "voter": voter, "alive": alive });
        let shard = |rows: &[Value]| json!({ "leader": "n1", "members": rows });
        let (voter, learner, lost) = (row(true, true), row(false, true), row(true, false));
        assert!(has_followed(&shard(&[row(true, true)]), &voter));
        assert!(has_followed(&shard(&[row(false, false)]), &learner));
        assert!(has_followed(&shard(&[]), &row(false, false)));
        for (rows, member) in [(vec![], &voter), (vec![], &learner), (vec![lost], &voter)] {
            assert!(!has_followed(&shard(&rows), member), "{rows:?} {member}");
        }
        assert!(!has_followed(&shard(&[row(false, true)]), &voter));
        assert!(!has_followed(&shard(&[row(true, true)]), &learner));
    }
}
