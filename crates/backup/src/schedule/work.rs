//! Implements the steps of a scheduled backup that access the backup location, and can therefore
//! block indefinitely.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use quorate_api::Backup;
use quorate_api::backup::{History, RecoveryStart, ShardHistory, Success};
use quorate_api::shards::ShardId;

use super::{ScheduleConfig, second_writer};
use crate::destination::check_key;
use crate::{Destination, File, Name, Retention, archive};

/// The state that a worker thread shares with the scheduler thread that supervises it.
#[derive(Default)]
pub(super) struct Progress {
    steps: AtomicU64,
    is_cancelled: AtomicBool,
    is_reading: AtomicBool,
    /// The backup stream. The supervisor can drop it, which frees the node's frozen state.
    backup: Mutex<Option<Backup>>,
}

impl Progress {
    pub(super) fn of(backup: Backup) -> Self {
        Self { backup: Mutex::new(Some(backup)), is_reading: true.into(), ..Self::default() }
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps.load(Relaxed)
    }

    /// True while the node may keep a frozen state for this work.
    pub(super) fn is_reading(&self) -> bool {
        self.is_reading.load(Relaxed)
    }

    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
        self.stop_reading();
    }

    fn stop_reading(&self) {
        self.is_reading.store(false, Relaxed);
        *self.backup() = None;
    }

    fn backup(&self) -> MutexGuard<'_, Option<Backup>> {
        self.backup.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn step(&self) -> io::Result<()> {
        self.steps.fetch_add(1, Relaxed);
        if self.is_cancelled.load(Relaxed) { Err(io::Error::other("given up")) } else { Ok(()) }
    }

    fn next_piece(&self) -> io::Result<Option<Bytes>> {
        let piece = self.backup().as_mut().and_then(|backup| backup.pieces.blocking_recv());
        self.step()?;
        piece.transpose().map_err(|error| match error {
            quorate_api::Error::NotApplied { reason, .. } => io::Error::other(reason),
            error => io::Error::other(error),
        })
    }
}

struct ProgressReader<'a>(Box<dyn Read>, &'a Progress);

impl Read for ProgressReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.1.step()?;
        self.0.read(into)
    }
}

/// Which of the backups in the record exist in the destination.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExistingBackups {
    /// The pending backup, if it belongs to this interval, has its final name, and passes
    /// verification.
    pub(super) adopted: Option<Success>,
    /// True if the last good backup was written to this location, but is missing.
    pub(super) lacks_last: bool,
}

fn is_file_of(success: &Success, file: &File) -> bool {
    success.name == file.name && success.bytes == file.bytes
}

/// True if the destination does not have this backup, or has it with another size.
pub(super) fn lacks(destination: &dyn Destination, backup: &Success) -> io::Result<bool> {
    let files = destination.list(&backup.name)?;
    Ok(!files.iter().any(|file| is_file_of(backup, file)))
}

/// Prepares the destination for writing, unless that would put plain files beside encrypted ones.
fn open(plan: &ScheduleConfig, history: &History) -> io::Result<()> {
    let schedule = plan.schedule();
    schedule.check_key(history).map_err(io::Error::other)?;
    plan.destination.prepare()?;
    let is_new = history.last.as_ref().is_none_or(|last| last.place != schedule.place());
    if is_new { check_key(&*plan.destination, &history.cluster) } else { Ok(()) }
}

/// Inspects the destination before the attempt that starts at `at_ms`, and frees space there.
/// `others` are the Raft IDs of the other members.
pub(super) fn prepare(
    plan: &ScheduleConfig,
    history: &History,
    others: &[u64],
    at_ms: u64,
    progress: &Progress,
) -> io::Result<ExistingBackups> {
    let (destination, schedule) = (&*plan.destination, plan.schedule());
    open(plan, history)?;
    let files = destination.list(&Name::prefix_of(&history.cluster))?;
    let file_of = |success: &Success| files.iter().find(|file| is_file_of(success, file));
    let is_here = |success: &&Success| success.place == schedule.place();
    let adopted = history.pending.as_ref().filter(is_here).filter(|pending| {
        pending.at_ms / schedule.every_ms() == at_ms / schedule.every_ms()
            && Name::parse(&pending.name)
                .zip(file_of(pending))
                .is_some_and(|(name, file)| verifies(destination, &name, file, progress))
    });
    let lacks_last = history.last.as_ref().filter(is_here).is_some_and(|it| file_of(it).is_none());
    // Ignore the age limit, which would remove all but one backup while attempts keep failing.
    let plan =
        ScheduleConfig { retention: Retention { age: None, ..plan.retention }, ..plan.clone() };
    if let Err(error) = prune(&plan, history, others, at_ms, progress) {
        // Pruning runs again after the backup, and reports its failure then.
        tracing::debug!(%error, "old files were not removed before a backup");
    }
    Ok(ExistingBackups { adopted: adopted.cloned(), lacks_last })
}

