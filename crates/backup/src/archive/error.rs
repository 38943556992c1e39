//! Defines the errors that occur when a log archive is read or replayed.

use std::fmt;
use std::io;

use quorate_offline::backup::{BackupError, RestoreError};

use super::Group;
use crate::{Destination, File};

/// The reason why an operation on an archive failed. Each message names the location.
#[derive(Debug)]
pub enum ArchiveError {
    /// The destination can't be listed, or there is no space for the state.
    Failed(String),
    /// A file is damaged or unreadable, or its content does not match its name.
    File {
        /// The file's path or URL.
        name: String,
        /// A description of the problem.
        why: String,
    },
    /// Entries are missing. The text names the nearest possible targets.
    Unreachable(String),
}

impl ArchiveError {
    pub(super) fn of(destination: &dyn Destination, file: &File, why: impl fmt::Display) -> Self {
        let name = format!("{}/{}", destination.to_string().trim_end_matches('/'), file.name);
        Self::File { name, why: why.to_string() }
    }

    /// Adds the group's name to the error if the cluster is sharded. An error about a backup
    /// already names the group.
    pub(super) fn in_group(self, group: &Group) -> Self {
        let Some(shard) = group.label() else { return self };
        let group = shard.name();
        match self {
            Self::File { name, why } if name.ends_with(super::name::SUFFIX) => {
                Self::File { name, why: format!("{why} (the file belongs to {group})") }
            }
            Self::Unreachable(why) => Self::Unreachable(format!("{group}: {why}")),
            error => error,
        }
    }

    /// Converts an error from reading the backup `file`.
    pub(super) fn of_backup(
        destination: &dyn Destination,
        file: &File,
        error: RestoreError,
    ) -> Self {
        match error {
            RestoreError::Backup(error) => Self::of(destination, file, error),
            error => Self::Failed(error.to_string()),
        }
    }

    /// Converts an error from reading or replaying the archive `file`.
    pub(super) fn of_entries(
        destination: &dyn Destination,
        file: &File,
        error: RestoreError,
    ) -> Self {
        let why = match error {
            RestoreError::Backup(BackupError::Io(error)) => {
                format!("the file can't be read: {error}")
            }
            RestoreError::Backup(BackupError::Foreign) => {
                "this is not a log archive file".to_owned()
            }
            RestoreError::Backup(BackupError::Damage(what)) => {
                format!("the file is damaged: {what}")
            }
            RestoreError::Backup(BackupError::Short) => {
                "the file is damaged: it ends early".to_owned()
            }
            error => return Self::of_backup(destination, file, error),
        };
        Self::of(destination, file, why)
    }
}

impl From<io::Error> for ArchiveError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(text) | Self::Unreachable(text) => f.write_str(text),
            Self::File { name, why } => write!(f, "{name}: {why}"),
        }
    }
}

impl std::error::Error for ArchiveError {}
