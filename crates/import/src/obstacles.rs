//! Detects conditions in the destination cluster that prevent an import (eviction, an unfinished
//! import, existing keys), and explains how to resolve them.

use quorate_api::limits::DATABASES;
use quorate_client::halt::Outcome;

use super::mapping::{KeyFilter, Mapping};
use super::options::Options;
use super::record::ProgressRecord;
use super::target::{StoredStatus, TargetClient};

pub(crate) const RESTART: &str = "pass --restart to remove the imported keys and start over";
pub(crate) const NO_REPLAY: &str = "can't replay the commands of an append-only file alongside \
                                    existing keys; import an RDB file (created with BGSAVE), or \
                                    import from the running server";

/// Counts the keys in the destination of `mapping` that a `--restart` would not remove.
fn other_keys(target: &mut TargetClient, status: &StoredStatus, mapping: &Mapping) -> Outcome<u64> {
    let removed = status.record.as_ref().filter(|old| !old.merges).map(|old| &old.mapping);
    Ok(target.sizes(mapping, removed)?.values().sum())
}

/// True if the cluster may have keys from outside this import, so that expiry can't be suspended.
pub(crate) fn is_shared(
    options: &Options,
    target: &mut TargetClient,
    status: &StoredStatus,
) -> Outcome<bool> {
    Ok(options.selection.merges || other_keys(target, status, &Mapping::default())? > 0)
}

/// Returns an obstacle if the cluster could evict an imported key. A large collection is written in
/// several steps, so an eviction between two steps would leave only a part of the collection.
fn eviction(selection: &KeyFilter, target: &mut TargetClient) -> Outcome<Option<String>> {
    let memory = target.info("memory")?;
    let Some(policy) = memory.get("maxmemory_policy").filter(|it| *it != "noeviction") else {
        return Ok(None);
    };
    let danger = "so the cluster could evict a partially copied collection";
    let disable = format!(
        "run CONFIG SET maxmemory-policy noeviction, and set the policy back to {policy} after \
         the import"
    );
    let caches = if memory.get("has_cache_list").is_some() { target.caches()? } else { None };
    // Without a cache list, the policy can evict any key.
    let Some(caches) = caches.filter(|caches| !caches.is_empty()) else {
        return Ok(Some(format!("eviction is enabled, {danger}; {disable}")));
    };
    Ok(caches.iter().find(|cache| selection.may_write_under(cache)).map(|cache| {
        format!(
            "eviction is enabled for the {cache}, which the import may write to, {danger}; avoid \
             those keys with --db, --add-prefix, --match or --skip, or {disable}"
        )
    }))
}

/// Returns an obstacle if the eviction settings or an unfinished import prevent this import.
pub(crate) fn in_cluster(
    options: &Options,
    target: &mut TargetClient,
    status: &StoredStatus,
    identity: &str,
) -> Outcome<Option<String>> {
    if let Some(why) = eviction(&options.selection, target)? {
        return Ok(Some(why));
    }
    let unfinished = "the cluster has an unfinished import";
    let Some(ProgressRecord { source, merges, spoiled, .. }) = &status.record else {
        let why = format!(
            "{unfinished} started by another program or version; abandon that import with the \
             Redis command IMPORT END"
        );
        return Ok((status.step != 0).then_some(why));
    };
    let restart = if *merges { "pass --restart and --merge to start over" } else { RESTART };
    let ways = format!(
        "Either {restart}, or send the Redis command IMPORT END to abandon the unfinished import \
         and keep its keys"
    );
    Ok(match spoiled {
        Some(why) if !options.restarts => {
            Some(format!("{unfinished} that can't be resumed ({why}). {ways}"))
        }
        _ if !options.restarts && source != identity => {
            Some(format!("{unfinished} of {source}, but this command imports {identity}. {ways}"))
        }
        _ if *merges && !options.selection.merges => {
            Some(format!("{unfinished} that was started with --merge; pass --merge again"))
        }
        _ => None,
    })
}

/// Returns an obstacle if the import's destination already contains keys.
pub(crate) fn in_place(
    options: &Options,
    target: &mut TargetClient,
    status: &StoredStatus,
) -> Outcome<Option<String>> {
    let mapping = &options.selection.mapping;
    let keys = if options.selection.merges { 0 } else { other_keys(target, status, mapping)? };
    if keys == 0 {
        return Ok(None);
    }
    let merge = "Pass --merge to import anyway and overwrite existing keys of the same name";
    let sizes = target.sizes(&Mapping::default(), None)?;
    let free = (0..u64::from(DATABASES)).filter(|db| !sizes.contains_key(db));
    let free = Vec::from_iter(free.map(|db| db.to_string()));
    let database = match free.as_slice() {
        [] => String::new(),
        free => format!(", or --db FROM:TO with an empty database ({})", free.join(", ")),
    };
    let place = match mapping.is_whole() {
        true => String::new(),
        false => format!(" in the destination selected by {}", mapping.flags().join(" ")),
    };
    Ok(Some(format!(
        "the cluster has {keys} keys{place}. {merge}. To keep the imported keys separate, pass \
         --add-prefix with a new prefix{database}"
    )))
}
