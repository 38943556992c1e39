//! Implements `quorate quota`, which shows and changes the memory quotas of namespaces.

use std::io::Write;
use std::time::Duration;

use quorate_api::prefix::Prefix;
use quorate_api::quota::{self, QuotaState};
use quorate_api::size;
use quorate_client::http::Cluster;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::{Value, json};

use crate::commands::prefixes::{from_json, selected, to_json};
use crate::commands::shard::items;
use crate::failure::Failure;
use crate::flags::table::CommandTable;
use crate::output::{self, Output, table};
use crate::settings::layers::Layer;
use crate::settings::tool;

/// Longer than a node waits for a leader and retries a change of the layout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `quota list`, `quota set` or `quota remove`. Each command prints the resulting quotas.
///
/// # Errors
/// The flags are invalid, no node responds, or the change is rejected.
pub(crate) fn run(
    command: &'static CommandTable,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(command, flags, Protocol::Http)?;
    let (output, cluster) = (output::chosen(&layers)?, tool::http(&layers)?);
    let change = match command.name {
        "quota set" => {
            let parse = |text: &str| quota::check(size::parse(text)?);
            let bytes = layers.require("size", parse, "specify a size such as 2gb")?;
            let body = json!({ "prefixes": to_json(&selected(&layers)?), "quota_bytes": bytes });
            Some(("POST /v1/cluster/quotas/set", body))
        }
        "quota remove" => {
            let body = json!({ "prefixes": to_json(&selected(&layers)?) });
            Some(("POST /v1/cluster/quotas/remove", body))
        }
        _ => None,
    };
    let response = Executor::new()?.run(async {
        if let Some((line, body)) = &change {
            ask(&cluster, line, body).await?;
        }
        ask(&cluster, "GET /v1/cluster/quotas", &Value::Null).await
    })?;
    let lines = lines(&response).ok_or_else(|| {
        Failure::other("the response contains no quotas: check that --addr is a Quorate node")
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{response:#}")?);
    }
    Ok(lines.iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

async fn ask(cluster: &Cluster, line: &str, body: &Value) -> Result<Value, Failure> {
    let answer = cluster.ask_any(line, body, TIMEOUT).await.map_err(Failure::unanswered)?;
    if answer.status == 404 {
        return Err(Failure::other(
            "the node does not support quotas: upgrade all members to version 0.6.0 or later",
        ));
    }
    answer.success().map_err(Failure::other)
}

/// Formats the list of quotas. Returns `None` if the response has another form.
fn lines(response: &Value) -> Option<Vec<String>> {
    let quotas = response.get("quotas")?;
    let rows = items(quotas).map(row).collect::<Option<Vec<_>>>()?;
    if rows.is_empty() {
        return Some(vec!["No namespace has a quota.".to_owned()]);
    }
    let mut lines = table::lines(&["NAMESPACE", "USED", "QUOTA", "STATE"], &rows);
    if items(quotas).any(|quota| quota["state"] == QuotaState::NotEnforced.as_str()) {
        lines.push("Quotas have no effect, because all members use the disk engine.".to_owned());
    }
    Some(lines)
}

fn row(quota: &Value) -> Option<Vec<String>> {
    Some(vec![
        Prefix::describe_all(&from_json(&quota["prefixes"])?),
        size::rounded(quota["used_bytes"].as_u64()?),
        size::rounded(quota["quota_bytes"].as_u64()?),
        quota["state"].as_str()?.to_owned(),
    ])
}
