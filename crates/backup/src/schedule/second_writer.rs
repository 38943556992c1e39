//! Detects a second cluster with the same ID in a backup location, such as a clone of the data
//! directories, and suspends retention in both clusters.
//!
//! A backup is in the replicated record before its file receives the final name. A file that is
//! newer than the record therefore belongs to another history. The evidence disappears with the
//! cluster's next backup, so it is preserved in a file named `conflict-<cluster>.txt`, which only
//! an operator removes. Both clusters continue to create backups, because neither can tell which of
//! them is the original.

use std::io::{self, ErrorKind};

use quorate_api::backup::{History, Success};
use quorate_offline::backup::BackupError;

use crate::archive::contents_of;
use crate::{Destination, File, Name, backups_among};

/// The maximum number of unrecorded files whose header is read, with one request each.
const OPENED_MAX: usize = 100;

fn marker_of(cluster: &str) -> String {
    format!("conflict-{cluster}.txt")
}

/// Returns the name of a backup in the location that is newer than all backups in `history`, other
/// than `own`. The result proves a second writer only if `history` was still current afterwards.
pub(super) fn find(
    destination: &dyn Destination,
    history: &History,
    own: Option<&Success>,
) -> io::Result<Option<String>> {
    let recorded = history.last.iter().chain(&history.pending);
    let newest = recorded.filter_map(|it| Name::parse(&it.name)).max();
    let mut backups = backups_among(&destination.list(&Name::prefix_of(&history.cluster))?);
    backups.retain(|(name, file)| {
        Some(name) > newest.as_ref() && own.is_none_or(|own| own.name != file.name)
    });
    for (name, file) in backups.into_iter().take(OPENED_MAX) {
        if is_backup(destination, &name, &file)? {
            return Ok(Some(file.name));
        }
    }
    Ok(None)
}

/// Returns false if `file` is missing or damaged, or if its header has another log index than
/// `name`.
fn is_backup(destination: &dyn Destination, name: &Name, file: &File) -> io::Result<bool> {
    match contents_of(destination, file) {
        Ok(contents) => Ok(contents.header.index.0 == name.index),
        Err(BackupError::Io(error)) if error.kind() != ErrorKind::NotFound => Err(error),
        // The other cluster may have another key or a later version.
        Err(BackupError::Key(_) | BackupError::Version(_)) => Ok(true),
        Err(_) => Ok(false),
    }
}

/// Suspends retention in every cluster with this ID, because of the other cluster's `backup`.
pub(super) fn mark(destination: &dyn Destination, cluster: &str, backup: &str) -> io::Result<()> {
    let mut upload = match destination.create(&marker_of(cluster), 0) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        upload => upload?,
    };
    writeln!(upload, "Two clusters with this ID write here. One of them did not create {backup}.")?;
    writeln!(upload, "Neither cluster deletes old backups while this file exists.")?;
    upload.finish().map(drop)
}

/// Checks that the files with the ID `cluster` in `destination` belong to one history.
///
/// # Errors
/// A cluster has found a second writer, or the destination has failed.
pub fn check(destination: &dyn Destination, cluster: &str) -> io::Result<()> {
    let marker = marker_of(cluster);
    if destination.list(&marker)?.iter().all(|file| file.name != marker) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "another cluster with the same ID, such as a clone, has written backups to {destination}. \
         Give the clone another backup-to, move the backups that its log names there, and then \
         delete {marker}"
    )))
}
