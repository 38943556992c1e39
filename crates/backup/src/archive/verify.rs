//! Verifies an archive by replaying it. The digest of the replayed state must match the digest
//! recorded in each archive file and in each backup.
//!
//! After a gap, the replay continues from the next backup, but the verification fails, because
//! entries that were never archived look like a deleted file. Backups after the end of the archive
//! are only checked for damage, because an idle cluster looks like a cluster whose archiving was
//! disabled.

use std::collections::VecDeque;
use std::path::Path;

use quorate_api::backup::archive::{Gap, RecoveryPoint};
use quorate_api::shards::ShardId;
use quorate_offline::archive::{LogEntry, ReplayState};
use quorate_offline::recover::{ReportFn, Step};

use super::forks::{ReplayStart, ShardSplits};
use super::group::groups_strict;
use super::listing::{runs_after, way_from};
use super::reading::{BackupLoader, point_of, point_of_backup, replay_file};
use super::{ArchiveError, Group};
use crate::{Destination, File, Name};

/// The maximum number of file names held in memory at a time.
const FILES_MAX: usize = 50_000;
const ANOTHER_DIGEST: &str = "this backup's digest does not match the digest produced by \
                              replaying the log archive. Check whether a copy of the cluster \
                              writes to the same backup location";

/// The result of replaying one group's archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayResult {
    /// The group that was replayed, or `None` if the cluster is unsharded.
    pub label: Option<ShardId>,
    /// The first backup.
    pub from: RecoveryPoint,
    /// The last replayed entry.
    pub to: RecoveryPoint,
    /// The digest of the state after the last replayed entry.
    pub digest: u64,
    /// The number of backups that were loaded, or whose digests were compared with the replay.
    pub backups: u64,
    /// The number of those backups that are later than the end of the archive.
    pub backups_after_end: u64,
    /// The number of archive files replayed.
    pub files: u64,
    /// The number of entries applied.
    pub entries: u64,
    /// The ranges of missing entries. After each gap, the replay continued from the next backup.
    pub gaps: Vec<Gap>,
}

/// Replays the archive of `cluster`, starting at the last backup made by `since_ms`, or else at the
/// first backup. Backups from before the archive began are skipped. The state is kept in memory, or
/// in the empty directory `engine_dir`. Returns one result per group, starting with the root group.
///
/// # Errors
/// [`ArchiveError`]. A gap is reported in the result, not as an error.
pub fn verify(
    destination: &dyn Destination,
    (cluster, since_ms): (&str, u64),
    engine_dir: Option<&Path>,
    tell: ReportFn<'_>,
) -> Result<Vec<ReplayResult>, ArchiveError> {
    let mut reader = BackupLoader::new(destination, engine_dir);
    let mut results = Vec::new();
    let mut forks = ShardSplits::default();
    for group in groups_strict(destination, cluster)? {
        let replayed = verify_group((cluster, &group, since_ms), (&mut reader, &mut forks), tell);
        results.push(replayed.map_err(|error| error.in_group(&group))?);
    }
    Ok(results)
}

/// Returns the backups of `group` that the verification covers, unless the replay begins at the
/// split that created the group.
fn backups_since(
    destination: &dyn Destination,
    group: &Group,
    since_ms: u64,
) -> Result<Vec<(Name, File)>, ArchiveError> {
    let first = runs_after(destination, &group.cluster, 0).next().transpose()?;
    let (begins, backups) = (first.map_or(0, |(run, _)| run.first), &group.backups);
    let first_within = backups.iter().position(|(name, _)| name.index + 1 >= begins);
    let last_before = backups.iter().rposition(|(name, _)| name.at_ms <= since_ms);
    Ok(backups.iter().skip(first_within.max(last_before).unwrap_or(0)).cloned().collect())
}

fn verify_group(
    (root, group, since_ms): (&str, &Group, u64),
    (reader, forks): (&mut BackupLoader<'_>, &mut ShardSplits),
    tell: ReportFn<'_>,
) -> Result<ReplayResult, ArchiveError> {
    let (destination, cluster) = (reader.destination, group.cluster.as_str());
    let mut fork = forks.start_of(group.shard);
    let mut backups = VecDeque::from(match fork {
        Some(_) => group.backups.clone(),
        None => backups_since(destination, group, since_ms)?,
    });
    let from = match (&fork, backups.front(), group.shard) {
        (Some(fork), ..) => fork.state,
        (None, Some(first), _) => point_of_backup(destination, first)?,
        (None, None, ShardId(1..)) => {
            let why = "no backup contains this shard, and the archive of its parent group does \
                       not reach the split that created the shard";
            return Err(ArchiveError::Unreachable(why.to_owned()));
        }
        _ => {
            return Err(ArchiveError::Failed(format!(
                "{destination} has no backup of cluster {cluster}"
            )));
        }
    };
    let end = group.end_after(destination, from)?;
    let mut all = ReplayResult { label: group.label(), from, ..ReplayResult::default() };
    let mut has_ended = false;
    loop {
        let start = if let Some(fork) = fork.take() {
            fork
        } else {
            let Some(backup) = backups.pop_front() else { return Ok(all) };
            all.backups += 1;
            all.backups_after_end += u64::from(has_ended);
            ReplayStart::in_backup(&backup.1, group.shard, point_of_backup(destination, &backup)?)
        };
        if has_ended && group.is_sharded {
            // Only verify the file. Loading each idle shard would reread the data of all shards
            // that precede it in the backup.
            reader.digest(&start.backup, group.shard)?;
            continue;
        }
        let mut replay = start.load(root, reader, tell)?;
        let mut look = |replay: &ReplayState, _: Option<&LogEntry>| {
            let index = replay.header().index.0;
            forks.note(&start, replay);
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
        // Stop at `end`: a running cluster may add files as fast as they are replayed.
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
        all.entries += all.to.index - start.state.index;
        has_ended = all.note_gap(resumes_at, group.watermark);
    }
}

impl ReplayResult {
    /// Records the entries that are missing after a replay, up to the next file or the group's
    /// `watermark`. Returns true if no entries are missing.
    fn note_gap(&mut self, resumes_at: Option<u64>, watermark: u64) -> bool {
        let lost_end = (self.to.index < watermark).then(|| watermark.saturating_add(1));
        let Some(next) = resumes_at.or(lost_end) else { return true };
        // A replay from a backup inside a gap finds the same gap again.
        if self.gaps.last().is_none_or(|last| last.last != next - 1) {
            self.gaps.push(Gap { first: self.to.index + 1, last: next - 1 });
        }
        false
    }
}
