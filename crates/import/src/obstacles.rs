//! Why a cluster can't take an import, and what the operator can do about it.

use quorate_api::limits::DATABASES;
use quorate_client::halt::Outcome;

use super::mapping::Mapping;
use super::options::Options;
use super::record::Record;
use super::target::{Status, Target};

pub(crate) const RESTART: &str = "--restart removes what was copied, and begins again";
pub(crate) const NO_REPLAY: &str = "can't replay the commands of an append-only file among other \
    keys: import an RDB file, which the server's BGSAVE writes, or the running server";

/// The keys in the place of `mapping` that a `--restart` would leave there.
fn other_keys(target: &mut Target, status: &Status, mapping: &Mapping) -> Outcome<u64> {
    let removed = status.record.as_ref().filter(|old| !old.merges).map(|old| &old.mapping);
    Ok(target.sizes(mapping, removed)?.values().sum())
}

/// True if the cluster may have keys that are not this import's, so that expiry must go on.
pub(crate) fn is_shared(options: &Options, target: &mut Target, status: &Status) -> Outcome<bool> {
    Ok(options.selection.merges || other_keys(target, status, &Mapping::default())? > 0)
}

/// A setting, or another import.
pub(crate) fn in_cluster(
    options: &Options,
    target: &mut Target,
    status: &Status,
    identity: &str,
) -> Outcome<Option<String>> {
    if let Some(policy) =
        target.info("memory")?.get("maxmemory_policy").filter(|it| *it != "noeviction")
    {
        return Ok(Some(format!(
            "the cluster could evict a collection that is half copied: send CONFIG SET \
             maxmemory-policy noeviction, and set it to {policy} again after the import"
        )));
    }
    let unfinished = "the cluster has an unfinished import";
    let Some(Record { source, merges, spoiled, .. }) = &status.record else {
        let why = format!("{unfinished} of another program or version; IMPORT END forgets it");
        return Ok((status.step != 0).then_some(why));
    };
    let restart = if *merges { "--restart with --merge begins again" } else { RESTART };
    let ways = format!("{restart}; the Redis command IMPORT END keeps it as it is");
    Ok(match spoiled {
        Some(why) if !options.restarts => {
            Some(format!("{unfinished} that can't go on ({why}). {ways}"))
        }
        _ if !options.restarts && source != identity => {
            Some(format!("{unfinished} of {source}, and this is one of {identity}. {ways}"))
        }
        _ if *merges && !options.selection.merges => {
            Some(format!("{unfinished} among keys of its own: give --merge, too"))
        }
        _ => None,
    })
}

/// Keys where the source's would go.
pub(crate) fn in_place(
    options: &Options,
    target: &mut Target,
    status: &Status,
) -> Outcome<Option<String>> {
    let mapping = &options.selection.mapping;
    let keys = if options.selection.merges { 0 } else { other_keys(target, status, mapping)? };
    if keys == 0 {
        return Ok(None);
    }
    let merge = "--merge imports among them, and replaces those with the same name";
    let sizes = target.sizes(&Mapping::default(), None)?;
    let free = (0..u64::from(DATABASES)).filter(|db| !sizes.contains_key(db));
    let free = Vec::from_iter(free.map(|db| db.to_string()));
    let database = match free.as_slice() {
        [] => String::new(),
        free => format!(", or --db FROM:TO with a database that is empty ({})", free.join(", ")),
    };
    let place = match mapping.is_whole() {
        true => String::new(),
        false => format!(" in the place of {}", mapping.flags().join(" ")),
    };
    Ok(Some(format!(
        "the cluster has {keys} keys{place}. {merge}. To keep both apart, give --add-prefix with \
         a new prefix{database}"
    )))
}
