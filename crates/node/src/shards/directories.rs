//! The directories of a machine's shards, and which settings may open which directory.
//!
//! An initial member of the root makes those of the first shards, with the root's instance, just
//! before the root's identity first names a cluster. Every other directory gets an instance of its
//! own, also one that was lost or deleted before. So it never passes for an initial member, which
//! would vote with an empty log, or begin the shard anew.

use std::io;
use std::path::{Path, PathBuf};

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::{ClusterId, Sharding};
use quorate_consensus::planted::{self, Planted};
use quorate_env::Disk;

use crate::config::Config;
use crate::identity::{self, Identity};
use crate::start_error::StartError;

/// The end of the refusal of a node that is told to have shards, in a cluster without them.
pub const WITHOUT_SETTING: &str = "start the node without the setting shards";

/// Ends the name of a directory that is being deleted.
const DELETED: &str = "deleted";

/// Whether a root that saves its identity is about to become one of the initial members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Initial,
    Other,
}

/// The cluster id of `shard`. It follows from the root's, so a directory, a part of a backup or a
/// file of the archive shows where it belongs.
pub fn cluster_of_shard(root: ClusterId, shard: ShardId) -> ClusterId {
    if shard == ShardId::ROOT {
        return root;
    }
    let seed = [root.0, shard.0.into()].map(u64::to_le_bytes);
    ClusterId(xxhash_rust::xxh3::xxh3_64(seed.as_flattened()) | 1)
}

/// The directory of `shard`, below the data directory of its machine.
pub fn directory_of(data_dir: &Path, shard: ShardId) -> PathBuf {
    data_dir.join("shards").join(shard.to_string())
}

