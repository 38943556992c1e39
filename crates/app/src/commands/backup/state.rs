//! Parses the target of a point-in-time recovery, and rebuilds the state at that target in
//! temporary storage. The restore, import and verify commands share this code.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, BufReader, Read, Seek as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::duration::{self, LONGEST};
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_backup::archive::{self, ArchiveError, RebuiltCluster, Target};
use quorate_backup::{Destination, check_single_writer};
use quorate_client::progress::{Progress, Unit};
use quorate_env::disk::DirLock;
use quorate_offline::archive::ReplayState;
use quorate_offline::backup::{BlockReader, Header, RestoreError, ShardSummary, TableOfContents};
use quorate_offline::recover::Step;

use super::input::BackupInput;
use super::place::{self, BackupLocation, failed};
use crate::commands::destination::{STANDARD, within};
use crate::failure::Failure;
use crate::output::moment;
use crate::settings::layers::Layers;
use crate::{settings, stop};

pub(super) const NO_LOCATION: &str =
    "specify a directory or s3://BUCKET/PREFIX, or pass --config with a file that sets backup-to";
/// The name prefix of temporary files and directories.
const SCRATCH: &str = "quorate-replay-";
/// The number of attempts to remove a directory into which a replay may still be writing.
const REMOVALS_MAX: usize = 3;

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        failed(error)
    }
}

/// Fails with `advice` if one of the flags `names` is given.
pub(crate) fn refuse(layers: &Layers, names: &[&str], advice: &str) -> Result<(), Failure> {
    names.iter().find_map(|name| layers.get(name)).map_or(Ok(()), |it| Err(it.refused(advice)))
}

/// The target in `--before` or `--until`, if there is one.
///
/// # Errors
/// The target is malformed, or both flags are given.
pub(crate) fn target(layers: &Layers) -> Result<Option<Target>, Failure> {
    let until = layers.parse("until", |text| match text {
        "end" => Ok(Target::End),
        time => time_ms(time).map(Target::Until).map_err(|it| it + ", or `end`"),
    })?;
    if until.is_some() {
        refuse(layers, &["before"], "--before and --until cannot be combined")?;
    }
    Ok(until.or(layers.parse("before", before)?))
}

/// Parses an entry as `backup log` prints it: INDEX, SHARD:INDEX, or a timestamp.
fn before(text: &str) -> Result<Target, String> {
    if let Ok(at_ms) = archive::parse_time(text) {
        return Ok(Target::Until(at_ms.saturating_sub(1)));
    }
    let advice = "specify a log entry as `backup log` prints it, such as 48113, 2:48113 in a \
                  cluster with shards, or '2026-12-30 14:02:07.311 UTC'. For an age such as 5m, or \
                  for `end`, use --until";
    let Some((shard, index)) = text.split_once(':') else {
        let index = settings::number(text, 1..=u64::MAX);
        return index.map(Target::Before).map_err(|_| advice.to_owned());
    };
    let shard = shard.parse().ok().filter(|shard| usize::from(*shard) <= SHARDS_MAX).map(ShardId);
    let entry = shard.zip(index.parse().ok().filter(|index| *index > 0));
    entry.map(|(shard, index)| Target::BeforeIn(shard, index)).ok_or_else(|| advice.to_owned())
}

/// The Unix milliseconds of `--since`, which is an age or a time; 0 without it.
pub(super) fn since_ms(layers: &Layers) -> Result<u64, Failure> {
    Ok(layers.parse("since", time_ms)?.unwrap_or(0))
}

/// Converts an age or a timestamp to Unix milliseconds.
fn time_ms(text: &str) -> Result<u64, String> {
    let Ok(age) = duration::parse(text, None, Duration::ZERO..=LONGEST) else {
        return archive::parse_time(text).map_err(|it| it + ", or an age such as 30m");
    };
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    Ok(quorate::env::real::env().clock.wall_ms().saturating_sub(age_ms))
}

