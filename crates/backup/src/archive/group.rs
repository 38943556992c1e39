//! Discovers the Raft groups of a cluster from the files in a backup location. Each group has its
//! own archive, stored under the group's own cluster ID.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_offline::backup::{BackupError, ClusterId, TableOfContents, cluster_of_shard};

use super::listing::{backups_of, reach, runs_after};
use super::reading::contents_of;
use super::spans::end_of;
use super::{ArchiveError, ends, watermark};
use crate::{Destination, File, Name};

/// The root group or a shard. An unsharded cluster consists of only the root group.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub(super) shard: ShardId,
    /// True if the cluster has other groups besides this one.
    pub(super) is_sharded: bool,
    /// The group's own cluster ID.
    pub cluster: String,
    /// The backups in log order. Each `Name` holds this group's cluster ID and index.
    pub(super) backups: Vec<(Name, File)>,
    /// In a sharded cluster, the group's position in each readable backup, by file name.
    pub(super) states: BTreeMap<String, RecoveryPoint>,
    /// The entry that the group's archive must reach, or 0 if that is unknown.
    pub(super) watermark: u64,
    /// In a sharded cluster, a log index, and a time up to which the group accepted no write after
    /// that index.
    pub(super) end: RecoveryPoint,
}

impl Group {
    /// Returns a shard of the cluster `root`, with no known backups or archive files.
    pub(super) fn of_shard(root: &str, shard: ShardId) -> Self {
        Self { shard, is_sharded: true, cluster: cluster_of(root, shard), ..Self::default() }
    }

    /// Identifies the group in messages and JSON. The only group of a cluster has no label.
    pub fn label(&self) -> Option<ShardId> {
        self.is_sharded.then_some(self.shard)
    }

    /// Forgets a shard's unreadable backups that were made after `at_ms`. Their indexes are only
    /// estimates, and could make them look early enough for a target at that time.
    pub(super) fn ignore_unreadable_after(&mut self, at_ms: u64) {
        if self.shard != ShardId::ROOT {
            // Names are rounded down to whole seconds.
            self.backups.retain(|(name, file)| {
                name.at_ms + 1000 <= at_ms || self.states.contains_key(&file.name)
            });
        }
    }

    /// True if the oldest scheduled backup contains the entry `index`, so that retention no longer
    /// keeps the archive up to that entry.
    pub fn has_expired(&self, index: u64) -> bool {
        let oldest = self.backups.iter().find(|(_, file)| Name::parse(&file.name).is_some());
        oldest.is_some_and(|(name, _)| index <= name.index)
    }

    /// Returns the group's latest state in the backup location. Without a backup, the result is at
    /// least `known`.
    pub(super) fn end_after(
        &self,
        destination: &dyn Destination,
        known: RecoveryPoint,
    ) -> io::Result<RecoveryPoint> {
        match self.backups.last() {
            Some((newest, _)) => end_of(destination, newest),
            None => Ok(reach(destination, &self.cluster, known.index)?.end.max(known)),
        }
    }

    /// The latest time at which the group is known to have had the state `reached`.
    pub(super) fn whole_until_ms(&self, reached: RecoveryPoint) -> u64 {
        if reached.index >= self.end.index {
            reached.at_ms.max(self.end.at_ms)
        } else {
            reached.at_ms
        }
    }
}

/// Parses a hexadecimal cluster ID.
pub(super) fn cluster_id(text: &str) -> ClusterId {
    ClusterId(u64::from_str_radix(text, 16).unwrap_or_default())
}

/// The id of `shard`, in the cluster with the id `root`.
pub(super) fn cluster_of(root: &str, shard: ShardId) -> String {
    cluster_of_shard(cluster_id(root), shard).to_string()
}

/// Counts the shards of the cluster `root`: the `known` shards, plus the following shards that have
/// archive files or a watermark.
pub(super) fn count_shards(
    destination: &dyn Destination,
    root: &str,
    known: u16,
) -> io::Result<u16> {
    let mut count = known;
    while usize::from(count) < SHARDS_MAX {
        let next = cluster_of(root, ShardId(count + 1));
        let has_files = runs_after(destination, &next, 0).next().transpose()?.is_some();
        if !has_files && watermark::read(destination, &next)? == 0 {
            break;
        }
        count += 1;
    }
    Ok(count)
}

/// True if `cluster`, whose backups are unsharded, has been split since.
///
/// # Errors
/// The destination failed.
pub fn has_split(destination: &dyn Destination, cluster: &str) -> io::Result<bool> {
    Ok(count_shards(destination, cluster, 0)? > 0)
}

