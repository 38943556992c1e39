//! What a place can restore, by the names of its files.

use std::collections::BTreeMap;
use std::io;

use quorate_api::backup::archive::Point;

use super::listing::{backups_of, chains_after, reach};
use super::reading::point_of_backup;
use crate::{Destination, Name, all_backups_among, backups_among};

/// A backup, and the entries that follow it without a gap. Each state in it can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The backup.
    pub from: Point,
    /// The last entry.
    pub to: Point,
}

/// What its name says of a backup. The time is near that of its last entry.
pub(super) fn named_point(name: &Name) -> Point {
    Point { index: name.index, at_ms: name.at_ms }
}

/// The spans of `cluster`, the oldest first. It lists all files of the archive.
///
/// # Errors
/// The destination failed.
pub fn spans(destination: &dyn Destination, cluster: &str) -> io::Result<Vec<Span>> {
    let backups = backups_of(destination, cluster)?;
    let Some((oldest, _)) = backups.first() else { return Ok(Vec::new()) };
    let chains = chains_after(destination, cluster, oldest.index)?.into_iter();
    let spans = chains.filter_map(|chain| {
        let is_within = |index| (chain.after..chain.end.index).contains(&index);
        let backup = backups.iter().find(|(name, _)| is_within(name.index))?;
        // A restore reports why the header can't be read.
        let from = point_of_backup(destination, backup).unwrap_or_else(|_| named_point(&backup.0));
        Some(Span { from, to: chain.end })
    });
    Ok(spans.collect())
}

/// The latest state of `cluster` in the place, where its newest backup is `newest`.
pub(super) fn end_of(destination: &dyn Destination, newest: &Name) -> io::Result<Point> {
    Ok(reach(destination, &newest.cluster, newest.index)?.end.max(named_point(newest)))
}

/// The highest index and the latest time of any cluster in the place. A cluster that was restored
/// earlier has given revisions, too, and is known only by its own backups.
///
/// # Errors
/// The destination failed.
pub fn end_of_all(destination: &dyn Destination) -> io::Result<Point> {
    let mut backups = all_backups_among(&destination.list(Name::PREFIX)?);
    backups.sort_by_key(|(name, _)| name.index);
    let newest = BTreeMap::from_iter(backups.iter().map(|(name, _)| (&name.cluster, name)));
    newest.into_values().try_fold(Point::default(), |all, newest| {
        let end = end_of(destination, newest)?;
        Ok(Point { index: all.index.max(end.index), at_ms: all.at_ms.max(end.at_ms) })
    })
}

/// An entry of `cluster` from before `at_ms`, and not long before if the backups tell one; else 0.
///
/// # Errors
/// The destination failed.
pub fn index_before(destination: &dyn Destination, cluster: &str, at_ms: u64) -> io::Result<u64> {
    let backups = backups_among(&destination.list(&Name::prefix_of(cluster))?);
    // A backup's state is a little later than its name, but earlier than the next backup's name.
    let mut earlier = backups.iter().rev().filter(|(name, _)| name.at_ms + 1000 < at_ms);
    Ok(earlier.nth(1).map_or(0, |(name, _)| name.index))
}
