//! Implements `quorate shard list`, which shows one member's view of the shards.

pub(crate) mod changes;
mod consequences;
mod namespaces;
pub(crate) mod orders;
pub(crate) mod plan;
mod traffic;

use std::io::Write;

use quorate_api::shards::ShardId;
use quorate_api::size;
use quorate_client::http::Server;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::Value;

use crate::failure::Failure;
use crate::flags::SHARD_LIST;
use crate::output::{self, Output, table};
use crate::settings::layers::Layer;
use crate::settings::{tls, tool};

/// The request for the list.
pub(crate) const REQUEST: &str = "GET /v1/cluster/shards";

const HEADINGS: [&str; 7] = ["SHARD", "SLOTS", "LEADER", "VOTERS", "LEARNERS", "KEYS", "MEMORY"];
const OF_MACHINES: [&str; 7] =
    ["MACHINE", "SHARDS", "LEADS", "MEMORY", "LIMIT", "DISK-FREE", "ZONE"];

/// Runs the command.
///
/// # Errors
/// The flags are wrong, or no node answers.
pub(crate) fn list(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(SHARD_LIST, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    let view = executor.run(async {
        let server = Server::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        server.ask(&env, REQUEST, &Value::Null).await.map_err(Failure::unanswered)
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{view:#}")?);
    }
    Ok(lines(&view).iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

/// The elements of a list in an answer.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The role shown for a member that votes in shards but not in the root group. Calling it a spare
/// would suggest that the cluster does not depend on it.
pub(crate) const SHARD_VOTER: &str = "shard-voter";

/// The shards in which the member `id` votes, according to the response to [`REQUEST`].
pub(crate) fn voting_shards(listed: &Value, id: &Value) -> Vec<ShardId> {
    let votes =
        |shard: &&Value| items(&shard["members"]).any(|it| it["id"] == *id && it["voter"] == true);
    let number = |shard: &Value| u16::try_from(shard["shard"].as_u64()?).ok();
    items(&listed["shards"]).filter(votes).filter_map(number).map(ShardId).collect()
}

/// What changes comes last, where it stays in view below a hundred shards.
fn lines(view: &Value) -> Vec<String> {
    let (shards, layout) = (|| items(&view["shards"]), &view["layout"]);
    let mut lines = vec!["no shards: one Raft group has all keys".to_owned()];
    if shards().next().is_some() {
        let mut headings = HEADINGS.to_vec();
        headings
            .extend(shards().any(|it| it["namespace_label"].is_string()).then_some("NAMESPACE"));
        lines = table::lines(&headings, &Vec::from_iter(shards().map(row)));
        lines.push(String::new());
        lines.extend(machines(layout));
    }
    let asked = view["seen_by"].as_str().unwrap_or_default();
    let waiting = shards().filter(|shard| shard["moving"] != true).filter_map(|shard| {
        let why = shard["waits_for"].as_str()?;
        Some(format!("{asked} is not in shard {}: {why}", shard["shard"]))
    });
    let changes = items(&layout["changes"]).chain(items(&layout["obstacles"]));
    let notes = Vec::from_iter(waiting.chain(changes.filter_map(Value::as_str).map(Into::into)));
    lines.extend((!notes.is_empty()).then(String::new));
    [lines, notes].concat()
}

fn machines(layout: &Value) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let row = |it: &Value| {
        let counts = ["shards", "leads"].map(|name| it[name].as_u64().map(|it| it.to_string()));
        let sizes = ["memory_bytes", "max_memory_bytes", "free_disk_bytes"];
        let sizes = sizes.map(|name| it[name].as_u64().map(size::rounded));
        let cells = counts.into_iter().chain(sizes).chain([it["zone"].as_str().map(Into::into)]);
        Vec::from_iter([name(it)].into_iter().chain(cells.map(or_dash)))
    };
    let mut rows = Vec::from_iter(items(&layout["machines"]).map(row));
    // So n9 comes before n10.
    rows.sort_by_key(|row| row.first()?.split(' ').next().map(|id| (id.len(), id.to_owned())));
    table::lines(&OF_MACHINES, &rows)
}

fn name(member: &Value) -> String {
    let mark = if member["alive"] == true { "" } else { " (silent)" };
    format!("{}{mark}", member["id"].as_str().unwrap_or_default())
}

fn row(shard: &Value) -> Vec<String> {
    let listed = |all: Vec<String>| if all.is_empty() { "-".to_owned() } else { all.join(",") };
    let range = |ends| Vec::from_iter(items(ends).map(Value::to_string)).join("-");
    let names = |votes: bool| {
        let members = items(&shard["members"]).filter(|member| member["voter"] == votes);
        let mut names = Vec::from_iter(members.map(name));
        names.sort();
        listed(names)
    };
    vec![
        shard["shard"].to_string(),
        listed(items(&shard["slots"]).map(range).collect()),
        shard["leader"].as_str().unwrap_or("none").to_owned(),
        names(true),
        names(false),
        shard["keys"].to_string(),
        size::rounded(shard["memory_bytes"].as_u64().unwrap_or_default()),
        changes::plain(shard["namespace_label"].as_str().unwrap_or_default()),
    ]
}
