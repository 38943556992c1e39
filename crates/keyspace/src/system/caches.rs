//! Implements the commands for the cache list, which limits eviction to keys with certain prefixes.
//!
//! A change names only the prefixes to add or remove, so concurrent changes do not overwrite each
//! other. Every command replies with the resulting list, encoded by [`Prefix::encode_all`].

#[cfg(test)]
mod tests;

use quorate_api::limits::PREFIXES_MAX;
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::{Args, CommandId, Reply};
use quorate_engine::EngineError;

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::generic;
use crate::layout::system_space;
use crate::store::Store;

/// CACHE.LIST.
pub(crate) fn list(on: &ReadContext<'_>) -> Reply {
    Reply::Bulk(Prefix::encode_all(&prefixes_of(&on.databases.caches)).into())
}

/// CACHE.ADD and CACHE.REMOVE.
pub(crate) fn change(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    if id == CommandId::CacheAdd { add(on, args) } else { remove(on, args) }
}

/// CACHE.ADD database prefix [database prefix ...].
fn add(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut all = prefixes_of(&on.store.system.databases.get().caches);
    all.extend(parse(args, 1)?);
    all.sort_unstable();
    all.dedup();
    if all.len() > PREFIXES_MAX {
        return Ok(Reply::err(format!(
            "the cache list can have at most {PREFIXES_MAX} prefixes: use a shorter prefix that \
             several of them have in common"
        )));
    }
    replace(on.store, &all)
}

/// `CACHE.REMOVE <SAFE | FORCE> database prefix [database prefix ...]`. Prefixes that are not in
/// the list are ignored, so that a retry succeeds.
fn remove(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is_forced = match args.at(1) {
        b"SAFE" => false,
        b"FORCE" => true,
        _ => return Ok(Reply::syntax()),
    };
    let removed = parse(args, 2)?;
    let before = &on.store.system.databases.get().caches;
    let mut left = prefixes_of(before);
    left.retain(|prefix| !removed.contains(prefix));
    if left.is_empty() && !before.is_empty() && !is_forced {
        return Ok(Reply::err(
            "removing the last prefix from the cache list exposes all keys to eviction: confirm \
             with `quorate cache remove --yes`, or with \"force\":true over HTTP",
        ));
    }
    replace(on.store, &left)
}

fn prefixes_of(caches: &PrefixSet) -> Vec<Prefix> {
    caches.iter().map(|(prefix, ())| prefix.clone()).collect()
}

/// Parses pairs of database and prefix, starting at the argument `first`.
fn parse(args: Args<'_>, first: usize) -> Result<Vec<Prefix>, EarlyExit> {
    let mut prefixes = Vec::new();
    for at in (first..args.len()).step_by(2) {
        let db = generic::databases::parse(args.at(at))?;
        let bytes = args.get(at + 1).ok_or_else(Reply::syntax)?;
        prefixes.push(Prefix::new(db, bytes).map_err(Reply::err)?);
    }
    Ok(prefixes)
}

fn replace(store: &mut Store, prefixes: &[Prefix]) -> CommandResult {
    let (key, bytes) = (system_space::caches_key(), Prefix::encode_all(prefixes));
    if prefixes_of(&store.system.databases.get().caches) != prefixes {
        if prefixes.is_empty() {
            store.delete(key.as_slice())?;
        } else {
            store.put_copy(key.as_slice(), &bytes)?;
        }
        reload(store)?;
    }
    Ok(Reply::Bulk(bytes.into()))
}

/// Decodes the list after its record has changed, and starts to count the cache keys.
pub(crate) fn reload(store: &mut Store) -> Result<(), EngineError> {
    let caches = system_space::caches(store.engine())?;
    let databases = store.system.databases.change();
    databases.caches = caches.into();
    databases.recount_caches();
    Ok(())
}
