//! Recovers a single shard that has lost its majority, while the root group and the other shards
//! keep running.
//!
//! The shard keeps its cluster ID, which is derived from the root group's ID. The shard's other
//! voters must therefore be removed from the root group first. No node then accepts them, so they
//! cannot form a second majority that clients can reach. Any remaining replicas learn that they
//! were removed from the shard, and fetch its data again.

use std::path::Path;

use quorate_api::shards::{Ownership, ShardId};
use quorate_env::Env;
use quorate_node::directory::{WORKSHOP, is_recovering};
use quorate_node::shards::{ShardSplitPhase, directory_of};

use super::{
    NewCluster, RecoverError, ReportFn, StoredState, Survivor, open_identity, shards, stored,
    take_place, unusable,
};
use crate::owners;

fn refused(why: String) -> RecoverError {
    RecoverError::Io(std::io::Error::other(why))
}

/// Loads the states of the root group and of `shard` from `dir`.
fn read(
    env: &Env,
    dir: &Path,
    shard: ShardId,
    report_fn: ReportFn<'_>,
) -> Result<[StoredState; 2], RecoverError> {
    shards::refuse_directory_of_shard(env, dir)?;
    let (unfinished, root) = stored(env, dir, report_fn)?;
    if unfinished {
        return Err(refused(
            "a recovery of the whole cluster was interrupted; complete that recovery before you \
             recover a single shard"
                .into(),
        ));
    }
    let found = shards::read(env, dir, (&root, shard), report_fn)?;
    Ok([root, found])
}

/// Checks that this node's replica `found` may become the only member of `shard`. Returns the
/// shard's ownership record from the root group's shard map.
fn check([root, found]: &[StoredState; 2], shard: ShardId) -> Result<Ownership, RecoverError> {
    let (of_root, own) = (root.machine.catalog(), found.machine.catalog());
    let layout = of_root.layout().cloned().unwrap_or_default();
    let is_split = layout.split.as_ref().is_some_and(|it| [it.parent, it.child].contains(&shard));
    let Some(owner) = layout.map.owner(shard).filter(|_| !is_split) else {
        return Err(refused(format!(
            "shard {shard} is involved in an unfinished split, so the ownership of its keys is \
             uncertain. Abandon the split with `quorate shard adopt`, or recover the whole cluster"
        )));
    };
    // A parent stores the child's keys until the split ends. The parent may take those keys back
    // only if this copy of the root group is recent enough to know the outcome of the split.
    let given = own.split().filter(|it| {
        matches!(it.stage, ShardSplitPhase::Made { .. }) && it.plan.number <= layout.version
    });
    let has_all_keys = own.ownership().is_some_and(|record| match given {
        Some(split) => owners::covers(&split.plan.revert(record), owner),
        None => owners::covers(record, owner),
    });
    if !has_all_keys {
        return Err(unusable(format!(
            "this node's copy of the root group is outdated: it is missing a split of shard \
             {shard}"
        )));
    }
    let name = &root.identity.name;
    if found.identity.name != *name {
        let whose = &found.identity.name;
        return Err(refused(format!(
            "the directory of shard {shard} was copied from the node {whose}; run the recovery on \
             that node"
        )));
    }
    let voters = own.members().iter().filter(|(it, _)| found.machine.configuration().is_voter(*it));
    let others = voters.map(|(_, member)| member.name.as_str()).filter(|it| it != name);
    let left = Vec::from_iter(others.filter(|it| of_root.members().by_name(it).is_some()));
    if !left.is_empty() {
        return Err(refused(format!(
            "the other voters of shard {shard} must have left the cluster before the recovery, or \
             they could form a second majority for the shard. Start this node again, remove {} \
             with `quorate member remove NAME --force`, then stop this node and repeat the command",
            left.join(", ")
        )));
    }
    Ok(owner.clone())
}

/// Like [`look`](super::look), for one shard of the node in `dir`. The notes explain what prevents
/// the shard's recovery.
///
/// # Errors
/// [`RecoverError`].
pub fn look_at_shard(
    env: &Env,
    dir: &Path,
    shard: u16,
    report_fn: ReportFn<'_>,
) -> Result<Survivor, RecoverError> {
    let states @ [_, found] = &read(env, dir, ShardId(shard), report_fn)?;
    let notes = check(states, ShardId(shard))
        .err()
        .map(|why| format!("Recovery is not possible yet: {why}."));
    let unfinished = is_recovering(env, &directory_of(dir, ShardId(shard)))?;
    Ok(Survivor { notes: Vec::from_iter(notes), unfinished, ..found.check(report_fn)? })
}

/// Makes the node in `dir` the only member of `shard`. The root group and the other shards are
/// unchanged.
///
/// # Errors
/// See [`RecoverError`]. You can retry the recovery after an I/O error.
pub async fn recover_shard(
    env: &Env,
    dir: &Path,
    shard: u16,
    report_fn: ReportFn<'_>,
) -> Result<NewCluster, RecoverError> {
    let below = directory_of(dir, ShardId(shard));
    if is_recovering(env, &below)? {
        let _locked = open_identity(env, dir)?;
        return take_place(env, &below, &below.join(WORKSHOP));
    }
    let states = read(env, dir, ShardId(shard), report_fn)?;
    let (owner, [_root, mut found]) = (check(&states, ShardId(shard))?, states);
    found.machine.settle_shard(&owner).map_err(unusable)?;
    let identity = found.identity.clone();
    found.renew(env, &below, (identity, false), report_fn).await?;
    take_place(env, &below, &below.join(WORKSHOP))
}
