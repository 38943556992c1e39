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

/// Names of keys and users are not for everybody on the machine.
const MODE: u32 = 0o600;

pub(super) struct RotatingFile {
    settings: AuditLog,
    file: File,
    /// Whole lines that are being written.
    batch: Vec<u8>,
    /// How many bytes of them are in the file.
    done: usize,
}

impl RotatingFile {
    pub(super) fn open(settings: AuditLog) -> io::Result<Self> {
        let mut file = open(&settings.path)?;
        // A crash may have cut the last line. It must not spoil the next one.
        if let Some(last) = file.metadata()?.len().checked_sub(1) {
            let mut byte = [0];
            File::open(&settings.path)?.read_exact_at(&mut byte, last)?;
            if byte != *b"\n" {
                file.write_all(b"\n")?;
            }
        }
        Ok(Self { settings, file, batch: Vec::new(), done: 0 })
    }

    /// Writes `lines` durably, and returns their number. After an error, [`Self::finish`] must
    /// succeed before the next call.
    pub(super) fn append(&mut self, lines: Vec<u8>) -> io::Result<u64> {
        assert!(self.batch.is_empty(), "the last batch is not finished");
        self.batch = lines;
        self.finish()
    }

    /// Writes what is left of the last batch, and returns the number of its lines.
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

    /// Rotates a full file, and opens the path again if it names another file now.
    fn follow_path(&mut self) -> io::Result<()> {
        let AuditLog { path, file_bytes, old_files, .. } = &self.settings;
        // A link, such as /dev/stdout, is not ours to rename.
        let named = if_found(fs::symlink_metadata(path))?;
        if self.done == 0 && named.is_some_and(|it| it.is_file() && it.len() >= *file_bytes) {
            rotate(path, *old_files)?;
        }
        let (named, ours) = (if_found(fs::metadata(path))?, self.file.metadata()?);
        if named.is_none_or(|named| (named.dev(), named.ino()) != (ours.dev(), ours.ino())) {
            self.file = open(path)?;
            // The new file begins with a whole line.
            let written = self.batch.get(..self.done).unwrap_or_default();
            self.done = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

/// Gives each file the next number; the oldest one is replaced.
fn rotate(path: &Path, old_files: u32) -> io::Result<()> {
    let numbered = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    };
    // Only up to the first gap. Otherwise each repetition of a failed rotation would cost a file.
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