/// The directory or prefix in the argument `name`.
pub(crate) fn destination(layers: &Layers, name: &str) -> Result<Box<dyn Destination>, Failure> {
    match BackupLocation::of(layers, name)? {
        Some(BackupLocation::Local(path)) if path == STANDARD || Path::new(&path).is_file() => {
            Err(Failure::usage(format!(
                "{path} is a single file; specify the directory that contains the backups and the \
                 log archive"
            )))
        }
        Some(place) => place.destination(layers),
        None => Err(Failure::usage(NO_LOCATION)),
    }
}

/// Returns the cluster ID in `--cluster`, or else the only cluster with backups in `destination`.
/// The function never guesses among several clusters, because after a disaster the newest backup
/// may belong to a new, empty cluster.
pub(super) fn cluster(layers: &Layers, destination: &dyn Destination) -> Result<String, Failure> {
    let backups = place::backups_in(destination)?;
    let newest = BTreeMap::from_iter(backups.iter().map(|(name, _)| (name.cluster.as_str(), name)));
    let given = layers.get("cluster").map(|given| given.text);
    let only = newest.keys().next().copied().filter(|_| newest.len() == 1);
    if let Some(cluster) = given.or(only).filter(|cluster| newest.contains_key(cluster)) {
        return Ok(cluster.to_owned());
    }
    let shown = |(cluster, name): (&&str, &&quorate_backup::Name)| {
        let at = archive::exact_time(name.at_ms);
        format!("\n  --cluster {cluster}  (newest backup: entry {}, {at})", name.index)
    };
    let all = String::from_iter(newest.iter().map(shown));
    Err(failed(match given {
        _ if newest.is_empty() => {
            format!("{destination} has no backups with a file name generated by Quorate")
        }
        Some(given) => format!("{destination} has no backup of cluster {given:?}. Choose:{all}"),
        None => format!("{destination} has backups of several clusters. Choose one:{all}"),
    }))
}

/// Fails if a clone of `cluster` has written files to the same location, because the newest backup
/// might then belong to the clone.
pub(super) fn require_one_writer(
    destination: &dyn Destination,
    cluster: &str,
) -> Result<(), Failure> {
    check_single_writer(destination, cluster)
        .map_err(|error| failed(format!("{error}. To use one backup now, name its file")))
}

/// The temporary storage for a replay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TempStorage<'a> {
    /// A directory that exists.
    pub(crate) parent: &'a Path,
    /// True to keep the replayed state on disk in `parent` instead of in memory.
    pub(crate) is_on_disk: bool,
    /// True if the command handles signals itself after the replay.
    pub(crate) handles_signals: bool,
}

fn scratch_path(parent: &Path) -> PathBuf {
    parent.join(format!("{SCRATCH}{:016x}", quorate::env::real::env().rng.next_u64()))
}

/// Creates an unlinked temporary file, which disappears regardless of how the process exits.
///
/// # Errors
/// The file can't be created in `parent`.
pub(crate) fn unlinked_file(parent: &Path) -> Result<fs::File, Failure> {
    let (path, mut options) = (scratch_path(parent), OpenOptions::new());
    let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| fs::remove_file(&path).map(|()| file)).map_err(|it| within(parent, &it))
}

/// The private directory of an on-disk replay. Its contents are unencrypted, so the directory is
/// removed on drop, and also on a signal, which then terminates the process.
pub(crate) struct EngineDir {
    path: PathBuf,
    /// The directory that contains `path` and the lock file.
    scratch: PathBuf,
    _lock: Box<dyn DirLock>,
}

