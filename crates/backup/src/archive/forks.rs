//! Rebuilds shards that a split created after the backup. Such a shard starts with its parent's
//! state at the SPLIT entry, and the shard's own archive starts with the next entry, FORK.
//!
//! The parent's replay records the position of each split. The parent is then replayed again up to
//! that position for each child, so only one state has to exist at a time.

use std::rc::Rc;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::shards::ShardId;
use quorate_offline::archive::{ReplayState, logged};
use quorate_offline::backup::BackupError;
use quorate_offline::recover::{ReportFn, Step};

use super::ArchiveError;
use super::group::{cluster_id, cluster_of};
use super::listing::{runs_after, way_from};
use super::reading::{BackupLoader, open_entries, point_of, read_entries};
use crate::{Destination, File};

/// How many files are searched for the FORK entry. It is nearly always in the first file listed,
/// but files from other members may overlap that one.
const FILES_OF_FORK_MAX: usize = 16;

/// The state with which the replay of a group begins.
#[derive(Clone, Debug)]
pub(super) struct ReplayStart {
    /// The backup from which the state is built.
    pub(super) backup: File,
    pub(super) state: RecoveryPoint,
    shard: ShardId,
    /// The start of the parent group, if the backup does not contain this group.
    parent: Option<Rc<Self>>,
}

impl ReplayStart {
    /// Returns a replay start that loads the state of `shard` from `backup`. `state` is the log
    /// position of the shard in that backup.
    pub(super) fn in_backup(backup: &File, shard: ShardId, state: RecoveryPoint) -> Self {
        Self { backup: backup.clone(), state, shard, parent: None }
    }

    /// Builds the starting state. `root` is the root group's cluster ID.
    pub(super) fn load(
        &self,
        root: &str,
        backups: &mut BackupLoader<'_>,
        tell: ReportFn<'_>,
    ) -> Result<ReplayState, ArchiveError> {
        let (destination, of) = (backups.destination, self.backup.bytes);
        let Some(parent) = &self.parent else {
            return backups
                .load(&self.backup, self.shard, &mut |bytes| tell(Step::Load { bytes, of }));
        };
        let (mut replay, split) = (parent.load(root, backups, tell)?, self.state.index - 1);
        let (cluster, from) = (cluster_of(root, parent.shard), parent.state);
        // The parent's own replay has compared the digests of these files.
        for (run, file) in way_from(destination, &cluster, from, |it| it.end.index >= split)?.files
        {
            read_entries(destination, (&run, &file), &mut |entry| {
                if entry.index <= replay.header().index || entry.index.0 > split {
                    return Ok(());
                }
                tell(Step::Replay { entries: entry.index.0 - from.index, of: split - from.index });
                replay.apply(entry).map_err(|it| ArchiveError::of_entries(destination, &file, it))
            })?;
        }
        replay.fork(cluster_id(root)).map_err(|error| ArchiveError::Failed(error.to_string()))?;
        Ok(replay)
    }
}

/// The splits found during replays: each split's number, and the start of its child shard.
#[derive(Debug, Default)]
pub(super) struct ShardSplits(Vec<(u64, ReplayStart)>);

impl ShardSplits {
    /// Records a split or its cancellation at the current state of the replay that began at
    /// `start`.
    pub(super) fn note(&mut self, start: &ReplayStart, replay: &ReplayState) {
        if let Some(number) = replay.given_up() {
            self.0.retain(|(of, _)| *of != number);
        }
        let is_new = |number| self.0.iter().all(|(of, _)| *of != number);
        if let Some(plan) = replay.just_split().filter(|plan| is_new(plan.number)) {
            let (split, parent) = (point_of(&replay.header()), Some(Rc::new(start.clone())));
            let (backup, state) =
                (start.backup.clone(), RecoveryPoint { index: split.index + 1, ..split });
            self.0.push((plan.number, ReplayStart { backup, state, shard: plan.child, parent }));
        }
    }

    /// Returns the start of `shard`, if a replay has passed the split that created it.
    pub(super) fn start_of(&self, shard: ShardId) -> Option<ReplayStart> {
        let own = self.0.iter().filter(|(_, start)| start.shard == shard);
        own.max_by_key(|(number, _)| number).map(|(_, start)| start.clone())
    }

    /// Returns the highest number of a shard created by a recorded split, or 0 if there is none.
    pub(super) fn highest(&self) -> u16 {
        self.0.iter().map(|(_, start)| start.shard.0).max().unwrap_or(0)
    }
}

/// True if the archive of `cluster` has a file that starts with FORK directly after the entry
/// `after`. An unreadable file is reported later, by the restore that needs it.
pub(super) fn forks_after(
    destination: &dyn Destination,
    cluster: &str,
    after: u64,
) -> std::io::Result<bool> {
    for found in runs_after(destination, cluster, after).take(FILES_OF_FORK_MAX) {
        let (run, file) = found?;
        if run.first == after + 1
            && let Ok(mut reader) = open_entries(destination, (&run, &file))
        {
            return match reader.entry() {
                Err(BackupError::Io(error)) => Err(error),
                entry => Ok(entry.ok().flatten().is_some_and(|entry| logged::is_fork(&entry))),
            };
        }
    }
    Ok(false)
}
