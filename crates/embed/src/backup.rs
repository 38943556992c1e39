//! Writes a backup of a running node, and restores a backup into the storage of a new node.
//!
//! The application's reader or writer may block, so the async methods use it on a separate thread.

use std::io::{self, Read, Write};
use std::sync::{Arc, Weak};

use bytes::{Buf, Bytes};
use quorate_api::Backup;
use quorate_env::Env;
use quorate_env::real::thread;
use quorate_node::Config;
use quorate_offline::backup::{self as offline, BlockReader};

use crate::advice::translate;
use crate::blocking;
use crate::error::{BackupError, Error, OpenError};
use crate::requests::StoreRequest;
use crate::store::Store;

impl Store {
    /// Writes a backup of the whole cluster to `writer`, and returns the flushed writer. The backup
    /// contains all databases, versioned keys, functions and users. [`crate::Builder::restore`] and
    /// `quorate backup restore` can both restore it.
    ///
    /// By default, the backup contains every write that was acknowledged before the call. With
    /// [`Consistency::Stale`](crate::Consistency::Stale), it contains this node's data and needs no
    /// majority. [`Store::timeout`] limits only the wait until the backup begins.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let dir = tempfile::tempdir()?;
    /// # let path = dir.path().join("today.qbk");
    /// let file = node.store().backup(std::fs::File::create(path)?).await?;
    /// file.sync_all()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns a [`BackupError`] unless the backup is complete. The writer may then have received a
    /// part of the backup, which cannot be restored. The same applies if you drop the future.
    pub async fn backup<W: Write + Send + 'static>(&self, writer: W) -> Result<W, BackupError> {
        let backup = self.begin_backup().await?;
        let (mut writer, _caller) = CancellableIo::new(writer);
        let main = move || async move { copy(backup, &mut writer).map(|()| writer.inner) };
        let mut thread = thread("quorate-backup", main).map_err(BackupError::Write)?;
        let panicked = || BackupError::Write(io::Error::other("the writer has panicked"));
        thread.ended().await.ok_or_else(panicked)?
    }

    /// Asks the node for the chunks of a new backup.
    pub(crate) async fn begin_backup(&self) -> Result<Backup, Error> {
        let (consistency, timeout) = (self.read_consistency(), self.request_timeout());
        let begun = self.ask(|answer| StoreRequest::BackUp(consistency, timeout, answer)).await;
        begun.map_err(|_| self.is_over())?
    }
}

/// Copies `backup` to `writer`, blocking the calling thread.
///
/// The stream of chunks ends without an error if the node's thread exits, so only the checksums and
/// the trailer prove that the backup is complete.
pub(crate) fn copy(backup: Backup, writer: &mut dyn Write) -> Result<(), BackupError> {
    let mut copier = TeeReader { backup, writer, unread: Bytes::new(), failure: None };
    let checked = offline::check(&mut copier);
    if let Some(failure) = copier.failure {
        return Err(failure);
    }
    match checked {
        Ok(_) => copier.writer.flush().map_err(BackupError::Write),
        Err(offline::BackupError::Short | offline::BackupError::Foreign) => {
            Err(Error::stopped("the node stopped before the backup was complete").into())
        }
        Err(error) => {
            Err(Error::NotApplied { reason: translate(error.to_string()), hint: None }.into())
        }
    }
}

/// A reader of a backup that also passes each chunk to `writer`.
struct TeeReader<'a> {
    backup: Backup,
    writer: &'a mut dyn Write,
    /// The rest of the last chunk, which has already been written.
    unread: Bytes,
    /// The cause of a failed read, which [`Read`] cannot return.
    failure: Option<BackupError>,
}

impl TeeReader<'_> {
    /// Receives and writes chunks until there are unread bytes or the backup has ended.
    fn fill(&mut self) -> Result<(), BackupError> {
        while self.unread.is_empty() {
            let Some(chunk) = blocking::run(self.backup.pieces.recv()) else { break };
            self.unread = chunk.map_err(Error::from)?;
            self.writer.write_all(&self.unread).map_err(BackupError::Write)?;
        }
        Ok(())
    }
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Err(failure) = self.fill() {
            self.failure = Some(failure);
            return Err(io::Error::other("the backup has failed"));
        }
        (&mut self.unread).reader().read(buffer)
    }
}

/// Restores the backup in `reader` into the storage that `config` names.
pub(crate) async fn restore(
    env: Env,
    config: Config,
    reader: impl Read + Send + 'static,
) -> Result<(), OpenError> {
    let (mut reader, _caller) = CancellableIo::new(reader);
    let main = move || async move {
        let header = read_unsharded_header(&mut reader)?;
        let mut input = Read::chain(header.as_slice(), reader);
        let restored = offline::restore(&env, &mut input, &config, &mut |_| {}).await;
        restored.map(drop).map_err(|error| error.to_string())
    };
    let mut thread = thread("quorate-restore", main).map_err(OpenError::Thread)?;
    let outcome = thread.ended().await.unwrap_or_else(|| Err("the restore has panicked".into()));
    outcome.map_err(|reason| OpenError::NotRestored { reason: translate(reason).into_owned() })
}

/// Reads and returns the start of a backup. Fails if the backup has shards, because an embedded
/// node could not start with the restored data.
fn read_unsharded_header(reader: &mut dyn Read) -> Result<Vec<u8>, String> {
    let mut recorder = RecordingReader { reader, bytes: Vec::new() };
    let shards =
        BlockReader::new(&mut recorder).map_err(|error| error.to_string())?.contents().count();
    if shards > 0 {
        return Err(
            "the backup is from a sharded cluster, which does not support embedded nodes; \
                    merge its shards with `quorate backup restore --unsharded`"
                .to_owned(),
        );
    }
    Ok(recorder.bytes)
}

/// A reader that keeps a copy of all bytes that it returns.
struct RecordingReader<'a> {
    reader: &'a mut dyn Read,
    bytes: Vec<u8>,
}

impl Read for RecordingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        self.bytes.extend(buffer.iter().take(count));
        Ok(count)
    }
}

/// A reader or writer that fails once the caller has dropped its future. The failure ends the
/// thread that performs the backup or restore.
struct CancellableIo<T> {
    inner: T,
    caller: Weak<()>,
}

impl<T> CancellableIo<T> {
    /// Wraps `inner`, and returns the guard that the caller's future must hold.
    fn new(inner: T) -> (Self, Arc<()>) {
        let guard = Arc::new(());
        (Self { inner, caller: Arc::downgrade(&guard) }, guard)
    }

    fn unless_cancelled(&mut self) -> io::Result<&mut T> {
        if self.caller.strong_count() == 0 {
            return Err(io::Error::other("the operation was cancelled"));
        }
        Ok(&mut self.inner)
    }
}

impl<R: Read> Read for CancellableIo<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.unless_cancelled()?.read(buffer)
    }
}

impl<W: Write> Write for CancellableIo<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unless_cancelled()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unless_cancelled()?.flush()
    }
}
