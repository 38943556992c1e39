//! Defines the interface to a backup location, which stores files in a flat namespace: a directory,
//! or a prefix in an S3 bucket.

use std::fmt::{Debug, Display};
use std::io::{self, Read, Write};
use std::path::Path;

use quorate_api::backup::Schedule;
use quorate_offline::backup::{self, BackupCounts, BackupError, KeyCounts, START_BYTES};

use crate::encryption::stored_bytes_max;

/// A file in a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The file's name in the destination.
    pub name: String,
    /// The stored size in bytes. The content of an encrypted file is shorter.
    pub bytes: u64,
}

impl File {
    /// Returns a reference to the same file that limits a download to its first `bytes`.
    pub(crate) fn start(&self, bytes: u64) -> Self {
        Self { name: self.name.clone(), bytes: self.bytes.min(bytes) }
    }
}

/// A file that is being written. Dropping it before [`Upload::finish`] removes what was written.
pub trait Upload: Write {
    /// Makes the file complete and durable, and returns its stored size.
    ///
    /// # Errors
    /// The file may be incomplete or not durable.
    fn finish(self: Box<Self>) -> io::Result<u64>;
}

/// A backup location, in which files are stored, listed and removed. `Display` shows the location
/// as users specify it.
///
/// Must: name the location in each error, and never include a secret.
pub trait Destination: Debug + Display + Send + Sync {
    /// True for a directory. Each member may see a different directory, and its calls have no
    /// timeout.
    fn is_directory(&self) -> bool;

    /// Returns the host and port of the S3 server, if an endpoint was configured.
    fn endpoint(&self) -> Option<&str> {
        None
    }

    /// Returns the IDs of the encryption keys; see [`Keys::ids`](crate::Keys::ids).
    fn key_ids(&self) -> String {
        String::new()
    }

    /// True if the destination is known to be on the same file system as `path`.
    fn is_on_volume_of(&self, _path: &Path) -> bool {
        false
    }

    /// Prepares and checks the destination. Called at startup and before each backup.
    ///
    /// # Errors
    /// Backups must not be written to the destination at present.
    fn prepare(&self) -> io::Result<()> {
        Ok(())
    }

    /// The files whose names begin with `prefix`, in any order.
    ///
    /// # Errors
    /// The destination failed.
    fn list(&self, prefix: &str) -> io::Result<Vec<File>>;

    /// Returns, in name order, the first `count` files whose names begin with `prefix` and sort
    /// after `after`. An archive may have millions of files, so an implementation should not list
    /// them all.
    ///
    /// # Errors
    /// The destination failed.
    fn list_after(&self, prefix: &str, after: &str, count: usize) -> io::Result<Vec<File>> {
        Ok(first_after(self.list(prefix)?, after, count))
    }

    /// Begins a file of roughly `expected_bytes`.
    ///
    /// # Errors
    /// The destination failed.
    fn create(&self, name: &str, expected_bytes: u64) -> io::Result<Box<dyn Upload + '_>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    /// The destination failed.
    fn open(&self, file: &File) -> io::Result<Box<dyn Read>>;

    /// Renames a file. A reader never sees a partial file under the new name.
    ///
    /// # Errors
    /// The destination failed. Either name may exist, or both.
    fn rename(&self, file: &File, to: &str) -> io::Result<()>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    /// The destination failed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Aborts unfinished uploads that [`Destination::list`] does not show, if their names begin
    /// with `prefix` and are `chosen`.
    ///
    /// # Errors
    /// The destination failed.
    fn abort_uploads(&self, prefix: &str, chosen: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

/// Selects the result of [`Destination::list_after`] from a complete listing.
pub(crate) fn first_after(mut files: Vec<File>, after: &str, count: usize) -> Vec<File> {
    files.retain(|file| file.name.as_str() > after);
    files.sort_by(|one, other| one.name.cmp(&other.name));
    files.truncate(count);
    files
}

/// The numbers of keys in a backup. It fetches only the start of the file.
///
/// # Errors
/// The start of the file is unreadable, or the file is not a backup.
pub fn key_counts(destination: &dyn Destination, file: &File) -> Result<KeyCounts, BackupError> {
    backup::key_counts(&mut *destination.open(&file.start(stored_bytes_max(START_BYTES)))?)
}

/// Returns true if `destination` has no key, although the newest intact backup of `cluster` is
/// encrypted. A restore or a recovery changes the cluster ID, so the backups of other clusters
/// decide while `cluster` has none.
///
/// # Errors
/// The location can't be listed, or the deciding backup can't be read.
pub fn has_encrypted_backups(destination: &dyn Destination, cluster: &str) -> io::Result<bool> {
    if !destination.key_ids().is_empty() {
        return Ok(false);
    }
    let mut backups = crate::all_backups_among(&destination.list(crate::Name::PREFIX)?);
    backups.sort_by_key(|(name, _)| name.cluster == cluster);
    for (_, file) in backups.iter().rev() {
        match key_counts(destination, file) {
            // This destination has no key, so it can detect an unsupported version only in an
            // unencrypted file.
            Ok(_) | Err(BackupError::Version(_)) => return Ok(false),
            Err(BackupError::Key(_)) => return Ok(true),
            Err(BackupError::Io(error)) if error.kind() != io::ErrorKind::NotFound => {
                let text = format!(
                    "can't check whether the backups in {destination} are encrypted: {}: {error}",
                    file.name
                );
                return Err(io::Error::new(error.kind(), text));
            }
            // A damaged or just deleted backup must not prevent a new one, but proves nothing.
            Err(_) => {}
        }
    }
    Ok(false)
}

/// Fails if a node of `cluster` would add unencrypted files to encrypted backups.
pub(crate) fn check_key(destination: &dyn Destination, cluster: &str) -> io::Result<()> {
    if has_encrypted_backups(destination, cluster)? {
        return Err(io::Error::other(Schedule::missing_key(&destination.to_string())));
    }
    Ok(())
}

/// Counts the keys of each database and namespace in a backup. It stops reading once it has found
/// the counts, which are normally within the first megabytes.
pub(crate) fn census(
    destination: &dyn Destination,
    file: &File,
) -> Result<BackupCounts, BackupError> {
    backup::census(&mut *destination.open(file)?)
}
