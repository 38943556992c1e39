//! Selects the directory of a node in which a fault corrupts files. The identity file is never
//! corrupted, because a node cannot recover its identity without an operator.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::cluster::DATA_DIR;
use crate::world::{DiskControl, Random};

/// The directory of a member's log.
pub const LOG: &str = "log";
/// The directory of the disk engine's states.
pub const ENGINE: &str = "engine";
const PARTS: [&str; 3] = [LOG, "snapshots", ENGINE];

/// Returns the directories of the members on `disk`: the data directory, and one per shard.
pub fn members(disk: DiskControl<'_>) -> Vec<PathBuf> {
    let below = Path::new(DATA_DIR).join("shards");
    let of = |path: &PathBuf| Some(below.join(path.strip_prefix(&below).ok()?.iter().next()?));
    let shards: BTreeSet<PathBuf> = disk.paths().iter().filter_map(of).collect();
    [PathBuf::from(DATA_DIR)].into_iter().chain(shards).collect()
}

/// Returns the log, snapshot and engine directories of all members.
pub fn all(disk: DiskControl<'_>) -> Vec<PathBuf> {
    members(disk).iter().flat_map(|dir| PARTS.map(|part| dir.join(part))).collect()
}

/// Picks a log, snapshot or engine directory that contains files. All such directories are equally
/// likely, regardless of their number of files.
pub fn pick(disk: DiskControl<'_>, random: &mut Random) -> Option<PathBuf> {
    let (paths, mut areas) = (disk.paths(), all(disk));
    areas.retain(|area| paths.iter().any(|path| path.starts_with(area)));
    random.pick(&areas).cloned()
}
