//! Appends to the audit log file and rotates the file when it is full. All functions perform
//! blocking I/O.
//!
//! External programs may rename, delete or truncate the file at any time without signalling the
//! node.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it is the operator's file, and no node's data: a node in memory writes it, too"
)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::AuditLog;

/// Only the owner may access the file, because it contains key names and user names.
const MODE: u32 = 0o600;

pub(super) struct RotatingFile {
    settings: AuditLog,
    file: File,
    /// The batch of complete lines that is being written.
    batch: Vec<u8>,
    /// The number of bytes of `batch` that have already been written.
    done: usize,
}

impl RotatingFile {
    pub(super) fn open(settings: AuditLog) -> io::Result<Self> {
        let mut file = open(&settings.path)?;
        // A crash may have truncated the last line. Append the missing newline, so that the next
        // record starts on its own line.
        if let Some(last) = file.metadata()?.len().checked_sub(1) {
            let mut byte = [0];
            File::open(&settings.path)?.read_exact_at(&mut byte, last)?;
            if byte != *b"\n" {
                file.write_all(b"\n")?;
            }
        }
        Ok(Self { settings, file, batch: Vec::new(), done: 0 })
    }

    /// Appends `lines` to the file, syncs the file, and returns the number of lines. After an
    /// error, [`Self::finish`] must succeed before the next call.
    pub(super) fn append(&mut self, lines: Vec<u8>) -> io::Result<u64> {
        assert!(self.batch.is_empty(), "the last batch is not finished");
        self.batch = lines;
        self.finish()
    }

    /// Writes the unwritten bytes of `self.batch` to the file and syncs the file. Returns the
    /// number of lines in the whole batch.
    pub(super) fn finish(&mut self) -> io::Result<u64> {
        if self.batch.is_empty() {
            return Ok(0);
        }
        self.follow_path()?;
        while let Some(rest) = self.batch.get(self.done..).filter(|rest| !rest.is_empty()) {
            match self.file.write(rest)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                bytes => self.done += bytes,
            }
        }
        // A pipe or a terminal can't be synced.
        if self.file.metadata()?.is_file() {
            self.file.sync_data()?;
        }
        self.done = 0;
        Ok(std::mem::take(&mut self.batch).into_iter().filter(|byte| *byte == b'\n').count() as u64)
    }

    /// Rotates the file if it is full, and reopens the path if it no longer names the open file.
    fn follow_path(&mut self) -> io::Result<()> {
        let AuditLog { path, file_bytes, old_files, .. } = &self.settings;
        // Never rename a symbolic link, such as /dev/stdout.
        let named = if_found(fs::symlink_metadata(path))?;
        if self.done == 0 && named.is_some_and(|it| it.is_file() && it.len() >= *file_bytes) {
            rotate(path, *old_files)?;
        }
        let (named, ours) = (if_found(fs::metadata(path))?, self.file.metadata()?);
        if named.is_none_or(|named| (named.dev(), named.ino()) != (ours.dev(), ours.ino())) {
            self.file = open(path)?;
            // Repeat a partly written line, so that the new file starts with a complete line.
            let written = self.batch.get(..self.done).unwrap_or_default();
            self.done = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

/// Renames `<path>.N` to `<path>.N+1` and `<path>` to `<path>.1`, keeping at most `old_files`.
fn rotate(path: &Path, old_files: u32) -> io::Result<()> {
    let numbered = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    };
    // Rename only the files below the first unused number `N` in `<path>.N`. Otherwise, each retry
    // of a failed rotation would overwrite one more old log file.
    let last = (1..old_files).find(|number| !numbered(*number).exists()).unwrap_or(old_files);
    for number in (1..last).rev() {
        fs::rename(numbered(number), numbered(number + 1))?;
    }
    fs::rename(path, numbered(1))
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