/// Applies retention at `now_ms`. Counting starts at the recorded backup, which is therefore kept.
/// If the location lacks that backup, counting starts at the newest earlier file that verifies.
/// Backups that the policy of one of the members `others` keeps are also kept.
pub(super) fn prune(
    plan: &ScheduleConfig,
    history: &History,
    others: &[u64],
    now_ms: u64,
    progress: &Progress,
) -> io::Result<()> {
    let (destination, last) = (&*plan.destination, history.last.as_ref());
    second_writer::check(destination, &history.cluster)?;
    if let Some(name) = second_writer::find(destination, history, None)? {
        // Either `history` is outdated, or there is a second writer. The next backup decides.
        tracing::debug!("old files stay, because {name} is newer than the recorded backup");
        return Ok(());
    }
    let retention = plan.retention.with_policies_of(destination, &history.cluster, others)?;
    let is_good = |name: &Name, file: &File| {
        let Some(last) = last else { return false };
        let is_earlier = Name::parse(&last.name).is_some_and(|recorded| *name < recorded);
        is_file_of(last, file) || (is_earlier && verifies(destination, name, file, progress))
    };
    retention.apply(destination, &history.cluster, now_ms, &is_good)
}

/// Records the retention policy of the member `node` in its backup location.
pub(super) fn publish_retention(
    plan: &ScheduleConfig,
    history: &History,
    node: u64,
) -> io::Result<()> {
    open(plan, history)?;
    plan.retention.publish(&*plan.destination, &history.cluster, node)
}

/// The restorable range of the archive, in the form that the backup record stores.
#[derive(Debug)]
pub(super) struct RestorableRange {
    pub(super) restorable: Option<RecoveryStart>,
    pub(super) shards: Vec<ShardHistory>,
}

impl RestorableRange {
    /// Stores the range in `history`. Keeps each shard's `last`, because another member may have
    /// recorded a later backup meanwhile.
    pub(super) fn note_in(&self, history: &mut History) {
        history.restorable = self.restorable;
        for (recorded, found) in history.shards.iter_mut().zip(&self.shards) {
            *recorded = ShardHistory { last: recorded.last, ..*found };
        }
    }
}

/// Determines the restorable range of the archive, and then removes old archive files. `archived`
/// is the last entry that the members have stored for each group. The second result is an error if
/// the archive ends before those entries, or if the removal fails.
pub(super) fn keep_up_archive(
    plan: &ScheduleConfig,
    cluster: &str,
    RestorableRange { restorable, mut shards }: RestorableRange,
    archived: &[u64],
    progress: &Progress,
) -> io::Result<(RestorableRange, io::Result<()>)> {
    let (destination, begun, step) = (&*plan.destination, Instant::now(), || drop(progress.step()));
    let mut restorable = archive::restorable(destination, cluster, restorable, &step)?;
    if let Some(root) = restorable.filter(|_| !shards.is_empty()) {
        let whose = (cluster, root.from.index);
        let from = archive::restorable_with_shards(destination, whose, &mut shards, &step)?;
        restorable = from.map(|from| RecoveryStart { from, ..root });
    }
    let checked =
        restorable.map(|it| [it.checked].into_iter().chain(shards.iter().map(|it| it.checked)));
    let mut ends = checked.into_iter().flatten().zip(archived).zip((0..).map(ShardId));
    if let Some(((checked, archived), shard)) = ends.find(|((found, stored), _)| found < *stored) {
        let of = if shards.is_empty() { String::new() } else { format!(" of {}", shard.name()) };
        let why = format!(
            "in {destination} it ends with entry {checked}{of}, but the members have stored entry \
             {archived}. Do all of them see the same directory, and does nothing else remove files?"
        );
        return Ok((RestorableRange { restorable: None, shards }, Err(io::Error::other(why))));
    }
    // Limit the time, because this member makes no backup meanwhile. The next round continues.
    let goes_on = || progress.step().is_ok() && begun.elapsed() < plan.every / 2;
    let pruned = second_writer::check(destination, cluster)
        .and_then(|()| archive::prune(destination, cluster, &goes_on));
    Ok((RestorableRange { restorable, shards }, pruned))
}

