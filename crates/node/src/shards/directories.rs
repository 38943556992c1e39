//! The directories of a machine's shards, and which settings may open which directory.
//!
//! They are made once, with the root's instance, just before the root's identity first names a
//! cluster. A directory that is lost later gets another instance, as any new one does. So it never
//! passes for an initial member, which would vote with an empty log, or begin the shard anew.

use std::io;
use std::path::{Path, PathBuf};

use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::{ClusterId, Sharding};
use quorate_consensus::planted::{self, Planted};
use quorate_env::Disk;

use crate::config::Config;
use crate::identity::{self, Identity};
use crate::start_error::StartError;

/// The end of the refusal of a node whose number of shards is not that of its cluster.
pub const WITHOUT_SETTING: &str = "start the node without the setting shards";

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

/// Saves `identity` in place of one that had `shards_before`. If it is the first with shards, their
/// directories are made first. What a crash has left of them has never been used.
pub(crate) fn save(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    shards_before: u16,
) -> io::Result<()> {
    for shard in (1..=identity.shards).filter(|_| shards_before == 0) {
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

/// Checks that a node with the setting `asked` fits a cluster that has `found` shards.
pub(crate) fn check_number(found: u16, asked: Sharding) -> Result<(), String> {
    if usize::from(found) > SHARDS_MAX {
        return Err(format!("the cluster has {found} shards, and this version runs {SHARDS_MAX}"));
    }
    let asked = asked.shards();
    if asked == 0 || asked == found {
        return Ok(());
    }
    let found = if found == 0 { "no".to_owned() } else { found.to_string() };
    Err(format!(
        "the cluster has {found} shards, and the node was started with {asked}. The number is \
         chosen for a new cluster and stays: {WITHOUT_SETTING}"
    ))
}
