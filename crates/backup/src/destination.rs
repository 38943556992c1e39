//! Defines the interface to a backup location, which stores files in a flat namespace: a directory,
//! or a prefix in an S3 bucket.

use std::fmt::{Debug, Display};
use std::io::{self, Read, Write};
use std::path::Path;

use quorate_offline::backup::{self, BackupError, Census, KeyCounts, START_BYTES};

use crate::encryption::stored_bytes_max;

/// A file in a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its name there.
    pub name: String,
    /// Its size as it is stored. The content of an encrypted file is shorter.
    pub bytes: u64,
}

impl File {
    /// The same, of which at most `bytes` are fetched.
    pub(crate) fn start(&self, bytes: u64) -> Self {
        Self { name: self.name.clone(), bytes: self.bytes.min(bytes) }
    }
}

/// A file that is being written. Dropping it before [`Upload::finish`] removes what was written.
pub trait Upload: Write {
    /// Makes the file complete and durable. Returns its size as it is stored.
    ///
    /// # Errors
    /// It may not be.
    fn finish(self: Box<Self>) -> io::Result<u64>;
}

/// Where backups are stored, listed and removed. It is displayed as users write it.
///
/// Must: name the place in each error, and never a secret.
pub trait Destination: Debug + Display + Send + Sync {
    /// True for a directory: each member may see another one, and its calls have no time limit.
    fn is_directory(&self) -> bool;

    /// The host and port of its server, if one was named.
    fn endpoint(&self) -> Option<&str> {
        None
    }

    /// As [`Keys::ids`](crate::Keys::ids).
    fn key_ids(&self) -> String {
        String::new()
    }

    /// True if it is known to be on the file system that has `path`.
    fn is_on_volume_of(&self, _path: &Path) -> bool {
        false
    }

    /// Called at the start and before each backup.
    ///
    /// # Errors
    /// Backups must not go here now.
    fn prepare(&self) -> io::Result<()> {
        Ok(())
    }

    /// The files whose names begin with `prefix`, in any order.
    ///
    /// # Errors
    /// The destination failed.
    fn list(&self, prefix: &str) -> io::Result<Vec<File>>;

    /// The first `count` of those whose names also come after `after`, in the order of names. An
    /// archive may have millions of files, so a destination should not look at all of them.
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

    /// Gives a file another name. No reader sees a part of it under that name.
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

/// What [`Destination::list_after`] returns of `files`.
pub(crate) fn first_after(mut files: Vec<File>, after: &str, count: usize) -> Vec<File> {
    files.retain(|file| file.name.as_str() > after);
    files.sort_by(|one, other| one.name.cmp(&other.name));
    files.truncate(count);
    files
}

/// The numbers of keys in a backup. It fetches only the start of the file.
///
/// # Errors
/// That start can't be read, or is not that of a backup.
pub fn key_counts(destination: &dyn Destination, file: &File) -> Result<KeyCounts, BackupError> {
    backup::key_counts(&mut *destination.open(&file.start(stored_bytes_max(START_BYTES)))?)
}

/// Counts the keys of each database and namespace in a backup. It stops reading once it has found
/// the counts, which are normally within the first megabytes.
pub(crate) fn census(destination: &dyn Destination, file: &File) -> Result<Census, BackupError> {
    backup::census(&mut *destination.open(file)?)
}
