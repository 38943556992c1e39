//! Implements `quorate cache`, which shows and changes the list of prefixes that may be evicted.

use std::io::Write;
use std::time::Duration;

use quorate_api::prefix::Prefix;
use quorate_api::scope::Scope;
use quorate_api::shards::ShardMap;
use quorate_client::http::{Cluster, Operation, Response, operations};
use quorate_cluster::documents::memory::CacheList;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;

use crate::commands::prefixes::{preview, selected};
use crate::commands::shard::changes::shard_map;
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::tool;

/// The request timeout, which is longer than a node waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Runs `cache list`, `cache add` or `cache remove`.
///
/// # Errors
/// No node responds, or the change is rejected or not confirmed.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let (output, cluster) = (output::chosen(&layers)?, tool::http(&layers)?);
    Executor::new()?.run(async {
        let operation = match table.name {
            "cache list" => operations::caches(),
            "cache add" => {
                let added = selected(&layers)?;
                preview::say(&preview::review(&cluster, &added).await?);
                operations::add_caches(&added)
            }
            _ => return remove(&cluster, &layers, output, out).await,
        };
        show(&ask(&cluster, &operation).await?, output, out)
    })
}

async fn remove(
    cluster: &Cluster,
    layers: &Layers,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (removed, confirmation) = (selected(layers)?, Confirmation::of(layers)?);
    let mut left = ask(cluster, &operations::caches()).await?.document.prefixes.0;
    // Reject a prefix that is not in the cache list. After a typo, the operator would otherwise
    // believe that the keys are protected from eviction.
    if let Some(unlisted) = removed.iter().find(|prefix| !left.contains(prefix)) {
        return Err(Failure::other(format!(
            "{unlisted} is not in the cache list, so nothing was changed: see `quorate cache list`"
        )));
    }
    left.retain(|prefix| !removed.contains(prefix));
    let mut consequences = vec![if left.is_empty() {
        "The cache list will be empty, so any key may be evicted, including queues and locks."
            .to_owned()
    } else {
        format!("Eviction will be limited to {}.", Prefix::describe_all(&left))
    }];
    let map = shard_map(&cluster.call_any(&operations::changes(), TIMEOUT).await?.document)?;
    let is_still_listed =
        |prefix: &Prefix| left.iter().any(|it| it.matches(prefix.db(), prefix.bytes()));
    let spread = removed.iter().find(|prefix| is_spread(&map, prefix) && !is_still_listed(prefix));
    if let Some(prefix) = spread {
        let warning = format!(
            "Keys of {prefix} are spread by hash slots, so MSET and transactions on several of \
             those keys will fail with CROSSSLOT."
        );
        if matches!(confirmation, Confirmation::Unattended) {
            return Err(Failure::other(format!(
                "{warning} Nothing was changed: confirm with --yes"
            )));
        }
        consequences.push(warning);
    }
    // Without `force`, the cluster rejects a removal that empties the cache list. That also catches
    // two concurrent removals that empty the list only together.
    let force = match confirmation {
        Confirmation::DryRun => return show_dry_run(&consequences, output, out),
        Confirmation::Given => true,
        Confirmation::Interactive if left.is_empty() || spread.is_some() => {
            confirmation.ask(&consequences)?;
            left.is_empty()
        }
        Confirmation::Interactive | Confirmation::Unattended => false,
    };
    show(&ask(cluster, &operations::remove_caches(&removed, force)).await?, output, out)
}

/// Returns true if any key with `prefix` is routed by its hash slot.
fn is_spread(map: &ShardMap, prefix: &Prefix) -> bool {
    let table = map.namespaces();
    let has_slots = |id| matches!(table.scope_in(id, prefix.db(), || 0).scope, Scope::Slots { .. });
    map.count() > 0 && table.under(prefix.db(), prefix.bytes()).into_iter().any(has_slots)
}

async fn ask(
    cluster: &Cluster,
    operation: &Operation<CacheList>,
) -> Result<Response<CacheList>, Failure> {
    Ok(cluster.call_any(operation, TIMEOUT).await?)
}

fn show(
    response: &Response<CacheList>,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if output == Output::Json {
        return Ok(writeln!(out, "{:#}", response.json)?);
    }
    let prefixes = &response.document.prefixes.0;
    if prefixes.is_empty() {
        writeln!(out, "The cache list is empty, so the eviction policy applies to all keys.")?;
    } else {
        writeln!(out, "Only these keys may be evicted:")?;
    }
    for prefix in prefixes {
        writeln!(out, "  {prefix}")?;
    }
    if response.document.policy == "noeviction" {
        writeln!(
            out,
            "Eviction is disabled (noeviction). To enable it, run `quorate config set \
             max-memory-policy allkeys-lru`."
        )?;
    }
    Ok(())
}
