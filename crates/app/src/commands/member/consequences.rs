//! Describes the effects of `quorate member remove` and `replace` before they run.

use quorate_api::shards::name_groups;
use quorate_client::http::Server;
use quorate_env::Env;
use serde_json::Value;

use super::{MEMBERS, find, shards, text, voters_left};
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
    let listed = &shards::list(env, server).await;
    let votes = voting_shards(listed, &member["id"]);
    if !votes.is_empty() {
        let names = name_groups(&votes, items(&listed["shards"]).count());
        lines.push(format!("It holds a voting copy of {names}."));
    }
    let safeguard = if layers.is_on("force")? {
        "With --force, the cluster may lose its majority and stop serving requests."
    } else {
        "The cluster can still refuse the change, for example to keep its majority."
    };
    lines.push(safeguard.to_owned());
    Ok(lines)
}