impl EngineDir {
    /// Creates the directory, or returns `None` for an in-memory replay. Also removes directories
    /// left by replays that were killed.
    ///
    /// # Errors
    /// The directory can't be created.
    pub(crate) fn new(
        TempStorage { parent, is_on_disk, handles_signals }: TempStorage<'_>,
    ) -> Result<Option<Self>, Failure> {
        // A directory that can't be locked is in use or belongs to another user.
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(SCRATCH)
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
                && entry.path().join("engine").exists()
            {
                drop(Self::locked(entry.path()));
            }
        }
        let make = |path: PathBuf| {
            let signalled = path.clone();
            stop::at_signal(move || {
                let is_replaying = signalled.exists();
                // The replay is still running and may add a file, so repeat the removal.
                (0..REMOVALS_MAX).for_each(|_| drop(fs::remove_dir_all(&signalled)));
                is_replaying || !handles_signals
            })?;
            DirBuilder::new().mode(0o700).create(&path)?;
            let dir = Self::locked(path)?;
            fs::create_dir(&dir.path).map(|()| dir)
        };
        let made = is_on_disk.then(|| make(scratch_path(parent)));
        made.transpose().map_err(|error| within(parent, &error))
    }

    fn locked(path: PathBuf) -> io::Result<Self> {
        let lock = quorate::env::real::env().disk.lock(&path.join("lock"))?;
        Ok(Self { path: path.join("engine"), scratch: path, _lock: lock })
    }

    /// The empty directory for the engine.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for EngineDir {
    fn drop(&mut self) {
        // If this fails, the next replay tries again.
        drop(fs::remove_dir_all(&self.scratch));
    }
}

/// Returns a callback that displays the progress of a replay.
pub(crate) fn progress() -> impl FnMut(Step) {
    let mut progress = Progress::new();
    move |step| match step {
        Step::Load { bytes, of } => progress.show("loaded", Unit::Bytes, bytes, Some(of)),
        Step::Replay { entries, of } => progress.show("replayed", Unit::Entries, entries, Some(of)),
        Step::Check { .. } | Step::Write { .. } => {}
    }
}

/// Calls `take` with the state of each group in `backup`, root group first, and returns the root
/// group's header. The results of `take` are valid only if this function succeeds.
///
/// # Errors
/// The backup can't be read or is damaged, or `take` has failed.
pub(crate) fn visit_backup(
    backup: &BackupInput,
    scratch: TempStorage<'_>,
    take: &mut dyn FnMut(&ReplayState) -> io::Result<()>,
) -> Result<Header, Failure> {
    let unusable = |error: RestoreError| failed(format!("{}: {error}", backup.name));
    let (dir, mut progress, bytes) = (EngineDir::new(scratch)?, Progress::new(), backup.bytes());
    let mut tell = |done| progress.show("loaded", Unit::Bytes, done, bytes);
    let mut unpacker =
        backup.open().and_then(BlockReader::new).map_err(|it| unusable(it.into()))?;
    loop {
        let loaded = ReplayState::load(&mut unpacker, dir.as_ref().map(EngineDir::path), &mut tell);
        take(&loaded.map_err(unusable)?).map_err(|error| within(scratch.parent, &error))?;
        if !unpacker.next_shard().map_err(|it| unusable(it.into()))? {
            return Ok(unpacker.contents().header);
        }
    }
}

/// Builds the state of each group at `target` and passes it to `take`, root group first. The
/// results of `take` are valid only if this function succeeds, because digests are compared
/// afterwards.
///
/// # Errors
/// A file is missing, damaged or from another cluster, or the archive does not contain the target.
pub(crate) fn visit(
    layers: &Layers,
    destination: &dyn Destination,
    target: Target,
    scratch: TempStorage<'_>,
    take: &mut dyn FnMut(&ReplayState) -> io::Result<()>,
) -> Result<RebuiltCluster, Failure> {
    let (cluster, dir) = (cluster(layers, destination)?, EngineDir::new(scratch)?);
    let dir = dir.as_ref().map(EngineDir::path);
    require_one_writer(destination, &cluster)?;
    if let Target::Until(at_ms) = target {
        warn_if_log_is_ahead(destination, &cluster, at_ms)?;
    }
    let built = archive::state_at(destination, (&cluster, target), dir, take, &mut progress())?;
    if target == Target::End {
        warn_of_unarchived_writes(built.complete_until_ms());
    }
    Ok(built)
}

/// States until when the archive is complete. An archive whose uploads have stopped looks like the
/// archive of an idle cluster, so only the operator can tell whether later writes are missing.
fn warn_of_unarchived_writes(complete_until_ms: u64) {
    let extent = match complete_until_ms {
        0 => "the backup location does not show until when the archive is complete".to_owned(),
        at_ms => format!(
            "the archive is known to be complete only until {}",
            moment::show(at_ms, quorate::env::real::env().clock.wall_ms())
        ),
    };
    quorate_client::progress::say(&format!(
        "warning: {extent}. If clients wrote later, those writes may be missing from this state. \
         If the cluster or one of its data directories still exists, keep it until you have checked"
    ));
}

