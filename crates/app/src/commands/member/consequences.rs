//! Describes the effects of `quorate member remove` and `replace` before they run.

use quorate_api::shards::name_groups;
use quorate_client::http::Server;
use quorate_env::Env;
use serde_json::Value;

use super::{MEMBERS, find, members, shards, text, voters_left};
use crate::commands::shard::{items, voting_shards};
use crate::failure::Failure;
use crate::settings::layers::Layers;

/// The irreversible consequences of the command in `layers`, if it has any. `request` is the body
/// that the command will send.
pub(super) async fn of(
    env: &Env,
    server: &Server,
    layers: &Layers,
    request: &Value,
) -> Result<Vec<String>, Failure> {
    if !["member remove", "member replace"].contains(&layers.table.name) {
        return Ok(Vec::new());
    }
    let name = layers.get("member").map_or("", |given| given.text);
    let view = server.ask(env, MEMBERS, &Value::Null).await.map_err(Failure::unanswered)?;
    let unknown = || Failure::other(format!("no member has the name or address {name:?}"));
    let member = find(&view, name).ok_or_else(unknown)?;
    let id = text(&member["id"]);
    let state = if member["alive"] == true { "running" } else { "unreachable" };
    let mut lines = vec![format!(
        "{id} at {}, which is {state}, leaves the cluster. This can't be undone: it can never \
         rejoin with its data directory.",
        text(&member["addr"])
    )];
    if let Some(successor) = request["addr"].as_str() {
        lines.push(format!("The node at {successor} replaces it."));
    } else {
        lines.push(format!("The name {id} can't be used again."));
        lines.extend(voters_left(&view, name));
    }
    lines.extend(unreachable_voters(&view, member));
    let listed = &shards::list(env, server).await;
    let votes = voting_shards(listed, &member["id"]);
    if !votes.is_empty() {
        let names = name_groups(&votes, items(&listed["shards"]).count());
        lines.push(format!("{id} holds a voting replica of {names}."));
    }
    let safeguard = if layers.is_on("force")? {
        "With --force, the cluster may lose its majority and stop serving requests."
    } else {
        "The cluster can still refuse the change, for example to keep its majority."
    };
    lines.push(safeguard.to_owned());
    Ok(lines)
}

/// Returns a warning that names the unreachable voters, other than the member that is `leaving`.
fn unreachable_voters(view: &Value, leaving: &Value) -> Option<String> {
    let remaining = members(view).filter(|member| member["node"] != leaving["node"]);
    let unreachable = remaining.filter(|member| member["voter"] == true && member["alive"] != true);
    let ids = Vec::from_iter(unreachable.map(|member| text(&member["id"])));
    match ids.as_slice() {
        [] => None,
        [id] => Some(format!("The remaining voter {id} is unreachable.")),
        ids => Some(format!("The remaining voters {} are unreachable.", ids.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_removal_names_the_remaining_voters_that_are_unreachable() {
        let view = json!({ "members": [
            { "node": 1, "id": "n1", "voter": true, "alive": true },
            { "node": 2, "id": "n2", "voter": true, "alive": true },
            { "node": 3, "id": "n3", "voter": true, "alive": false },
            { "node": 4, "id": "n4", "voter": false, "alive": false },
        ] });
        let warning = |id: &str| unreachable_voters(&view, find(&view, id).unwrap());
        assert_eq!(warning("n2").unwrap(), "The remaining voter n3 is unreachable.");
        assert_eq!(warning("n3"), None);
    }
}
