//! Implements `quorate quota`, which shows and changes the memory quotas of namespaces.

use std::io::Write;
use std::time::Duration;

use quorate_api::prefix::Prefix;
use quorate_api::quota::{self, QuotaState};
use quorate_api::size;
use quorate_client::http::{RequestError, operations};
use quorate_cluster::documents::memory::{Quota, QuotaList};
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;

use crate::commands::prefixes::{preview, selected};
use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::output::{self, Output, table};
use crate::settings::layers::Layer;
use crate::settings::tool;

/// The request timeout, which is longer than a node waits for a leader and retries a layout change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `quota list`, `quota set` or `quota remove`. Each command prints the resulting quotas.
///
/// # Errors
/// The flags are invalid, no node responds, or the change is rejected.
pub(crate) fn run(
    command: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(command, flags, Protocol::Http)?;
    let (output, cluster) = (output::chosen(&layers)?, tool::http(&layers)?);
    let response = Executor::new()?.run(async {
        let change = match command.name {
            "quota set" => {
                let parse = |text: &str| quota::check(size::parse(text)?);
                let bytes = layers.require("size", parse, "specify a size such as 2gb")?;
                let prefixes = selected(&layers)?;
                preview::say(&preview::review(&cluster, &prefixes).await?);
                Some(operations::set_quota(&prefixes, bytes))
            }
            "quota remove" => Some(operations::remove_quota(&selected(&layers)?)),
            _ => None,
        };
        if let Some(change) = &change {
            cluster.call_any(change, TIMEOUT).await.map_err(failure)?;
        }
        cluster.call_any(&operations::quotas(), TIMEOUT).await.map_err(failure)
    })?;
    if output == Output::Json {
        return Ok(writeln!(out, "{:#}", response.json)?);
    }
    Ok(lines(&response.document).iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

fn failure(error: RequestError) -> Failure {
    if error.has_status(404) {
        return Failure::other(
            "the node does not support quotas: upgrade all members to version 0.6.0 or later",
        );
    }
    error.into()
}

fn lines(QuotaList { quotas }: &QuotaList) -> Vec<String> {
    if quotas.is_empty() {
        return vec!["No namespace has a quota.".to_owned()];
    }
    let rows = Vec::from_iter(quotas.iter().map(row));
    let mut lines = table::lines(&["NAMESPACE", "USED", "QUOTA", "STATE"], &rows);
    if quotas.iter().any(|quota| quota.state == QuotaState::NotEnforced.as_str()) {
        lines.push("Quotas have no effect, because all members use the disk engine.".to_owned());
    }
    lines
}

fn row(quota: &Quota) -> Vec<String> {
    vec![
        Prefix::describe_all(&quota.prefixes.0),
        size::rounded(quota.used_bytes),
        size::rounded(quota.quota_bytes),
        quota.state.clone(),
    ]
}
