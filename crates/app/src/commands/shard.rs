//! `quorate shard list`: the shards, as one member sees them.

pub(crate) mod changes;
pub(crate) mod orders;

use std::io::Write;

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

fn lines(view: &Value) -> Vec<String> {
    let shards = || items(&view["shards"]);
    if shards().next().is_none() {
        return vec!["no shards: one Raft group has all keys".to_owned()];
    }
    let mut lines = table::lines(&HEADINGS, &Vec::from_iter(shards().map(row)));
    let asked = view["seen_by"].as_str().unwrap_or_default();
    lines.extend(shards().filter_map(|shard| {
        Some(format!(
            "{asked} is not in shard {}: {}",
            shard["shard"],
            shard["waits_for"].as_str()?
        ))
    }));
    lines
}

fn row(shard: &Value) -> Vec<String> {
    let listed = |all: Vec<String>| if all.is_empty() { "-".to_owned() } else { all.join(",") };
    let range = |ends| Vec::from_iter(items(ends).map(Value::to_string)).join("-");
    let names = |votes: bool| {
        let members = items(&shard["members"]).filter(|member| member["voter"] == votes);
        let name = |member: &Value| {
            let mark = if member["alive"] == true { "" } else { " (silent)" };
            format!("{}{mark}", member["id"].as_str().unwrap_or_default())
        };
        listed(members.map(name).collect())
    };
    vec![
        shard["shard"].to_string(),
        listed(items(&shard["slots"]).map(range).collect()),
        shard["leader"].as_str().unwrap_or("none").to_owned(),
        names(true),
        names(false),
        shard["keys"].to_string(),
        size::rounded(shard["memory_bytes"].as_u64().unwrap_or_default()),
    ]
}
