//! Computes the time ranges that a backup location can restore, mainly from the file names.

use std::collections::BTreeMap;
use std::io;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::shards::ShardId;

use super::forks::forks_after;
use super::group::{cluster_of, count_shards, if_readable};
use super::listing::{backups_of, chains_after, reach, runs_after};
use super::reading::point_of_backup;
use super::{ArchiveError, Group, groups, watermark};
use crate::{Destination, File, Name, all_backups_among};

/// A restorable range: a backup, and the entries that follow it without a gap. In a sharded
/// cluster, only the times are meaningful, and the indexes are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorableSpan {
    /// The backup.
    pub from: RecoveryPoint,
    /// The last entry.
    pub to: RecoveryPoint,
}

/// Returns the log index and the time in a backup's name. That time only approximates the timestamp
/// of the backup's last entry.
pub(super) fn named_point(name: &Name) -> RecoveryPoint {
    RecoveryPoint { index: name.index, at_ms: name.at_ms }
}

/// Returns the spans of an unsharded `cluster`, oldest first. Lists all files of the archive.
///
/// # Errors
/// The destination failed.
pub fn spans(destination: &dyn Destination, cluster: &str) -> io::Result<Vec<RestorableSpan>> {
    let backups = backups_of(destination, cluster)?;
    let Some((oldest, _)) = backups.first() else { return Ok(Vec::new()) };
    let chains = chains_after(destination, cluster, oldest.index)?.into_iter();
    let spans = chains.filter_map(|chain| {
        let is_within = |index| (chain.after..chain.end.index).contains(&index);
        let backup = backups.iter().find(|(name, _)| is_within(name.index))?;
        // A restore reports why the header can't be read.
        let from = point_of_backup(destination, backup).unwrap_or_else(|_| named_point(&backup.0));
        Some(RestorableSpan { from, to: chain.end })
    });
    Ok(spans.collect())
}

/// Returns the time ranges to which all groups of a sharded `cluster` can be restored.
///
/// # Errors
/// [`ArchiveError`].
pub fn spans_with_shards(
    destination: &dyn Destination,
    cluster: &str,
) -> Result<Vec<RestorableSpan>, ArchiveError> {
    Ok(common_spans(destination, &groups(destination, cluster)?)?)
}

pub(super) fn common_spans(
    destination: &dyn Destination,
    groups: &[Group],
) -> io::Result<Vec<RestorableSpan>> {
    let chains = groups.iter().map(|group| {
        let oldest = group.backups.first().map_or(0, |(name, _)| name.index);
        chains_after(destination, &group.cluster, oldest)
    });
    let (chains, mut spans) =
        (chains.collect::<io::Result<Vec<_>>>()?, Vec::<RestorableSpan>::new());
    let backups = groups.first().map_or(&[][..], |root| &root.backups);
    // For each shard: the latest time that can be restored from a backup made before its split.
    let mut from_parent = Vec::new();
    for group in groups {
        let before = backups.iter().filter(|(name, _)| name.shards < group.shard.0);
        let mut until_ms = before.map(|(name, _)| name.at_ms).max();
        if until_ms.is_some()
            && let Some(first) = chains_after(destination, &group.cluster, 0)?.first()
            && forks_after(destination, &group.cluster, first.after)?
        {
            until_ms = until_ms.max(Some(group.whole_until_ms(first.end)));
        }
        from_parent.push(until_ms);
    }
    for (name, file) in backups {
        let later = from_parent.iter().skip(usize::from(name.shards) + 1).flatten();
        let until_ms = later.copied().min().unwrap_or(u64::MAX);
        let mut all = groups.iter().zip(&chains).take(usize::from(name.shards) + 1);
        let common = all.try_fold((name.at_ms, until_ms), |(from_ms, to_ms), (group, chains)| {
            let state = *group.states.get(&file.name)?;
            let chain = chains.iter().find(|it| (it.after..it.end.index).contains(&state.index));
            let end = group.whole_until_ms(chain.map_or(state, |chain| chain.end));
            Some((from_ms.max(state.at_ms), to_ms.min(end)))
        });
        let Some((from_ms, to_ms)) = common.filter(|(from, to)| from < to) else { continue };
        let [from, to] = [from_ms, to_ms].map(|at_ms| RecoveryPoint { index: 0, at_ms });
        match spans.last_mut().filter(|last| last.to >= from) {
            Some(last) => last.to = last.to.max(to),
            None => spans.push(RestorableSpan { from, to }),
        }
    }
    Ok(spans)
}

/// Returns a `Name` with the cluster ID and log index of each group in `backup`, and a `Name` with
/// index 0 for each shard created later. If the backup's header is unreadable, all shards count as
/// created later.
fn parts_of(destination: &dyn Destination, backup: &(Name, File)) -> io::Result<Vec<Name>> {
    let (name, _) = backup;
    let contents = if name.shards > 0 { if_readable(destination, backup)? } else { None };
    let parts = contents.map(|contents| contents.shards).unwrap_or_default();
    let shards = (1..=count_shards(destination, &name.cluster, name.shards)?).map(|shard| {
        let index = parts.get(usize::from(shard) - 1).map_or(0, |part| part.state.index);
        Name { cluster: cluster_of(&name.cluster, ShardId(shard)), index, ..*name }
    });
    Ok([name.clone()].into_iter().chain(shards).collect())
}

/// True if any group has entries after `backup`: its archive contains them, or the location records
/// that its archive must contain them.
///
/// # Errors
/// The destination failed.
pub fn goes_on_after(destination: &dyn Destination, backup: &(Name, File)) -> io::Result<bool> {
    for part in parts_of(destination, backup)? {
        if runs_after(destination, &part.cluster, part.index).next().transpose()?.is_some()
            || watermark::read(destination, &part.cluster)? > part.index
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The time of the last entry that any group has archived after `backup`, if there is one.
pub(super) fn archived_after(
    destination: &dyn Destination,
    backup: &(Name, File),
) -> io::Result<Option<u64>> {
    let mut latest_ms = None;
    for part in parts_of(destination, backup)? {
        let chain = chains_after(destination, &part.cluster, part.index)?.pop();
        latest_ms = latest_ms.max(chain.map(|chain| chain.end.at_ms));
    }
    Ok(latest_ms)
}

/// Returns the latest state in the backup location of the group whose newest backup is `newest`.
pub(super) fn end_of(destination: &dyn Destination, newest: &Name) -> io::Result<RecoveryPoint> {
    Ok(reach(destination, &newest.cluster, newest.index)?.end.max(named_point(newest)))
}

/// Returns the highest index and the latest time of any cluster in the backup location. A
/// previously restored cluster has also issued revisions, and only its own backups reveal them.
///
/// # Errors
/// The destination failed.
pub fn end_of_all(destination: &dyn Destination) -> io::Result<RecoveryPoint> {
    let mut backups = all_backups_among(&destination.list(Name::PREFIX)?);
    backups.sort_by_key(|(name, _)| name.index);
    let newest = BTreeMap::from_iter(backups.iter().map(|backup| (&backup.0.cluster, backup)));
    let mut all = RecoveryPoint::default();
    for backup in newest.into_values() {
        for part in parts_of(destination, backup)? {
            let end = end_of(destination, &part)?;
            all =
                RecoveryPoint { index: all.index.max(end.index), at_ms: all.at_ms.max(end.at_ms) };
        }
    }
    Ok(all)
}
