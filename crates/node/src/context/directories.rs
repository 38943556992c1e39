//! Manages the data directories of a node's shards, and checks that a directory matches the
//! configuration.
//!
//! An initial member of the root group creates the directories of the initial shards, with its own
//! instance ID, just before it first saves a cluster ID. Every other shard directory gets a new
//! instance ID, even if it replaces a lost or deleted directory. A replacement is therefore never
//! mistaken for an initial member, which would vote with an empty log or bootstrap the shard again.

use std::io;
use std::path::{Path, PathBuf};

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::{ClusterId, NodeShardingRole};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Disk;

use crate::context::config::Config;
use crate::context::identity::{self, Identity};
use crate::context::start_error::{self, StartError};

/// The file name extension of a shard directory that is being deleted.
const DELETED: &str = "deleted";

/// Whether the node that is saving its identity is about to become an initial member of a new
/// cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapRole {
    Initial,
    Other,
}

/// Derives the cluster ID of `shard` from the root group's cluster ID. The ID thus shows to which
/// cluster and shard a directory, a backup part or an archive file belongs.
pub fn cluster_of_shard(root: ClusterId, shard: ShardId) -> ClusterId {
    if shard == ShardId::ROOT {
        return root;
    }
    let seed = [root.0, shard.0.into()].map(u64::to_le_bytes);
    ClusterId(xxhash_rust::xxh3::xxh3_64(seed.as_flattened()) | 1)
}

/// Returns the directory of `shard` within the node's data directory.
pub fn directory_of(data_dir: &Path, shard: ShardId) -> PathBuf {
    data_dir.join("shards").join(shard.to_string())
}

