//! Implements `quorate shard plan`, which proposes splits that suit the observed traffic.

use std::io::Write;
use std::time::Duration;

use quorate_client::http::{NodeEndpoint, operations};
use quorate_cluster::documents::plan::Plan;
use quorate_cluster::plan::ProposalFilter;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;

use super::changes::plain;
use super::traffic;
use crate::failure::Failure;
use crate::flags::shard_plan::TABLE;
use crate::output::{self, Output};
use crate::settings::layers::Layer;
use crate::settings::{tls, tool};

/// Runs the command.
///
/// # Errors
/// The flags are invalid, or a node could not be watched.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(&TABLE, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let duration = traffic::duration(&layers)?;
    let selection =
        if layers.is_on("all")? { ProposalFilter::All } else { ProposalFilter::Helpful };
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    let response = executor.run(async {
        let server =
            NodeEndpoint::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        traffic::watch(&env, &server, &operations::plan_splits(duration, selection), duration).await
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{:#}", response.json)?);
    }
    let lines = lines(&response.document, duration);
    Ok(lines.iter().try_for_each(|line| writeln!(out, "{}", plain(line)))?)
}

fn lines(plan: &Plan, duration: Duration) -> Vec<String> {
    let rate = |count: u64| count as f64 / duration.as_secs_f64();
    let mut lines = Vec::new();
    let mut commands = Vec::new();
    for group in &plan.groups {
        let (requests, writes) = (rate(group.requests), rate(group.writes));
        lines.push(format!("{}: {requests:.1} requests/s, {writes:.1} writes/s", group.text));
        lines.extend(group.clients.iter().map(|client| format!("  client {}", client.text)));
        lines.extend(group.note.iter().map(|note| format!("  {note}")));
        lines.push(String::new());
        commands.extend(group.command.clone());
    }
    for request in &plan.broken {
        lines.push(format!("Any split would break this request: {}", request.text));
    }
    lines.extend(plan.warnings.iter().cloned());
    if commands.is_empty() {
        lines.push("No split is proposed.".to_owned());
    } else {
        lines.push("These commands, in this order, break no request that was seen:".to_owned());
    }
    [lines, commands].concat()
}
