//! Defines the snapshot file format, and writes and manages snapshot files.
//!
//! ```text
//! "QUORSNAP" | format u32 | header length u32 | header crc32c u32 | header
//! { length u32 | crc32c u32, salted by the chunk's number | bytes } ...
//! 0 u32 | crc32c u32 of the trailer | chunks u64 | bytes u64
//! ```
//!
//! All numbers are little-endian. The header contains the group, index, term and configuration.

mod reader;

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::{Disk, DiskFile, OpenMode};

use self::reader::SnapshotInput;
use crate::codec::{put_bytes, put_varint};
use crate::tail::SnapshotMetadata;
use crate::{GroupId, Index};

pub use self::reader::{SnapshotReader, StreamingSnapshotReader};

const MAGIC: &[u8; 8] = b"QUORSNAP";
const FORMAT: u32 = 1;
/// The size of every chunk's content, except for the last chunk.
const CHUNK_BYTES: usize = 256 * 1024;
/// The maximum length of a chunk. The reader treats a greater length as corruption.
const CHUNK_BYTES_MAX: usize = CHUNK_BYTES;
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// The writer syncs the snapshot file each time it has written this many bytes. Otherwise the whole
/// file would reach the device at once, and stall the log's writes.
const UNSYNCED_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Why a snapshot can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The device failed, or is full.
    #[error("{file}: {source}")]
    Io {
        /// The name of the affected file.
        file: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another version of Quorate has written the file in an unsupported format.
    #[error(
        "{file}: the snapshot has format {found}, but this version supports format {FORMAT}; use \
         the version that wrote it"
    )]
    Version {
        /// The name of the affected file.
        file: String,
        /// The format version of the file.
        found: u32,
    },
    /// A checksum or a count is wrong. Nothing in the file may be used.
    #[error("{file}: damaged at byte {offset}: {what}")]
    Damage {
        /// The name of the affected file.
        file: String,
        /// The file offset at which the corruption was detected.
        offset: u64,
        /// A description of the corruption.
        what: &'static str,
    },
}

/// The snapshots of one group in one directory. Cheap to clone, also for use on other threads.
#[derive(Clone)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    group: GroupId,
}

impl std::fmt::Debug for SnapshotStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotStore({})", self.dir.display())
    }
}

fn name(path: &Path) -> String {
    path.display().to_string()
}

fn failed(path: &Path, source: io::Error) -> SnapshotError {
    SnapshotError::Io { file: name(path), source }
}

