//! Reads the files of a place, and checks that each is what its name says.

use quorate_api::backup::archive::{Point, Run};
use quorate_offline::archive::{EntryReader, LogEntry, Replay};
use quorate_offline::backup::{self, BackupError, Header, Progress};

use super::ArchiveError;
use crate::encryption::stored_bytes_max;
use crate::{Destination, File, Name};

/// The header of a backup has far fewer bytes.
const HEADER_BYTES_MAX: u64 = 4096;

pub(super) fn point_of(header: &Header) -> Point {
    Point { index: header.index.0, at_ms: header.timestamp_ms }
}

/// Gives the entries of a file to `take`, and returns the digest of the state after them.
///
/// # Errors
/// [`ArchiveError::File`], or that of `take`.
pub fn read_entries<E: From<ArchiveError>>(
    destination: &dyn Destination,
    (run, file): (&Run, &File),
    take: &mut dyn FnMut(LogEntry) -> Result<(), E>,
) -> Result<u64, E> {
    let unusable = |error: BackupError| ArchiveError::of_entries(destination, file, error.into());
    let mut input = destination.open(file).map_err(|error| unusable(error.into()))?;
    let mut reader = EntryReader::new(&mut *input).map_err(unusable)?;
    let (header, first) = (reader.header(), reader.next_index().0);
    let found = Run { cluster: header.cluster.to_string(), first, end: point_of(&header) };
    if found != *run {
        let why = format!(
            "it is not what its name says: it has the entries {first} to {} of cluster {}",
            found.end.index, found.cluster
        );
        return Err(ArchiveError::of(destination, file, why).into());
    }
    while let Some(entry) = reader.entry().map_err(unusable)? {
        take(entry)?;
    }
    Ok(reader.finish().map_err(unusable)?)
}

/// Is called with the state, and with the entry that comes next or `None` at the end of a file.
pub(super) type Look<'a> =
    &'a mut dyn FnMut(&Replay, Option<&LogEntry>) -> Result<(), ArchiveError>;

/// Applies the entries of a file that `replay` lacks, and compares the digests.
pub(super) fn replay_file(
    destination: &dyn Destination,
    (run, file): &(Run, File),
    replay: &mut Replay,
    look: Look<'_>,
) -> Result<(), ArchiveError> {
    let digest = read_entries(destination, (run, file), &mut |entry| {
        if entry.index <= replay.header().index {
            return Ok(());
        }
        look(replay, Some(&entry))?;
        replay.apply(entry).map_err(|error| ArchiveError::of_entries(destination, file, error))
    })?;
    if digest != replay.keyspace().digest() {
        let why = "its entries lead to another digest than its cluster had. Does a copy of that \
                   cluster use the same place?";
        return Err(ArchiveError::of(destination, file, why));
    }
    look(replay, None)
}

/// The state that a backup has, by its header.
pub(super) fn point_of_backup(
    destination: &dyn Destination,
    (name, file): &(Name, File),
) -> Result<Point, ArchiveError> {
    let start = file.start(stored_bytes_max(HEADER_BYTES_MAX));
    let header = destination.open(&start).map_err(BackupError::from);
    let header = header.and_then(|mut input| backup::header(&mut *input));
    let header = header.map_err(|error| ArchiveError::of(destination, file, error))?;
    let (cluster, index) = (header.cluster.to_string(), header.index.0);
    if (&cluster, index) != (&name.cluster, name.index) {
        let why =
            format!("it is not what its name says: it has entry {index} of cluster {cluster}");
        return Err(ArchiveError::of(destination, file, why));
    }
    Ok(point_of(&header))
}

/// Loads a backup, as [`Replay::load`] does.
pub(super) fn load(
    destination: &dyn Destination,
    file: &File,
    engine_dir: Option<&std::path::Path>,
    progress: Progress<'_>,
) -> Result<Replay, ArchiveError> {
    let mut input = destination
        .open(file)
        .map_err(|it| ArchiveError::of(destination, file, BackupError::from(it)))?;
    Replay::load(&mut *input, engine_dir, progress)
        .map_err(|error| ArchiveError::of_backup(destination, file, error))
}