/// The names in the directory that has those of the shards.
fn names_below(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<String>> {
    let below = data_dir.join("shards");
    if disk.exists(&below)? { disk.list(&below) } else { Ok(Vec::new()) }
}

/// The shards that have a directory below `data_dir`, in order.
///
/// # Errors
/// The device failed.
pub fn shards_in(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<ShardId>> {
    // An operator may have put a link to another volume in the place of a directory.
    let number = |name: &String| {
        let name = name.trim_end_matches('/');
        name.parse().ok().filter(|number: &u16| *number != 0 && number.to_string() == name)
    };
    let mut all =
        Vec::from_iter(names_below(disk, data_dir)?.iter().filter_map(number).map(ShardId));
    all.sort_unstable();
    Ok(all)
}

/// Deletes the directory of `shard`, whose member has ended. It loses its name first, so a crash
/// leaves all of it or nothing that is started again. [`finish_deleting`] removes the rest then.
///
/// # Errors
/// The device failed. The call can be repeated.
pub fn delete(disk: &dyn Disk, data_dir: &Path, shard: ShardId) -> io::Result<()> {
    let dir = directory_of(data_dir, shard);
    finish_deleting(disk, data_dir)?;
    if disk.exists(&dir)? {
        disk.rename(&dir, &dir.with_extension(DELETED))?;
    }
    finish_deleting(disk, data_dir)
}

/// Removes what is left of directories that were being deleted.
///
/// # Errors
/// The device failed.
pub fn finish_deleting(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    let below = data_dir.join("shards");
    for name in names_below(disk, data_dir)? {
        if Path::new(&name).extension().is_some_and(|it| it == DELETED) {
            // Order matters: if the old name came back, it would have only some of its files.
            disk.sync_dir(&below)?;
            remove_all(disk, &below, &name)?;
            disk.sync_dir(&below)?;
        }
    }
    Ok(())
}

/// `name` is as [`Disk::list`] gives it.
fn remove_all(disk: &dyn Disk, parent: &Path, name: &str) -> io::Result<()> {
    let Some(name) = name.strip_suffix('/') else { return disk.remove_gently(&parent.join(name)) };
    let dir = parent.join(name);
    disk.list(&dir)?.iter().try_for_each(|name| remove_all(disk, &dir, name))?;
    disk.remove_dir(&dir)
}

/// Saves `identity`. An initial member makes the directories of the shards first. What a crash has
/// left of them has never been used.
pub(crate) fn save(disk: &dyn Disk, dir: &Path, identity: &Identity, role: Role) -> io::Result<()> {
    for shard in (1..=identity.shards).filter(|_| role == Role::Initial) {
        let below = directory_of(dir, ShardId(shard));
        disk.create_dir_all(&below)?;
        identity.of_shard(ShardId(shard)).save(disk, &below)?;
    }
    identity.save(disk, dir)
}

impl Identity {
    /// That of a new directory for `shard`, on the machine of this root.
    #[must_use]
    pub fn of_shard(&self, shard: ShardId) -> Self {
        let Self { name, instance, engine, .. } = self.clone();
        Self { name, instance, engine, shard: shard.0, ..Self::default() }
    }
}

/// Checks that `config` fits the directory. Marks the new directory of a shard as such, and leaves
/// a root only its part of what the nodes of a process share.
pub(crate) fn fit(
    disk: &dyn Disk,
    config: &mut Config,
    identity: &mut Identity,
) -> Result<(), StartError> {
    let (shard, is_new) = (config.sharding.shard(), identity.cluster.0 == 0);
    if is_new && identity.shard == 0 && shard != 0 {
        (identity.shard, identity.origin) = (shard, config.origin);
        if planted::is(Planted::LostShardKeepsInstance) {
            identity.instance = instance_of_root(disk, &config.data_dir).unwrap_or_default();
        }
        identity.save(disk, &config.data_dir)?;
    }
    // Only the first parts depend on this. They follow the members that really run.
    let had = || disk.list(&config.data_dir.join("shards")).map_or(0, |all| all.len());
    let had = (identity.shards != 0).then(|| u16::try_from(had()).unwrap_or(u16::MAX));
    let shards = had.unwrap_or(config.sharding.shards());
    if shards != 0 {
        config.divide(shards);
    }
    let dir = config.data_dir.display();
    let why = match (config.sharding, identity.shards) {
        _ if shard == 0 && identity.shard != 0 => format!(
            "{dir} is the directory of shard {}, which runs only with its root: give the data \
             directory that has it below `shards`",
            identity.shard
        ),
        _ if shard != identity.shard => {
            format!("{dir} is not the directory of shard {shard}: put the right one back")
        }
        (Sharding::Shard { root, .. }, _)
            if !is_new && identity.cluster != cluster_of_shard(root, ShardId(shard)) =>
        {
            format!(
                "{dir} belongs to another cluster than the directory above it: put the right one \
                 back, or move it away to fetch the shard from the other machines"
            )
        }
        (Sharding::Unsupported, 1..) => format!(
            "data directory {dir} has shards, and a node inside of a program can't run them: use \
             `quorate serve`"
        ),
        (asked, found) if !is_new && let Err(why) = check_number(found, asked) => {
            format!("data directory {dir}: {why}")
        }
        _ => return Ok(()),
    };
    Err(StartError::Usage(why))
}

/// Only a planted bug asks.
fn instance_of_root(disk: &dyn Disk, of_shard: &Path) -> Option<u64> {
    Some(identity::look(disk, of_shard.parent()?.parent()?)?.instance)
}

/// Checks that a node with the setting `asked` fits a cluster whose roots have `found` in their
/// identities. The number itself matters only at the bootstrap: splits change it.
pub(crate) fn check_number(found: u16, asked: Sharding) -> Result<(), String> {
    if usize::from(found) > MACHINE_SHARDS_MAX {
        return Err(format!(
            "the cluster began with {found} shards, and this version runs {MACHINE_SHARDS_MAX}"
        ));
    }
    let asked = asked.shards();
    if asked == 0 || found != 0 {
        return Ok(());
    }
    Err(format!(
        "the cluster has no shards, and the node was started with {asked}. That setting is only \
         for a new cluster: {WITHOUT_SETTING}"
    ))
}