/// As [`if_intact`], but also `None` if the storage refuses this one file, as S3 does for an object
/// in a cold storage class. A restore that needs the file reports the reason.
pub(super) fn if_readable(
    destination: &dyn Destination,
    backup: &(Name, File),
) -> io::Result<Option<TableOfContents>> {
    match if_intact(destination, backup) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied || destination.is_directory() => {
            tracing::debug!(%error, "skipping an unreadable backup");
            Ok(None)
        }
        contents => contents,
    }
}

/// Reads the header of a backup. Returns `None` if the file is missing or damaged, needs another
/// encryption key, or does not match its name.
pub(super) fn if_intact(
    destination: &dyn Destination,
    (name, file): &(Name, File),
) -> io::Result<Option<TableOfContents>> {
    let is_named = |it: &TableOfContents| {
        let found = (it.header.cluster.to_string(), it.header.index.0, it.count());
        found == (name.cluster.clone(), name.index, name.shards)
    };
    match contents_of(destination, file) {
        Err(BackupError::Io(error)) if error.kind() != ErrorKind::NotFound => Err(error),
        contents => Ok(contents.ok().filter(is_named)),
    }
}

/// Returns all groups that `cluster` has had, starting with the root group. For a sharded cluster,
/// this reads the header of each backup.
///
/// An unreadable `.ends` file is ignored with a warning. That can only shorten the time range that
/// counts as restorable, but it hides a shard that was not archived.
///
/// # Errors
/// [`ArchiveError`].
pub fn groups(destination: &dyn Destination, cluster: &str) -> Result<Vec<Group>, ArchiveError> {
    let ends = match ends::read(destination, cluster) {
        Err(error @ ArchiveError::File { .. }) => {
            tracing::warn!("warning: ignoring {error}");
            Vec::new()
        }
        ends => ends?,
    };
    groups_with_ends(destination, cluster, &ends)
}

/// Like [`groups`], but fails if the `.ends` file is unreadable. For callers that must detect
/// missing entries at the end of an archive.
pub(super) fn groups_strict(
    destination: &dyn Destination,
    cluster: &str,
) -> Result<Vec<Group>, ArchiveError> {
    groups_with_ends(destination, cluster, &ends::read(destination, cluster)?)
}

fn groups_with_ends(
    destination: &dyn Destination,
    cluster: &str,
    ends: &[RecoveryPoint],
) -> Result<Vec<Group>, ArchiveError> {
    let backups = backups_of(destination, cluster)?;
    let with_ends = u16::try_from(ends.len().saturating_sub(1).min(SHARDS_MAX)).unwrap_or(0);
    let known = backups.iter().map(|(name, _)| name.shards).fold(with_ends, u16::max);
    let shards = count_shards(destination, cluster, known)?;
    let mut groups = Vec::new();
    for shard in (0..=shards).map(ShardId) {
        let mut group = if shards == 0 {
            Group { cluster: cluster.to_owned(), ..Group::default() }
        } else {
            Group::of_shard(cluster, shard)
        };
        group.end = ends.get(usize::from(shard.0)).copied().unwrap_or_default();
        group.watermark = watermark::read(destination, &group.cluster)?.max(group.end.index);
        groups.push(group);
    }
    if let [root] = groups.as_mut_slice() {
        // The file names contain the root's indexes, so no backup has to be read.
        root.backups = backups;
        return Ok(groups);
    }
    for backup @ (name, file) in &backups {
        let contents = if_readable(destination, backup)?;
        let mut states = contents.iter().flat_map(TableOfContents::groups).map(|(_, state)| state);
        for group in groups.iter_mut().take(usize::from(name.shards) + 1) {
            let state = states.next();
            group.states.extend(state.map(|state| (file.name.clone(), state)));
            // An unreadable backup stays in the list, and is reported only if it is needed.
            let index = match state {
                Some(state) => state.index,
                None if group.shard == ShardId::ROOT => name.index,
                None => group.backups.last().map_or(0, |(earlier, _)| earlier.index),
            };
            let cluster = group.cluster.clone();
            group.backups.push((Name { index, cluster, ..*name }, file.clone()));
        }
    }
    // If two backups overlap or one is stale, a shard's states may be ordered differently from the
    // root group's.
    for group in &mut groups {
        group.backups.sort_by_key(|(name, _)| name.index);
    }
    Ok(groups)
}