fn verifies(destination: &dyn Destination, name: &Name, file: &File, progress: &Progress) -> bool {
    let outcome = verify(destination, name, file, progress);
    outcome
        .inspect_err(|error| tracing::warn!("{name} does not count as a backup: {error}"))
        .is_ok_and(|shards| shards == name.shards)
}

/// Writes the backup under its temporary name, reads it back, and verifies it as a restore would.
/// Also returns the final name, because a split may have added a shard since `name` was chosen.
pub(super) fn store(
    destination: &dyn Destination,
    name: &Name,
    expected_bytes: u64,
    progress: &Progress,
) -> io::Result<(Name, File)> {
    let mut upload = destination.create(&name.partial(), expected_bytes)?;
    let mut copy = || {
        while let Some(piece) = progress.next_piece()? {
            upload.write_all(&piece)?;
        }
        io::Result::Ok(())
    };
    let copied = copy();
    // Order matters: release the frozen state first, because aborting an upload may be slow.
    progress.stop_reading();
    copied?;
    let file = File { name: name.partial(), bytes: upload.finish()? };
    let shards = verify(destination, name, &file, progress).inspect_err(|_| {
        // If this fails, too, the next attempt removes the file.
        drop(destination.remove(&file.name));
    })?;
    Ok((Name { shards, ..name.clone() }, file))
}

/// Reads a stored backup back and verifies it. Returns its number of shards.
fn verify(
    destination: &dyn Destination,
    name: &Name,
    file: &File,
    progress: &Progress,
) -> io::Result<u16> {
    let failed = |why: String| io::Error::other(format!("reading back from {destination}: {why}"));
    let mut input = ProgressReader(destination.open(file)?, progress);
    let verified = quorate_offline::backup::verify(&mut input, &mut |_| {});
    let verified = verified.map_err(|error| failed(error.to_string()))?;
    let found = (verified.header.cluster.to_string(), verified.header.index.0);
    if found != (name.cluster.clone(), name.index) {
        return Err(failed(format!("{} is another backup", file.name)));
    }
    Ok(verified.shards)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::Directory;

    fn name(at_ms: u64) -> Name {
        Name { at_ms, index: 1, cluster: "aa".to_owned(), shards: 0 }
    }

    #[test]
    fn a_file_that_does_not_verify_is_a_failure_and_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (sender, pieces) = tokio::sync::mpsc::channel(1);
        sender.try_send(Ok(Bytes::from_static(b"QUORBKUP"))).unwrap();
        drop(sender);
        let progress = Progress::of(Backup { index: 1, pieces });
        let error = store(&Directory::new(dir.path()), &name(0), 0, &progress).unwrap_err();
        assert!(error.to_string().contains("it ends early"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_damaged_pending_backup_is_not_recorded_as_a_success_and_no_backup_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let plan = ScheduleConfig {
            destination: Arc::new(Directory::new(dir.path())),
            every: Duration::from_secs(60),
            retention: Retention { count: 1, ..Retention::default() },
            archive_every: None,
        };
        let success = |at_ms| {
            let (name, place) = (name(at_ms).to_string(), plan.schedule().place());
            Some(Success { at_ms, name, place, bytes: 1, ..Success::default() })
        };
        for at_ms in [1000, 61_000] {
            std::fs::write(dir.path().join(name(at_ms).to_string()), "x").unwrap();
        }
        let history = History { cluster: "aa".to_owned(), ..History::default() };
        for (last, lacks_last) in [(None, false), (success(1000), false), (success(62_000), true)] {
            let history = History { last, pending: success(61_000), ..history.clone() };
            let found = prepare(&plan, &history, &[], 119_999, &Progress::default()).unwrap();
            assert_eq!(found, ExistingBackups { adopted: None, lacks_last });
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
        }
    }
}