fn warn_if_log_is_ahead(
    destination: &dyn Destination,
    cluster: &str,
    at_ms: u64,
) -> Result<(), Failure> {
    let now_ms = quorate::env::real::env().clock.wall_ms();
    let ahead_ms = archive::log_ahead_ms(destination, (cluster, at_ms), now_ms).map_err(failed)?;
    if let Some(ahead_ms) = ahead_ms {
        quorate_client::progress::say(&format!(
            "warning: the times in this archive were about {} ahead of the wall clock. --until \
             uses the archive's times, so a wall-clock time can omit writes that were made before \
             it. Take the time or the entry from `quorate backup log`, or use --until end",
            duration::rounded(Duration::from_millis(ahead_ms))
        ));
    }
    Ok(())
}

/// The state at a target, as a plain backup that only this process can read.
pub(crate) struct ReplayedState {
    pub(crate) built: RebuiltCluster,
    pub(crate) contents: TableOfContents,
    /// The serialized states of the Raft groups, one after another.
    file: fs::File,
}

impl ReplayedState {
    /// Builds the state like [`visit`], and writes it to a temporary file.
    ///
    /// # Errors
    /// The replay fails, or the temporary file can't be written.
    pub(crate) fn build(
        layers: &Layers,
        destination: &dyn Destination,
        target: Target,
        scratch: TempStorage<'_>,
    ) -> Result<Self, Failure> {
        let mut file = unlinked_file(scratch.parent)?;
        let mut contents = TableOfContents::default();
        let mut write = |replay: &ReplayState| {
            let keyspace = replay.keyspace();
            if replay.shard() == ShardId::ROOT {
                (contents.header, contents.versioned_keys) =
                    (replay.header(), keyspace.versioned().keys);
            } else {
                contents.shards.push(ShardSummary::of(keyspace));
            }
            replay.write_backup(&mut file)
        };
        let built = visit(layers, destination, target, scratch, &mut write)?;
        contents.map = built.map.clone();
        Ok(Self { built, contents, file })
    }

    /// Returns a reader at the start of the backup, and the backup's size. Invalidates earlier
    /// readers.
    ///
    /// # Errors
    /// An I/O error occurred.
    pub(crate) fn open(&self) -> Result<(Box<dyn Read>, Option<u64>), Failure> {
        let mut file = self.file.try_clone().map_err(failed)?;
        let bytes = file.rewind().and_then(|()| file.metadata()).map_err(failed)?.len();
        let start = self.contents.encode();
        let bytes = bytes + start.len() as u64;
        Ok((
            Box::new(io::Cursor::new(start).chain(BufReader::with_capacity(1 << 20, file))),
            Some(bytes),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::BACKUP_RESTORE;
    use crate::settings::layers::{Layer, Source};

    #[test]
    fn the_before_flag_excludes_the_entry_at_a_timestamp_printed_by_backup_log() {
        let printed = archive::exact_time(951_782_399_040);
        assert_eq!(before(&printed), Ok(Target::Until(951_782_399_039)));
        assert_eq!(before("2:7"), Ok(Target::BeforeIn(ShardId(2), 7)));
        for wrong in ["5m", "end", "14:02:07", "0"] {
            assert!(before(wrong).unwrap_err().contains("use --until"), "{wrong}");
        }
    }

    #[test]
    fn until_accepts_an_age() {
        let mut flags = Layer::new(Source::Flag);
        flags.put("until", "5m");
        let expected_ms = quorate::env::real::env().clock.wall_ms() - 300_000;
        let found = target(&Layers::new(BACKUP_RESTORE, vec![flags])).unwrap();
        assert!(matches!(found, Some(Target::Until(ms)) if ms.abs_diff(expected_ms) < 60_000));
    }
}
