//! Describes the irreversible effects of the `quorate shard` commands before they run.

use quorate_api::shards::Slots;
use serde_json::{Value, json};

use super::changes::{Watch, owner_of, shards_of};
use super::{REQUEST, items};
use crate::failure::Failure;

pub(super) const NO_OLD_MEMBERS: &str =
    "Embedded nodes and versions before 0.4.0 can no longer be members.";
pub(super) const NEVER_MERGED: &str = "This can't be undone: shards are never merged.";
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
    NO_OLD_MEMBERS,
];

/// The side effects of growing to `shards`, which even a script prints. `before` is the response
/// to the request for changes.
pub(super) async fn growth_warnings(watch: &Watch<'_>, before: &Value, shards: u64) -> Vec<String> {
    let current = shards_of(before, &[]).len() as u64;
    let mut warnings = Vec::new();
    if current == 0 {
        warnings.extend(FIRST_SPLIT.map(str::to_owned));
    }
    // The key counts do not distinguish namespaces.
    if shards > current.max(1) && before["namespaces"].is_null() {
        match watch.server.ask(watch.env, "GET /v1/node", &Value::Null).await {
            Ok(node) => warnings.extend(undivided_databases(&node)),
            Err(why) => warnings.push(format!(
                "Only database 0 is divided among shards, and its keys could not be counted: {why}"
            )),
        }
    }
    warnings
}

/// A warning if most keys are in databases that no split divides.
fn undivided_databases(node: &Value) -> Option<String> {
    let keys = |database: &Value| database["keys"].as_u64();
    let total: u64 = items(&node["databases"]).filter_map(keys).sum();
    let undivided: u64 =
        items(&node["databases"]).filter(|it| it["db"] != 0).filter_map(keys).sum();
    let effect = if undivided == total { "will be empty" } else { "get only the remaining keys" };
    (undivided > total / 2).then(|| {
        format!(
            "{undivided} of {total} keys are in the databases 1 to 15, which stay in shard \
             1. Only database 0 is divided, so the other shards {effect}."
        )
    })
}

/// Runs the cluster's checks for `operation`. Returns a note if the node is too old for that.
async fn check(
    watch: &Watch<'_>,
    operation: &str,
    body: &Value,
) -> Result<Option<String>, Failure> {
    let line = format!("POST /v1/cluster/shards/{operation}?dry_run=true");
    let answer = watch.send(&line, body).await?;
    // The body is valid, so this is version 0.4.0, which rejects the unknown parameter.
    if answer.status == 400 {
        let note = "The node's version can't check this in advance, so it may still be refused.";
        return Ok(Some(note.to_owned()));
    }
    answer.success().map(|_| None).map_err(Failure::Other)
}

pub(super) async fn of_growth(
    watch: &Watch<'_>,
    before: &Value,
    (shards, force): (u64, bool),
) -> Result<Vec<String>, Failure> {
    let unchecked = check(watch, "grow", &json!({ "shards": shards, "force": force })).await?;
    let current = shards_of(before, &[]).len() as u64;
    if shards <= current {
        return Ok(Vec::from_iter(unchecked));
    }
    let place = if before["namespaces"].is_null() { "" } else { " in the default namespace" };
    let mut lines = vec![format!("The number of shards{place} grows from {current} to {shards}.")];
    if current > 0 {
        lines.push(NEVER_MERGED.to_owned());
    }
    lines.extend(growth_warnings(watch, before, shards).await);
    lines.push(EVICTS.to_owned());
    if force && let Err(why) = check(watch, "grow", &json!({ "shards": shards })).await {
        lines.push(format!("Without --force, this would fail: {why}"));
    } else if unchecked.is_none() {
        lines.push(CHECKS_PASSED.to_owned());
    }
    lines.extend(unchecked);
    Ok(lines)
}

pub(super) async fn of_split(
    watch: &Watch<'_>,
    before: &Value,
    slots: &Slots,
) -> Result<Vec<String>, Failure> {
    let slots = slots.to_string();
    let unchecked = check(watch, "split", &json!({ "slots": slots })).await?;
    if owner_of(before, &slots).is_some() {
        return Ok(Vec::new());
    }
    let lines = [
        format!("The slots {slots} move to a new shard."),
        NEVER_MERGED.to_owned(),
        "The split temporarily copies their current shard, so a full cache evicts keys.".to_owned(),
        unchecked.unwrap_or_else(|| CHECKS_PASSED.to_owned()),
    ];
    Ok(lines.into())
}

/// Returns a warning if the cluster has never been balanced. Later balances are reversible.
pub(super) async fn first_balance_warning(watch: &mut Watch<'_>) -> Option<&'static str> {
    let listed = &watch.view(REQUEST).await;
    if items(&listed["shards"]).any(|shard| shard["placement"].is_array()) {
        return None;
    }
    Some(
        "The first balance can't be undone: each shard is then stored on only as many nodes as \
         the member policy has voters (3 by default), and the policy can't be removed.",
    )
}

pub(super) async fn of_balance(watch: &mut Watch<'_>) -> Result<Vec<String>, Failure> {
    let Some(warning) = first_balance_warning(watch).await else { return Ok(Vec::new()) };
    let plan = &watch.order("POST /v1/cluster/shards/balance?dry_run=true", &Value::Null).await?;
    let moves = items(&plan["moves"]).filter_map(|it| it["text"].as_str());
    Ok(moves.chain([warning]).map(str::to_owned).collect())
}

pub(super) fn of_adoption(before: &Value) -> Result<Vec<String>, Failure> {
    let split = &before["split"];
    let Some(slots) = split["slots"].as_str() else {
        return Err(Failure::other(
            "no split is in progress, so there are no slots to return to a parent shard",
        ));
    };
    let keys = match split["namespace_label"].as_str() {
        Some(label) => format!("keys of {label}"),
        None => format!("slots {slots}"),
    };
    let nodes = Vec::from_iter(items(&split["machines"]).filter_map(Value::as_str)).join(", ");
    Ok(vec![
        format!(
            "Shard {} is abandoned, and the {keys} return to their previous owner.",
            split["child"]
        ),
        "This can't be undone: every write that the shard has accepted is lost.".to_owned(),
        format!("A majority of {nodes} must be permanently lost, and must never be started again."),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growth_warns_only_if_most_keys_are_outside_of_database_0() {
        let warning = |first: u64, second: u64| {
            let databases = json!([{ "db": 0, "keys": first }, { "db": 1, "keys": second }]);
            undivided_databases(&json!({ "databases": databases }))
        };
        assert!(warning(0, 9).unwrap().ends_with("will be empty."));
        assert!(warning(1, 9).unwrap().starts_with("9 of 10 keys"));
        assert_eq!([warning(0, 0), warning(5, 5)], [None, None]);
    }
}
