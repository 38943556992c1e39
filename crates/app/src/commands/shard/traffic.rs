//! Asks the cluster to watch its traffic, and finds the requests that a split would break.

use std::time::Duration;

use quorate_api::duration::{MILLISECOND, SECOND, parse, show};
use quorate_api::prefix::Prefix;
use quorate_client::http::Server;
use quorate_client::progress;
use quorate_cluster::plan::WATCH_MAX;
use quorate_env::Env;
use serde_json::{Value, json};

use super::changes::plain;
use super::items;
use crate::commands::prefixes;
use crate::failure::Failure;
use crate::settings::layers::Layers;

/// The additional time in which the node must start the watch and collect the results.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(90);

/// A planned change of the namespaces.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Change<'a> {
    /// The prefixes of the namespace, or none for the default namespace.
    pub(super) prefixes: &'a [Prefix],
    /// True if the namespace will be spread by hash slots.
    pub(super) spreads: bool,
}

/// The result of a watch, as lines that are safe to print.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The requests that would fail, each with its client, command and keys.
    pub(super) broken: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Findings {
    pub(super) fn of(report: &Value) -> Self {
        Self {
            broken: items(&report["broken"]).map(|it| text(&it["text"])).collect(),
            warnings: items(&report["warnings"]).map(text).collect(),
        }
    }
}

/// Returns a string from a report in a form that is safe to print.
pub(super) fn text(value: &Value) -> String {
    plain(value.as_str().unwrap_or_default())
}

/// Reads `--watch`.
pub(super) fn duration(layers: &Layers) -> Result<Duration, Failure> {
    let read = |text: &str| parse(text, Some(SECOND), MILLISECOND..=WATCH_MAX);
    layers.require("watch", read, "specify how long to watch the traffic")
}

/// Watches every node for `duration`, and returns the effects of `change` on the requests.
///
/// # Errors
/// A node could not be watched.
pub(super) async fn check(
    env: &Env,
    server: &Server,
    change: Change<'_>,
    duration: Duration,
) -> Result<Findings, Failure> {
    Ok(Findings::of(&watch(env, server, change, duration).await?))
}

/// Like [`check`], but returns the node's report. Without a change, the report proposes splits.
pub(super) async fn watch(
    env: &Env,
    server: &Server,
    change: Change<'_>,
    duration: Duration,
) -> Result<Value, Failure> {
    progress::say(&format!("watching the traffic of every node for {}", show(duration)));
    let body = json!({
        "watch_ms": u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        "prefixes": prefixes::to_json(change.prefixes),
        "spread": change.spreads,
    });
    let failed = |why: String| Failure::unanswered(format!("{}: {why}", server.addr));
    let asking = server.exchange(env, "POST /v1/cluster/shards/plan", &body);
    let answer = tokio::time::timeout(duration + COLLECTION_TIMEOUT, asking).await;
    let answer = answer.unwrap_or_else(|_| Err("the request timed out".to_owned()));
    let answer = answer.map_err(failed)?;
    if answer.status == 404 {
        return Err(Failure::Other(format!(
            "{} runs a version that can't watch traffic: upgrade every node to 0.5.0 or later",
            server.addr
        )));
    }
    let report = answer.success().map_err(failed)?;
    require_all_nodes(&report)?;
    Ok(report)
}

fn require_all_nodes(report: &Value) -> Result<(), Failure> {
    let describe =
        |it: &Value| format!("{} could not be watched: {}", text(&it["node"]), text(&it["reason"]));
    let missing = Vec::from_iter(items(&report["unwatched"]).map(describe));
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Other(format!(
        "{} A split could break requests that were not seen, so retry when every member can be \
         watched. If a member is permanently lost, remove it with `quorate member remove`",
        missing.join(" ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By default, a replaced voter stays a member forever, so retrying alone would never help.
    #[test]
    fn an_incomplete_watch_says_what_to_do_about_a_lost_member() {
        let report = json!({ "unwatched": [{ "node": "n1", "reason": "it is unreachable." }] });
        let result = require_all_nodes(&report);
        assert!(matches!(result, Err(Failure::Other(it)) if it.contains("quorate member remove")));
    }
}
