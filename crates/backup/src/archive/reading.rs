//! Reads backups and archive files, and verifies that the content of each file matches its name.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_api::backup::archive::{EntryRange, RecoveryPoint};
use quorate_api::shards::ShardId;
use quorate_offline::archive::{EntryReader, LogEntry, ReplayState, digests_of_backup};
use quorate_offline::backup::{BackupError, BlockReader, Header, ProgressFn, TableOfContents};

use super::ArchiveError;
use crate::encryption::stored_bytes_max;
use crate::name::SHARDS;
use crate::{Destination, File, Name};

/// An upper bound on the header size of an unsharded backup.
const HEADER_BYTES_MAX: u64 = 4096;
/// An upper bound on the header size of a sharded backup, which lists slots and namespace prefixes.
const TABLE_BYTES_MAX: u64 = 256 * 1024;
/// The number of backups kept open. A backup captures its groups at slightly different times, so a
/// restore target between those times needs the previous backup for some groups.
const OPEN_MAX: usize = 2;

pub(super) fn point_of(header: &Header) -> RecoveryPoint {
    RecoveryPoint { index: header.index.0, at_ms: header.timestamp_ms }
}

/// Opens the file of `run`.
pub(super) fn open_entries(
    destination: &dyn Destination,
    (run, file): (&EntryRange, &File),
) -> Result<EntryReader<'static>, ArchiveError> {
    let reader = destination.open(file).map_err(BackupError::from).and_then(EntryReader::new);
    let reader = reader.map_err(|it| ArchiveError::of_entries(destination, file, it.into()))?;
    let (header, first) = (reader.header(), reader.next_index().0);
    let found = EntryRange { cluster: header.cluster.to_string(), first, end: point_of(&header) };
    if found != *run {
        let why = format!(
            "the file's content does not match its name: it has the entries {first} to {} of \
             cluster {}",
            found.end.index, found.cluster
        );
        return Err(ArchiveError::of(destination, file, why));
    }
    Ok(reader)
}

/// Passes the entries of a file to `take`, and returns the recorded digest of the state after them.
pub(super) fn read_entries(
    destination: &dyn Destination,
    (run, file): (&EntryRange, &File),
    take: &mut dyn FnMut(LogEntry) -> Result<(), ArchiveError>,
) -> Result<u64, ArchiveError> {
    let unusable = |error: BackupError| ArchiveError::of_entries(destination, file, error.into());
    let mut reader = open_entries(destination, (run, file))?;
    while let Some(entry) = reader.entry().map_err(unusable)? {
        take(entry)?;
    }
    reader.finish().map_err(unusable)
}

/// A callback that receives the state and the next entry, or `None` at the end of a file.
pub(super) type ReplayCallback<'a> =
    &'a mut dyn FnMut(&ReplayState, Option<&LogEntry>) -> Result<(), ArchiveError>;

/// Applies the entries of a file that `replay` has not applied yet, and verifies the digest.
pub(super) fn replay_file(
    destination: &dyn Destination,
    (run, file): &(EntryRange, File),
    replay: &mut ReplayState,
    look: ReplayCallback<'_>,
) -> Result<(), ArchiveError> {
    let digest = read_entries(destination, (run, file), &mut |entry| {
        if entry.index <= replay.header().index {
            return Ok(());
        }
        look(replay, Some(&entry))?;
        replay.apply(entry).map_err(|error| ArchiveError::of_entries(destination, file, error))
    })?;
    if digest != replay.keyspace().digest() {
        let why = "replaying this file produced a digest that does not match the recorded digest. \
                   Check whether a copy of the cluster writes to the same backup location";
        return Err(ArchiveError::of(destination, file, why));
    }
    look(replay, None)
}

/// Reads the header of a backup.
pub(crate) fn contents_of(
    destination: &dyn Destination,
    file: &File,
) -> Result<TableOfContents, BackupError> {
    let bytes = if file.name.contains(SHARDS) { TABLE_BYTES_MAX } else { HEADER_BYTES_MAX };
    let start = destination.open(&file.start(stored_bytes_max(bytes)))?;
    Ok(BlockReader::new(start)?.contents().clone())
}

/// Reads a backup's header, and returns the position of the group that `name` identifies.
pub(super) fn point_of_backup(
    destination: &dyn Destination,
    (name, file): &(Name, File),
) -> Result<RecoveryPoint, ArchiveError> {
    let contents = contents_of(destination, file);
    let contents = contents.map_err(|error| ArchiveError::of(destination, file, error))?;
    let found = contents
        .groups()
        .find(|(cluster, state)| cluster.to_string() == name.cluster && state.index == name.index);
    found.filter(|_| contents.count() == name.shards).map(|(_, state)| state).ok_or_else(|| {
        let (Header { index, cluster, .. }, shards) = (contents.header, contents.count());
        let with =
            if shards == name.shards { String::new() } else { format!(", with {shards} shards") };
        let why = format!(
            "the file's content does not match its name: it is a backup at entry {index} of \
             cluster {cluster}{with}"
        );
        ArchiveError::of(destination, file, why)
    })
}

/// Loads the parts of backups, one group at a time. A file can only be read sequentially, so it
/// stays open for the next shard.
pub(super) struct BackupLoader<'a> {
    pub(super) destination: &'a dyn Destination,
    /// An empty directory for the disk engine, or `None` to keep the state in memory.
    engine_dir: Option<&'a Path>,
    open: BTreeMap<String, BlockReader<'static>>,
    digests: BTreeMap<String, Vec<u64>>,
}

impl<'a> BackupLoader<'a> {
    pub(super) fn new(destination: &'a dyn Destination, engine_dir: Option<&'a Path>) -> Self {
        Self { destination, engine_dir, open: BTreeMap::new(), digests: BTreeMap::new() }
    }

    /// Loads the state of `shard` from the backup `file`, as [`ReplayState::load`] does.
    /// [`point_of_backup`] must have found the shard in that backup.
    pub(super) fn load(
        &mut self,
        file: &File,
        shard: ShardId,
        progress: ProgressFn<'_>,
    ) -> Result<ReplayState, ArchiveError> {
        let destination = self.destination;
        let mut load = || {
            let mut unpacker = match self.open.remove(&file.name).filter(|it| it.shard() < shard) {
                Some(unpacker) => unpacker,
                None => BlockReader::new(destination.open(file).map_err(BackupError::from)?)?,
            };
            while unpacker.shard() < shard && unpacker.next_shard()? {}
            let replay = ReplayState::load(&mut unpacker, self.engine_dir, progress)?;
            let has_more_parts = shard.0 < unpacker.contents().count();
            if has_more_parts {
                if self.open.len() == OPEN_MAX {
                    self.open.pop_first();
                }
                self.open.insert(file.name.clone(), unpacker);
            }
            Ok(replay)
        };
        load().map_err(|error| ArchiveError::of_backup(destination, file, error))
    }

    /// Returns the digest of the state of `shard` in the backup `file`. The first call for a file
    /// verifies the whole file.
    pub(super) fn digest(
        &mut self,
        file: &File,
        shard: ShardId,
    ) -> Result<Option<u64>, ArchiveError> {
        if !self.digests.contains_key(&file.name) {
            let input = self.destination.open(file).map_err(|it| BackupError::from(it).into());
            let digests = input.and_then(|mut input| digests_of_backup(&mut *input));
            let digests =
                digests.map_err(|it| ArchiveError::of_backup(self.destination, file, it))?;
            self.digests.insert(file.name.clone(), digests);
        }
        Ok(self.digests.get(&file.name).and_then(|all| all.get(usize::from(shard.0)).copied()))
    }
}