/// Lists the `shards` subdirectory of `data_dir`. The list is empty if the subdirectory does not
/// exist.
fn list_shards_dir(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<String>> {
    let shards_dir = data_dir.join("shards");
    if disk.exists(&shards_dir)? { disk.list(&shards_dir) } else { Ok(Vec::new()) }
}

/// The shards that have a directory below `data_dir`, in order.
///
/// # Errors
/// A disk operation failed.
pub fn shards_in(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<ShardId>> {
    // Also accept names without a trailing slash, because an operator may have replaced a shard's
    // directory with a symbolic link to another volume.
    let number = |name: &String| {
        let name = name.trim_end_matches('/');
        name.parse().ok().filter(|number: &u16| *number != 0 && number.to_string() == name)
    };
    let mut all =
        Vec::from_iter(list_shards_dir(disk, data_dir)?.iter().filter_map(number).map(ShardId));
    all.sort_unstable();
    Ok(all)
}

/// Deletes the directory of `shard`, whose member must have stopped. The directory is renamed
/// first, so that a member never starts from a partially deleted directory after a crash.
/// [`finish_deleting`] removes the remains in that case.
///
/// # Errors
/// A disk operation failed. The call can be repeated.
pub fn delete(disk: &dyn Disk, data_dir: &Path, shard: ShardId) -> io::Result<()> {
    let dir = directory_of(data_dir, shard);
    finish_deleting(disk, data_dir)?;
    if disk.exists(&dir)? {
        disk.rename(&dir, &dir.with_extension(DELETED))?;
    }
    finish_deleting(disk, data_dir)
}

/// Removes the shard directories that have been renamed for deletion.
///
/// # Errors
/// A disk operation failed.
pub fn finish_deleting(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    let shards_dir = data_dir.join("shards");
    for name in list_shards_dir(disk, data_dir)? {
        if Path::new(&name).extension().is_some_and(|it| it == DELETED) {
            // Order matters: make the rename durable before deleting files. Otherwise a crash could
            // restore the directory's old name with only some of its files.
            disk.sync_dir(&shards_dir)?;
            remove_all(disk, &shards_dir, &name)?;
            disk.sync_dir(&shards_dir)?;
        }
    }
    Ok(())
}

/// Recursively deletes `name` in `parent`. A directory's name must end with a slash, as returned by
/// [`Disk::list`].
fn remove_all(disk: &dyn Disk, parent: &Path, name: &str) -> io::Result<()> {
    let Some(name) = name.strip_suffix('/') else { return disk.remove_gently(&parent.join(name)) };
    let dir = parent.join(name);
    disk.list(&dir)?.iter().try_for_each(|name| remove_all(disk, &dir, name))?;
    disk.remove_dir(&dir)
}

/// Saves `identity`. An initial member first creates the shard directories. It can safely overwrite
/// shard identities left by a crash, because they have never been used.
pub(crate) fn save(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    role: BootstrapRole,
) -> io::Result<()> {
    let shards_to_create = if role == BootstrapRole::Initial { identity.shards } else { 0 };
    for shard in 1..=shards_to_create {
        let shard_dir = directory_of(dir, ShardId(shard));
        disk.create_dir_all(&shard_dir)?;
        identity.of_shard(ShardId(shard)).save(disk, &shard_dir)?;
    }
    identity.save(disk, dir)
}

impl Identity {
    /// Derives the identity for a new directory of `shard` from this identity of the root group's
    /// member.
    #[must_use]
    pub fn of_shard(&self, shard: ShardId) -> Self {
        let Self { name, instance, engine, .. } = self.clone();
        Self { name, instance, engine, shard: shard.0, ..Self::default() }
    }
}

/// Checks that the sharding configuration matches the directory's identity. Also saves the shard ID
/// in a new shard directory, and reduces the root group's resource limits to its share of the
/// process.
pub(crate) fn reconcile_config(
    disk: &dyn Disk,
    config: &mut Config,
    identity: &mut Identity,
) -> Result<(), StartError> {
    let shard = config.sharding.shard();
    let is_new = identity.cluster.0 == 0;
    if is_new && identity.shard == 0 && shard != 0 {
        identity.shard = shard;
        identity.origin = config.origin;
        if planted::is(PlantedBug::LostShardKeepsInstance) {
            identity.instance = instance_of_root(disk, &config.data_dir).unwrap_or_default();
        }
        identity.save(disk, &config.data_dir)?;
    }
    // The number of shard directories only determines the initial share of the resource limits. The
    // share is later adjusted to the number of running members.
    let shards = if identity.shards == 0 {
        config.sharding.shards()
    } else {
        let count = disk.list(&config.data_dir.join("shards")).map_or(0, |names| names.len());
        u16::try_from(count).unwrap_or(u16::MAX)
    };
    if shards != 0 {
        config.divide_limits(shards);
    }
    let dir = config.data_dir.display();
    let why = match (config.sharding, identity.shards) {
        _ if shard == 0 && identity.shard != 0 => format!(
            "{dir} is the directory of shard {}, which can't run on its own: specify the node's \
             data directory, which contains the `shards` directory",
            identity.shard
        ),
        _ if shard != identity.shard => {
            format!(
                "{dir} is not the directory of shard {shard}: move the correct directory back to \
                 this path"
            )
        }
        (NodeShardingRole::Shard { root, .. }, _)
            if !is_new && identity.cluster != cluster_of_shard(root, ShardId(shard)) =>
        {
            format!(
                "{dir} belongs to a different cluster than the data directory that contains it: \
                 move the correct directory back, or move this directory away so that the node \
                 fetches the shard from the other nodes"
            )
        }
        (NodeShardingRole::Unsupported, 1..) => format!(
            "data directory {dir} has shards, but an embedded node does not support shards: use \
             `quorate serve`"
        ),
        (asked, found) if !is_new && let Err(why) = check_number(found, asked) => {
            format!("data directory {dir}: {why}")
        }
        _ => return Ok(()),
    };
    Err(StartError::Usage(why))
}

/// Reads the root group's instance ID, given a shard's directory. Only used by a bug that is
/// deliberately injected to test the simulator.
fn instance_of_root(disk: &dyn Disk, shard_dir: &Path) -> Option<u64> {
    Some(identity::look(disk, shard_dir.parent()?.parent()?)?.instance)
}

/// Checks that a node's `asked` sharding setting is compatible with `found`, the shard count in the
/// cluster's identity files. The counts need not be equal: the setting only applies at bootstrap,
/// and splits add shards later.
pub(crate) fn check_number(found: u16, asked: NodeShardingRole) -> Result<(), String> {
    if usize::from(found) > MACHINE_SHARDS_MAX {
        return Err(format!(
            "the cluster was created with {found} shards, but this version supports at most \
             {MACHINE_SHARDS_MAX} per node"
        ));
    }
    let asked = asked.shards();
    if asked == 0 || found != 0 {
        return Ok(());
    }
    Err(start_error::shards_in_unsharded_cluster(asked))
}
