//! Describes the irreversible effects of the `quorate shard` commands before they run.

use quorate_api::shards::Slots;
use quorate_client::http::operations::{self, GrowRequest};
use quorate_cluster::NEVER_MERGED;
use quorate_cluster::documents::changes::Changes;
use quorate_cluster::documents::node::Database;

use super::changes::Poller;
use crate::failure::Failure;

pub(super) const NO_EMBEDDED_MEMBERS: &str = "Embedded nodes can no longer be members.";
pub(super) const EVICTS: &str = "Each split temporarily copies an entire shard. If memory is full, \
    cache keys are evicted to make room for the copy.";
pub(super) const CHECKS_PASSED: &str = "The cluster's checks passed.";

/// What changes for clients and operators when a cluster gets its first shard.
const FIRST_SPLIT: [&str; 5] = [
    NEVER_MERGED,
    "In database 0, transactions, scripts and most commands fail with CROSSSLOT if their keys are \
     in several slots.",
    "Pipelines keep their order only within a slot. For example, a worker can receive a job's ID \
     before the job's data is written, unless both keys have the same {tag}. The cluster can't \
     detect programs that rely on this order.",
    "With --cluster-direct-routing, Cluster clients see several masters and usually no replicas. \
     Pipelines over several slots then fail inside ioredis, and so do reads in clients that demand \
     a replica.",
    NO_EMBEDDED_MEMBERS,
];

/// Returns the side effects of growing to `shards`, which are printed even in non-interactive use.
pub(super) async fn growth_warnings(
    watch: &Poller<'_>,
    before: &Changes,
    shards: u64,
) -> Vec<String> {
    let current = before.shards_of(&[]).len() as u64;
    let mut warnings = Vec::new();
    if current == 0 {
        warnings.extend(FIRST_SPLIT.map(str::to_owned));
    }
    // Warn about undivided databases only in a cluster without namespaces, because the key counts
    // per database do not distinguish namespaces.
    if shards > current.max(1) && before.namespaces.is_none() {
        match watch.server.call(watch.env, &operations::node()).await {
            Ok(node) => warnings.extend(undivided_databases(&node.document.databases)),
            Err(why) => warnings.push(format!(
                "Only database 0 is divided among shards, and its keys could not be counted: {why}"
            )),
        }
    }
    warnings
}

/// A warning if most keys are in databases that no split divides.
fn undivided_databases(databases: &[Database]) -> Option<String> {
    let total: u64 = databases.iter().map(|it| it.keys).sum();
    let undivided: u64 = databases.iter().filter(|it| it.db != 0).map(|it| it.keys).sum();
    let effect = if undivided == total { "will be empty" } else { "get only the remaining keys" };
    (undivided > total / 2).then(|| {
        format!(
            "{undivided} of {total} keys are in the databases 1 to 15, which stay in shard \
             1. Only database 0 is divided, so the other shards {effect}."
        )
    })
}

/// Runs the cluster's checks for `growth`.
async fn check(watch: &Poller<'_>, growth: GrowRequest<'_>) -> Result<(), Failure> {
    watch.send(&growth.dry_run()).await?;
    Ok(())
}

pub(super) async fn of_growth(
    watch: &Poller<'_>,
    before: &Changes,
    (shards, force): (u64, bool),
) -> Result<Vec<String>, Failure> {
    let growth = |force| GrowRequest::Namespace { prefixes: &[], shards, force };
    check(watch, growth(force)).await?;
    let current = before.shards_of(&[]).len() as u64;
    if shards <= current {
        return Ok(Vec::new());
    }
    let place = if before.namespaces.is_none() { "" } else { " in the default namespace" };
    let mut lines = vec![format!("The number of shards{place} grows from {current} to {shards}.")];
    if current > 0 {
        lines.push(NEVER_MERGED.to_owned());
    }
    lines.extend(growth_warnings(watch, before, shards).await);
    lines.push(EVICTS.to_owned());
    if force && let Err(why) = check(watch, growth(false)).await {
        lines.push(format!("Without --force, this would fail: {why}"));
    } else {
        lines.push(CHECKS_PASSED.to_owned());
    }
    Ok(lines)
}

pub(super) async fn of_split(
    watch: &Poller<'_>,
    before: &Changes,
    slots: &Slots,
) -> Result<Vec<String>, Failure> {
    check(watch, GrowRequest::Slots(slots)).await?;
    if before.owner_of(&slots.to_string()).is_some() {
        return Ok(Vec::new());
    }
    let lines = [
        format!("The slots {slots} move to a new shard."),
        NEVER_MERGED.to_owned(),
        "The split temporarily copies their current shard, so a full cache evicts keys.".to_owned(),
        CHECKS_PASSED.to_owned(),
    ];
    Ok(lines.into())
}

/// Returns a warning if the cluster has never been balanced. Later balances are reversible.
pub(super) async fn first_balance_warning(watch: &Poller<'_>) -> Option<&'static str> {
    let listed = watch.view(&operations::shards()).await;
    if listed.is_some_and(|list| list.shards.iter().any(|shard| shard.placement.is_some())) {
        return None;
    }
    Some(
        "The first balance can't be undone: each shard is then stored on only as many nodes as \
         the member policy has voters (3 by default), and the policy can't be removed.",
    )
}

pub(super) async fn of_balance(watch: &Poller<'_>) -> Result<Vec<String>, Failure> {
    let Some(warning) = first_balance_warning(watch).await else { return Ok(Vec::new()) };
    let moves = watch.send(&operations::balance(true)).await?.document.moves;
    Ok(moves.into_iter().map(|it| it.text).chain([warning.to_owned()]).collect())
}

pub(super) fn of_adoption(before: &Changes) -> Result<Vec<String>, Failure> {
    let Some(split) = &before.split else {
        return Err(Failure::other(
            "no split is in progress, so there are no slots to return to a parent shard",
        ));
    };
    let keys = match &split.namespace_label {
        Some(label) => format!("keys of {label}"),
        None => format!("slots {}", split.slots),
    };
    let nodes = split.machines.join(", ");
    Ok(vec![
        format!(
            "Shard {} is abandoned, and the {keys} return to their previous owner.",
            split.child
        ),
        "This can't be undone: every write that the shard has accepted is lost.".to_owned(),
        format!("A majority of {nodes} must be permanently lost, and must never be started again."),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_grow_warns_only_if_most_keys_are_outside_of_database_0() {
        let warning = |first: u64, second: u64| {
            let database = |(db, keys)| Database { db, keys, expires: 0 };
            undivided_databases(&[(0, first), (1, second)].map(database))
        };
        assert!(warning(0, 9).unwrap().ends_with("will be empty."));
        assert!(warning(1, 9).unwrap().starts_with("9 of 10 keys"));
        assert_eq!([warning(0, 0), warning(5, 5)], [None, None]);
    }
}
