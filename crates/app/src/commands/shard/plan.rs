//! Implements `quorate shard plan`, which proposes splits that suit the observed traffic.

use std::io::Write;
use std::time::Duration;

use quorate_client::http::Server;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::Value;

use super::items;
use super::traffic::{self, Change, Findings, text};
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
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    let report = executor.run(async {
        let server = Server::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        traffic::watch(&env, &server, Change::default(), duration).await
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{report:#}")?);
    }
    Ok(lines(&report, duration).iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

fn lines(report: &Value, duration: Duration) -> Vec<String> {
    let rate = |count: &Value| count.as_f64().unwrap_or_default() / duration.as_secs_f64();
    let mut lines = Vec::new();
    let mut commands = Vec::new();
    for group in items(&report["groups"]) {
        lines.push(format!(
            "{}: {:.1} requests/s, {:.1} writes/s",
            text(&group["text"]),
            rate(&group["requests"]),
            rate(&group["writes"])
        ));
        lines.extend(items(&group["clients"]).map(|it| format!("  client {}", text(&it["text"]))));
        if group["note"].is_string() {
            lines.push(format!("  {}", text(&group["note"])));
        }
        lines.push(String::new());
        if group["command"].is_string() {
            commands.push(text(&group["command"]));
        }
    }
    let Findings { broken, warnings } = Findings::of(report);
    lines.extend(broken.iter().map(|it| format!("Any split would break this request: {it}")));
    lines.extend(warnings);
    if commands.is_empty() {
        lines.push("No split is proposed.".to_owned());
    } else {
        lines.push("These commands, in this order, break no request that was seen:".to_owned());
    }
    [lines, commands].concat()
}