impl SnapshotStore {
    /// Opens the snapshot directory `dir`, or creates it. Removes the temporary files that a crash
    /// has left behind.
    ///
    /// # Errors
    /// The device failed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, group: GroupId) -> Result<Self, SnapshotError> {
        let store = Self { disk, dir: dir.to_owned(), group };
        store.disk.create_dir_all(dir).map_err(|source| failed(dir, source))?;
        for file in store.list()? {
            if file.starts_with(&store.prefix()) && file.ends_with(".tmp") {
                let path = dir.join(file);
                store.disk.remove(&path).map_err(|source| failed(&path, source))?;
            }
        }
        Ok(store)
    }

    fn list(&self) -> Result<Vec<String>, SnapshotError> {
        self.disk.list(&self.dir).map_err(|source| failed(&self.dir, source))
    }

    fn prefix(&self) -> String {
        format!("snapshot-{}-", self.group)
    }

    /// Returns the path of the snapshot at `index`.
    pub fn path(&self, index: Index) -> PathBuf {
        self.dir.join(format!("{}{:020}", self.prefix(), index.0))
    }

    /// Returns the temporary path for a snapshot that is being written or received.
    pub fn temporary(&self, purpose: &str) -> PathBuf {
        self.dir.join(format!("{}{purpose}.tmp", self.prefix()))
    }

    /// The newest snapshot's index.
    ///
    /// # Errors
    /// The device failed.
    pub fn newest(&self) -> Result<Option<Index>, SnapshotError> {
        let files = self.list()?;
        let prefix = self.prefix();
        let indexes = files.iter().filter_map(|file| file.strip_prefix(&prefix)?.parse().ok());
        Ok(indexes.max().map(Index))
    }

    /// Removes all snapshots but the newest.
    ///
    /// # Errors
    /// The device failed.
    pub fn prune(&self) -> Result<(), SnapshotError> {
        let newest = self.newest()?;
        let prefix = self.prefix();
        for file in self.list()? {
            let index = file.strip_prefix(&prefix).and_then(|rest| rest.parse().ok()).map(Index);
            if index.is_some() && index < newest {
                let path = self.dir.join(file);
                match self.disk.remove_gently(&path) {
                    // Another thread has already removed this snapshot file.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed.map_err(|source| failed(&path, source))?,
                }
            }
        }
        self.disk.sync_dir(&self.dir).map_err(|source| failed(&self.dir, source))
    }

    /// Creates the temporary file `path`, replacing one that was left there.
    ///
    /// # Errors
    /// The device failed, or is full.
    pub fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>, SnapshotError> {
        let create = || -> io::Result<Box<dyn DiskFile>> {
            if self.disk.exists(path)? {
                self.disk.remove(path)?;
            }
            self.disk.open(path, OpenMode::CreateNew)
        };
        create().map_err(|source| failed(path, source))
    }

    pub(super) fn open_file(&self, path: &Path) -> Result<Box<dyn DiskFile>, SnapshotError> {
        self.disk.open(path, OpenMode::Read).map_err(|source| failed(path, source))
    }

    /// Durably renames a complete, synced temporary file to the path of the snapshot at `index`.
    ///
    /// # Errors
    /// The device failed.
    pub fn publish(&self, temporary: &Path, index: Index) -> Result<(), SnapshotError> {
        let path = self.path(index);
        self.disk.rename(temporary, &path).map_err(|source| failed(&path, source))?;
        self.disk.sync_dir(&self.dir).map_err(|source| failed(&self.dir, source))
    }

    /// Removes a temporary file that will not be finished.
    pub fn discard(&self, temporary: &Path) {
        if let Err(error) = self.disk.remove(temporary) {
            tracing::debug!(file = %temporary.display(), %error, "temporary snapshot not removed");
        }
    }

    /// Starts writing a snapshot.
    ///
    /// # Errors
    /// The device failed, or is full.
    pub fn writer(&self, mark: &SnapshotMetadata) -> Result<SnapshotWriter, SnapshotError> {
        let path = self.temporary("making");
        let file = self.create(&path)?;
        let (encoder, head) = SnapshotEncoder::start(self.group, mark);
        let (store, index) = (self.clone(), mark.index);
        let mut writer =
            SnapshotWriter { store, path, index, file, offset: 0, encoder, pending: head };
        writer.write_pending(0)?;
        Ok(writer)
    }

    /// Creates a reader for a snapshot that arrives in pieces. `name` identifies it in errors.
    pub fn piece_reader(&self, name: String) -> StreamingSnapshotReader {
        StreamingSnapshotReader::new(self.group, name)
    }

    /// Opens a snapshot file and checks its header.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn reader(&self, path: &Path) -> Result<SnapshotReader, SnapshotError> {
        let mut reader = SnapshotReader::of(SnapshotInput::File(self.open_file(path)?), name(path));
        reader.read_header(self.group)?;
        Ok(reader)
    }
}

/// Computes a chunk's checksum, which includes the chunk's number to detect reordered chunks.
fn chunk_sum(number: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), bytes)
}

/// Produces the bytes of a snapshot file, for a disk or for another member.
pub struct SnapshotEncoder {
    chunk: Vec<u8>,
    chunks: u64,
    bytes: u64,
}

impl std::fmt::Debug for SnapshotEncoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotEncoder({} bytes)", self.bytes)
    }
}

