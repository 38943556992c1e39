//! Defines the file system interface, which distinguishes *written* data from *durable* data.
//!
//! A write is durable only after [`DiskFile::sync_data`] (which syncs the content and the file
//! length) or [`DiskFile::sync_all`]. Creating, renaming or removing a file is durable only after
//! [`Disk::sync_dir`] on its directory.

use std::io;
use std::ops::Range;
use std::path::Path;

use crate::blocks::Blocks;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a file for reading and writing, and fails if the path exists.
    CreateNew,
}

/// An open file, addressed by offset.
pub trait DiskFile: Send {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `parts`, in order, at `offset`, extending the file where needed.
    ///
    /// # Errors
    /// Any I/O error. Some of the first bytes may then have been written.
    fn write_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Writes the filled part of `blocks` at `offset`. Both the length and the offset must be
    /// multiples of the block size. If possible, the write bypasses the page cache, which saves CPU
    /// time for data that will not be read soon. Like any write, it is durable only after a sync.
    ///
    /// # Errors
    /// As [`DiskFile::write_at`].
    fn write_blocks(&self, blocks: &Blocks, offset: u64) -> io::Result<()> {
        self.write_at(&[io::IoSlice::new(blocks.filled())], offset)
    }
    /// Reserves blocks up to `len`. A shorter file is extended to `len` with zeros; a longer one
    /// keeps its length.
    ///
    /// # Errors
    /// `StorageFull` when there is no space; then the length is unchanged.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Starts the incremental allocation of an empty file. The file gets the length `len` and reads
    /// as zeros, but a range counts as allocated only after [`DiskFile::continue_allocation`] has
    /// processed it.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`].
    fn begin_allocation(&self, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Completes the allocation of `range`, which is the slow step. The range must not have been
    /// written to.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`], but the file may be shorter afterwards.
    fn continue_allocation(&self, range: Range<u64>) -> io::Result<()> {
        self.allocate(range.end)
    }
    /// Extends the file to `len` and occupies that much disk space, so that truncating the file
    /// later frees space for other files. Unlike allocation, this does not guarantee space for
    /// writes to this file.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`].
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Truncates or extends the file to `len`.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The file's length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;
    /// True when the file has no bytes.
    ///
    /// # Errors
    /// As [`DiskFile::len`].
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Makes content durable, and as much of the metadata as is needed to read it back.
    ///
    /// # Errors
    /// Any I/O error. After an error, nothing is known about the data written since the
    /// last success: the kernel may have dropped them, and may still report success next time.
    fn sync_data(&self) -> io::Result<()>;
    /// Evicts the file's synced data from the page cache, so that the next read comes from the
    /// device. Does nothing if eviction is not possible.
    fn forget_copies(&self) {}
    /// Makes content and all metadata durable.
    ///
    /// # Errors
    /// As [`DiskFile::sync_data`].
    fn sync_all(&self) -> io::Result<()>;
}

/// An exclusive lock on a directory. It is released when it is dropped or the process exits.
pub trait DirLock: Send {}

/// A file system. All calls block, so use it only on a worker thread ([`crate::Lane`]) or during
/// start-up.
pub trait Disk: Send + Sync {
    /// Opens `path`.
    ///
    /// # Errors
    /// `NotFound`, `AlreadyExists`, or any I/O error.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Creates `dir` and its missing parents, and makes them durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Returns the sorted names of the entries in `dir`, except sockets. Directory names end
    /// in `/`.
    ///
    /// # Errors
    /// `NotFound` when there is no such directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Renames a file, replacing the target atomically.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a file like [`Disk::remove`], but frees its space in steps so that other writes are
    /// not stalled. This may take a second longer.
    ///
    /// # Errors
    /// As [`Disk::remove`].
    fn remove_gently(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }
    /// Removes an empty directory. Only nodes in a sharded cluster call this method.
    ///
    /// # Errors
    /// The directory is not empty, or an I/O error occurred.
    fn remove_dir(&self, _dir: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes creates, renames and removes in `dir` durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// True when `path` exists.
    ///
    /// # Errors
    /// Any I/O error, except `NotFound`.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Acquires an exclusive lock on the lock file `path`.
    ///
    /// # Errors
    /// `WouldBlock` when another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// Returns the free space in bytes that is available for files under `dir`.
    ///
    /// # Errors
    /// Any I/O error.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Returns true if `dir` is on a memory-backed file system, where a power failure loses even
    /// synced data.
    fn is_in_memory(&self, _dir: &Path) -> bool {
        false
    }
    /// Returns the disk space in bytes that the files in `dir` use, excluding subdirectories.
    ///
    /// # Errors
    /// As [`Disk::list`].
    fn used_bytes(&self, dir: &Path) -> io::Result<u64> {
        let mut bytes = 0;
        for name in self.list(dir)?.iter().filter(|name| !name.ends_with('/')) {
            match self.open(&dir.join(name), OpenMode::Read).and_then(|file| file.len()) {
                Ok(len) => bytes += len,
                // The file was removed meanwhile, so it takes no space any more.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(bytes)
    }
}

/// Returns true if `error` means that the process or the host has too many open files. The file
/// that could not be opened is unchanged, and a retry may succeed.
pub fn is_short_of_files(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// Reads a whole file.
///
/// # Errors
/// As [`Disk::open`] and [`DiskFile::read_at`].
pub fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_file_into(disk, path, &mut bytes)?;
    Ok(bytes)
}

/// Reads a whole file into `bytes`, replacing its content. For several large files, use the same
/// buffer: new memory must first be filled with zeros, which takes longer than reading.
///
/// # Errors
/// As [`Disk::open`] and [`DiskFile::read_at`].
pub fn read_file_into(disk: &dyn Disk, path: &Path, bytes: &mut Vec<u8>) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = usize::try_from(file.len()?)
        .map_err(|_| io::Error::new(io::ErrorKind::FileTooLarge, "file too large to read whole"))?;
    if bytes.capacity() < len {
        *bytes = vec![0; len];
    }
    bytes.resize(len, 0);
    let mut done = 0;
    while let Some(rest) = bytes.get_mut(done..).filter(|rest| !rest.is_empty()) {
        let n = file.read_at(rest, done as u64)?;
        if n == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        done += n;
    }
    Ok(())
}

/// Atomically and durably replaces the content of `path` with `bytes`. It writes and syncs a
/// temporary file, renames that file, and syncs the directory.
///
/// # Errors
/// Any I/O error. Then `path` has the old bytes or the new ones, never a mixture.
pub fn replace_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    if disk.exists(temporary)? {
        disk.remove(temporary)?;
    }
    let file = disk.open(temporary, OpenMode::CreateNew)?;
    // Allocate the space first, so that later writes to the file can't fail on a full disk.
    file.allocate(bytes.len() as u64)?;
    file.write_at(&[io::IoSlice::new(bytes)], 0)?;
    file.sync_all()?;
    drop(file);
    disk.rename(temporary, path)?;
    disk.sync_dir(parent)
}
