//! Uploads a backup for `backup create s3://`. The object is read back after the upload, and is
//! removed if it is damaged.

use std::io::{self, ErrorKind, Read, Write};

use quorate_backup::s3::{Bucket, Location};
use quorate_backup::{Destination as _, File, Keys};
use quorate_client::progress::{self, Progress, Unit};
use quorate_offline::backup::{self, BackupError, ChecksummedBackup};

use super::place::{self, failed};
use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::stop::ShutdownFlag;

/// The location of the S3 object to create.
pub(super) struct Target {
    bucket: Bucket,
    name: String,
    url: String,
    /// The keys that decrypt the object when it is read back.
    keys: Keys,
}

impl Target {
    /// # Errors
    /// The bucket is inaccessible, or the object already exists.
    pub(super) fn of(layers: &Layers, location: &Location, keys: Keys) -> Result<Self, Failure> {
        let (parent, name) = place::split(location);
        let bucket = place::bucket(layers, parent)?;
        if place::find(&bucket, name)?.is_some() {
            return Err(failed(format!(
                "{location} already exists, and a backup never overwrites a file; choose another \
                 name"
            )));
        }
        Ok(Self { bucket, name: name.to_owned(), url: location.to_string(), keys })
    }

    /// Calls `fetch` to write the object, which becomes visible only if `fetch` succeeds. `fetch`
    /// returns the object's size as `file_bytes`.
    pub(super) fn upload(
        mut self,
        expected_bytes: u64,
        stop: ShutdownFlag,
        fetch: impl FnOnce(&mut dyn Write) -> Result<ChecksummedBackup, Failure>,
    ) -> Result<ChecksummedBackup, Failure> {
        self.bucket.stop_when(move || stop.is_asked());
        let written = self.write(expected_bytes, fetch);
        // A killed command, or a lost response to starting an upload, leaves an incomplete upload.
        let aborted = self.bucket.abort_uploads(&self.name, &|name| name == self.name);
        // Do not warn on every run if the user only has write permission.
        if let Some(error) = aborted.err().filter(|it| it.kind() != ErrorKind::PermissionDenied) {
            progress::say(&format!(
                "can't clean up incomplete multipart uploads in the bucket: {error}"
            ));
        }
        let checked = written?;
        self.read_back(&checked).map(|()| checked)
    }

    fn write(
        &self,
        expected_bytes: u64,
        fetch: impl FnOnce(&mut dyn Write) -> Result<ChecksummedBackup, Failure>,
    ) -> Result<ChecksummedBackup, Failure> {
        let mut upload = self.bucket.create(&self.name, expected_bytes).map_err(failed)?;
        let checked = fetch(&mut upload)?;
        upload.finish().map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => failed(error),
            _ => failed(format!(
                "{error}. If the object was created despite this error, {}",
                self.advice()
            )),
        })?;
        Ok(checked)
    }

    fn advice(&self) -> String {
        format!("`quorate backup verify {}` checks whether the backup is intact", self.url)
    }

    /// Downloads and verifies the object, because not every S3 server validates upload checksums.
    fn read_back(&self, sent: &ChecksummedBackup) -> Result<(), Failure> {
        let (url, file) = (&self.url, File { name: self.name.clone(), bytes: sent.file_bytes });
        let read = || {
            let (object, progress) = (self.bucket.open(&file)?, Progress::new());
            let object = Box::new(ProgressReader { object, progress, done: 0, total: file.bytes });
            let found = backup::check(&mut self.keys.decrypt(object)?);
            found.map(|found| ChecksummedBackup { file_bytes: file.bytes, ..found })
        };
        // Retry once, because the download itself may have corrupted the data.
        let outcome = read().or_else(|it| if is_unread(&it) { Err(it) } else { read() });
        let why = match outcome {
            Ok(found) if found == *sent => return Ok(()),
            Ok(_) => {
                return Err(failed(format!(
                    "{url} was overwritten by another backup before the upload could be verified"
                )));
            }
            Err(BackupError::Io(error)) if error.kind() == ErrorKind::PermissionDenied => {
                progress::say(&format!(
                    "can't read the backup back, so only the server has checked the upload: \
                     {error}"
                ));
                return Ok(());
            }
            Err(BackupError::Io(error)) => {
                let advice = self.advice();
                return Err(failed(format!(
                    "{url} was uploaded, but could not be verified: {error}. {advice}"
                )));
            }
            Err(why) => why,
        };
        let fate = match self.bucket.remove(&self.name) {
            Ok(()) => "The object was removed".to_owned(),
            Err(error) => {
                format!("Remove the object manually, because automatic removal failed: {error}")
            }
        };
        Err(failed(format!("{url} differs from what was sent: {why}. {fate}")))
    }
}

/// A reader that displays the progress of an object's download.
struct ProgressReader {
    object: Box<dyn Read>,
    progress: Progress,
    done: u64,
    total: u64,
}

impl Read for ProgressReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.progress.show("read back", Unit::Bytes, self.done, Some(self.total));
        self.object.read(into).inspect(|bytes| self.done += *bytes as u64)
    }
}

/// Returns true for an I/O error, which does not imply that the backup is damaged.
pub(super) fn is_unread(error: &BackupError) -> bool {
    matches!(error, BackupError::Io(_))
}