impl SnapshotEncoder {
    /// Starts encoding the snapshot that `mark` describes. Returns the encoder and the file header.
    pub fn start(group: GroupId, mark: &SnapshotMetadata) -> (Self, Vec<u8>) {
        let mut header = Vec::new();
        put_varint(&mut header, group.0);
        put_varint(&mut header, mark.index.0);
        put_varint(&mut header, mark.term.0);
        put_bytes(&mut header, &mark.configuration.encode());
        let mut out = Vec::with_capacity(CHUNK_BYTES + 4096);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&u32::try_from(header.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
        out.extend_from_slice(&header);
        (Self { chunk: Vec::with_capacity(CHUNK_BYTES), chunks: 0, bytes: 0 }, out)
    }

    /// Adds content; chunks that became full are appended to `out`.
    pub fn push(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) {
        self.bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            let space = CHUNK_BYTES - self.chunk.len();
            let (now, later) = bytes.split_at(space.min(bytes.len()));
            self.chunk.extend_from_slice(now);
            bytes = later;
            if self.chunk.len() == CHUNK_BYTES {
                self.end_chunk(out);
            }
        }
    }

    fn end_chunk(&mut self, out: &mut Vec<u8>) {
        if self.chunk.is_empty() {
            return;
        }
        out.extend_from_slice(&u32::try_from(self.chunk.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(&chunk_sum(self.chunks, &self.chunk).to_le_bytes());
        out.extend_from_slice(&self.chunk);
        self.chunks += 1;
        self.chunk.clear();
    }

    /// Appends the last chunk and the trailer to `out`.
    pub fn end(&mut self, out: &mut Vec<u8>) {
        self.end_chunk(out);
        let trailer = [self.chunks.to_le_bytes(), self.bytes.to_le_bytes()].concat();
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&crc32c::crc32c(&trailer).to_le_bytes());
        out.extend_from_slice(&trailer);
    }
}

/// Writes a snapshot chunk by chunk.
pub struct SnapshotWriter {
    store: SnapshotStore,
    path: PathBuf,
    index: Index,
    file: Box<dyn DiskFile>,
    offset: u64,
    encoder: SnapshotEncoder,
    /// The encoded bytes that have not been written to the file yet.
    pending: Vec<u8>,
}

impl std::fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotWriter({}, {:?})", self.path.display(), self.encoder)
    }
}

impl SnapshotWriter {
    /// Writes the pending bytes to the file, if there are at least `enough` of them.
    fn write_pending(&mut self, enough: usize) -> Result<(), SnapshotError> {
        if self.pending.len() < enough.max(1) {
            return Ok(());
        }
        let written = self.file.write_at(&[IoSlice::new(&self.pending)], self.offset);
        written.map_err(|source| failed(&self.path, source))?;
        self.offset += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }

    /// Appends content.
    ///
    /// # Errors
    /// The device failed, or is full.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let before = self.offset;
        self.encoder.push(bytes, &mut self.pending);
        self.write_pending(CHUNK_BYTES)?;
        if self.offset / UNSYNCED_BYTES_MAX > before / UNSYNCED_BYTES_MAX {
            self.file.sync_data().map_err(|source| failed(&self.path, source))?;
        }
        Ok(())
    }

    /// Completes the snapshot, and returns its size in bytes. On success, the file is durable under
    /// its final name.
    ///
    /// # Errors
    /// The device failed, or is full. The temporary file is removed.
    pub fn finish(mut self) -> Result<u64, SnapshotError> {
        self.end().inspect_err(|_| self.store.discard(&self.path))
    }

    fn end(&mut self) -> Result<u64, SnapshotError> {
        self.encoder.end_chunk(&mut self.pending);
        self.write_pending(0)?;
        self.encoder.end(&mut self.pending);
        self.write_pending(0)?;
        self.file.sync_all().map_err(|source| failed(&self.path, source))?;
        self.store.publish(&self.path, self.index)?;
        Ok(self.offset)
    }

    /// Aborts the snapshot and removes its temporary file.
    pub fn abandon(self) {
        self.store.discard(&self.path);
    }
}

#[cfg(test)]
mod tests;
