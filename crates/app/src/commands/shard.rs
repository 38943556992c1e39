//! Implements `quorate shard list`, which shows one member's view of the shards.

pub(crate) mod changes;
mod consequences;
mod namespaces;
pub(crate) mod orders;
pub(crate) mod plan;
mod traffic;

use std::io::Write;

use quorate_api::size;
use quorate_api::slot::SLOTS;
use quorate_client::http::{NodeEndpoint, operations};
use quorate_cluster::documents::shards::{NodeStatus, Shard, ShardList};
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;

use crate::failure::Failure;
use crate::flags::SHARD_LIST;
use crate::output::{self, Output, table};
use crate::settings::layers::Layer;
use crate::settings::{tls, tool};

const HEADINGS: [&str; 7] = ["SHARD", "SLOTS", "LEADER", "VOTERS", "LEARNERS", "KEYS", "MEMORY"];
const OF_MACHINES: [&str; 7] =
    ["MACHINE", "SHARDS", "LEADS", "MEMORY", "LIMIT", "DISK-FREE", "ZONE"];

/// Runs the command.
///
/// # Errors
/// The flags are invalid, or no node responds.
pub(crate) fn list(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(SHARD_LIST, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    let response = executor.run(async {
        let server =
            NodeEndpoint::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        server.call(&env, &operations::shards()).await.map_err(Failure::from)
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{:#}", response.json)?);
    }
    Ok(lines(&response.document).iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

/// The role shown for a member that votes in shards but not in the root group. Calling it a spare
/// would suggest that the cluster does not depend on it.
pub(crate) const SHARD_VOTER: &str = "shard-voter";

/// Formats the shard list. The splits and moves in progress come last, so that they stay on the
/// screen even after a table of a hundred shards.
fn lines(ShardList { seen_by, shards, layout }: &ShardList) -> Vec<String> {
    let mut lines = vec!["no shards: one Raft group has all keys".to_owned()];
    if !shards.is_empty() {
        let mut headings = HEADINGS.to_vec();
        if shards.iter().any(|shard| shard.namespace_label.is_some()) {
            headings.push("NAMESPACE");
        }
        lines = table::lines(&headings, &Vec::from_iter(shards.iter().map(row)));
        lines.push(String::new());
        lines.extend(machines(layout.as_ref().map_or(&[], |layout| &layout.state.machines)));
    }
    let mut notes = Vec::new();
    for shard in shards.iter().filter(|shard| !shard.moving) {
        if let Some(why) = &shard.waits_for {
            notes.push(format!("{seen_by} is not in shard {}: {why}", shard.shard));
        }
    }
    if let Some(layout) = layout {
        notes.extend(layout.changes.iter().chain(&layout.obstacles).cloned());
    }
    lines.extend((!notes.is_empty()).then(String::new));
    [lines, notes].concat()
}

fn machines(all: &[NodeStatus]) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let row = |machine: &NodeStatus| {
        vec![
            name(&machine.id, machine.alive),
            or_dash(machine.shards.map(|count| count.to_string())),
            machine.leads.to_string(),
            or_dash(machine.memory_bytes.map(size::rounded)),
            or_dash(machine.max_memory_bytes.map(size::rounded)),
            or_dash(machine.free_disk_bytes.map(size::rounded)),
            or_dash(machine.zone.clone()),
        ]
    };
    let mut sorted = Vec::from_iter(all);
    // Sort by length first, so that n9 comes before n10.
    sorted.sort_by_key(|machine| (machine.id.len(), &machine.id));
    table::lines(&OF_MACHINES, &Vec::from_iter(sorted.into_iter().map(row)))
}

fn name(id: &str, is_alive: bool) -> String {
    if is_alive { id.to_owned() } else { format!("{id} (silent)") }
}

/// Formats the slots of a shard for a table. Each namespace has its own slots, so the full range
/// would look like an overlap with the shards of other namespaces.
pub(super) fn slots_cell(slots: &str, namespace_label: Option<&str>) -> String {
    let has_whole_namespace = namespace_label.is_some() && slots == format!("0-{}", SLOTS - 1);
    if has_whole_namespace { "all".to_owned() } else { slots.to_owned() }
}

fn row(shard: &Shard) -> Vec<String> {
    let listed = |all: Vec<String>| if all.is_empty() { "-".to_owned() } else { all.join(",") };
    let names = |votes: bool| {
        let members = shard.members.iter().filter(|member| member.voter == votes);
        let mut names = Vec::from_iter(members.map(|member| name(&member.id, member.alive)));
        names.sort();
        listed(names)
    };
    let slots = listed(shard.slots.iter().map(|[first, last]| format!("{first}-{last}")).collect());
    vec![
        shard.shard.to_string(),
        slots_cell(&slots, shard.namespace_label.as_deref()),
        shard.leader.as_deref().unwrap_or("none").to_owned(),
        names(true),
        names(false),
        shard.keys.to_string(),
        size::rounded(shard.memory_bytes),
        changes::plain(shard.namespace_label.as_deref().unwrap_or_default()),
    ]
}
