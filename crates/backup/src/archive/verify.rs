//! Replays a whole archive. Each file must lead to its digest, and the replay must pass through the
//! digest of each backup.

use std::collections::VecDeque;
use std::path::Path;

use quorate_api::backup::archive::{Gap, Point};
use quorate_offline::archive::{LogEntry, Replay};
use quorate_offline::recover::{Step, Tell};

use super::listing::{runs_after, way_from};
use super::reading::{Backups, point_of, point_of_backup, replay_file};
use super::spans::end_of;
use super::{ArchiveError, Group, groups};
use crate::Destination;

/// The names of so many files are kept at a time.
const FILES_MAX: usize = 50_000;
const ANOTHER_DIGEST: &str = "it has another digest than the entries before it lead to. Does a \
                              copy of its cluster use the same place?";

/// What a replay has found to be whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// The first backup.
    pub from: Point,
    /// The last state, and its digest.
    pub to: Point,
    /// See `to`.
    pub digest: u64,
    /// The backups that were loaded, or whose digests were reached.
    pub backups: u64,
    /// Those of them that are later than the end of the archive. No entries lead to them.
    pub backups_after_end: u64,
    /// The files of the archive.
    pub files: u64,
    /// The entries that were applied.
    pub entries: u64,
    /// The entries that are missing, up to the next file. The replay went on at the next backup.
    pub gaps: Vec<Gap>,
    /// The same for each shard, shard 1 first. All else is then about the root.
    pub shards: Vec<Self>,
}

/// Replays the archive of `cluster`, from its last backup that was made by `since_ms`, or else from
/// its first. Backups from before the archive began are left out. The state is in memory, or in the
/// empty directory `engine_dir`.
///
/// # Errors
/// [`ArchiveError`]. A gap is none.
pub fn verify(
    destination: &dyn Destination,
    (cluster, since_ms): (&str, u64),
    engine_dir: Option<&Path>,
    tell: Tell<'_>,
) -> Result<Replayed, ArchiveError> {
    let (mut reader, mut shards) = (Backups::new(destination, engine_dir), Vec::new());
    for group in groups(destination, cluster)? {
        let replayed = verify_group(destination, (&group, since_ms), &mut reader, tell);
        shards.push(replayed.map_err(|error| error.in_group(group.shard))?);
    }
    let root = shards.remove(0);
    Ok(Replayed { shards, ..root })
}

fn verify_group(
    destination: &dyn Destination,
    (group, since_ms): (&Group, u64),
    reader: &mut Backups<'_>,
    tell: Tell<'_>,
) -> Result<Replayed, ArchiveError> {
    let (cluster, mut backups) = (group.cluster.as_str(), VecDeque::from(group.backups.clone()));
    let begins = runs_after(destination, cluster, 0).next().transpose()?.map_or(0, |it| it.0.first);
    let first_within = backups.iter().position(|(name, _)| name.index + 1 >= begins);
    let last_before = backups.iter().rposition(|(name, _)| name.at_ms <= since_ms);
    backups.drain(..first_within.max(last_before).unwrap_or(0));
    let (Some(first), Some((newest, _))) = (backups.front(), backups.back()) else {
        return Err(ArchiveError::Failed(format!("{destination} has no backup of {cluster}")));
    };
    let (from, end) = (point_of_backup(destination, first)?, end_of(destination, newest)?);
    let (mut all, mut has_ended) = (Replayed { from, ..Replayed::default() }, false);
    while let Some(backup) = backups.pop_front() {
        let start = point_of_backup(destination, &backup)?;
        all.backups += 1;
        all.backups_after_end += u64::from(has_ended);
        if has_ended && group.shard.is_some() {
            // Each idle shard would read all parts before its own.
            reader.digest(&backup.1, group.shard)?;
            continue;
        }
        let mut loaded = |bytes| tell(Step::Load { bytes, of: backup.1.bytes });
        let mut replay = reader.load(&backup.1, group.shard, &mut loaded)?;
        let mut look = |replay: &Replay, _: Option<&LogEntry>| {
            let index = replay.header().index.0;
            tell(Step::Replay {
                entries: index - from.index,
                of: end.index.max(index) - from.index,
            });
            while let Some((_, file)) = backups.pop_front_if(|(name, _)| name.index <= index) {
                if reader.digest(&file, group.shard)? != Some(replay.keyspace().digest()) {
                    return Err(ArchiveError::of(destination, &file, ANOTHER_DIGEST));
                }
                all.backups += 1;
            }
            Ok(())
        };
        // A cluster that runs adds files meanwhile, perhaps as fast as they are replayed.
        let resumes_at = loop {
            let way = way_from(destination, cluster, point_of(&replay.header()), |way| {
                way.files.len() == FILES_MAX || way.end.index >= end.index
            })?;
            if way.files.is_empty() {
                break way.resumes_at;
            }
            for file in &way.files {
                replay_file(destination, file, &mut replay, &mut look)?;
                all.files += 1;
            }
        };
        (all.to, all.digest) = (point_of(&replay.header()), replay.keyspace().digest());
        all.entries += all.to.index - start.index;
        let lost_end = (all.to.index < group.end.index).then(|| group.end.index.saturating_add(1));
        let resumes_at = resumes_at.or(lost_end);
        has_ended = resumes_at.is_none();
        let gap = resumes_at.map(|next| Gap { first: all.to.index + 1, last: next - 1 });
        // A backup within a gap meets the same one again.
        let is_new = |gap: &Gap| all.gaps.last().is_none_or(|last| last.last != gap.last);
        let gap = gap.filter(is_new);
        all.gaps.extend(gap);
    }
    Ok(all)
}
