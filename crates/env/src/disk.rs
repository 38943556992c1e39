//! Disk: files by path. The interface keeps *written* and *durable* apart.
//!
//! A write is durable only after [`DiskFile::sync_data`] (content, and the length it needs) or
//! [`DiskFile::sync_all`]; A create, rename or remove is durable only after [`Disk::sync_dir`] of
//! its directory.

use std::io;
use std::ops::Range;
use std::path::Path;

use crate::blocks::Blocks;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing; an error when the path exists.
    CreateNew,
}

/// An open file, addressed by offset.
pub trait DiskFile: Send {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    ///
    /// # Errors
    /// Any error of the device.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `parts`, in order, at `offset`, extending the file where needed.
    ///
    /// # Errors
    /// Any error of the device. Some of the first bytes may then have been written.
    fn write_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Writes the filled part of `blocks`, which must be whole blocks, to an offset that is a
    /// multiple of a block. If possible, the data don't stay in the page cache: for data that
    /// nobody reads soon, that saves processor time. Durable only after a sync, like any write.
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
    /// Begins to allocate an empty file, for a caller that spreads the work over time. The file
    /// gets the length `len`, and reads as zeros. It counts as allocated only where
    /// [`DiskFile::continue_allocation`] has been.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`].
    fn begin_allocation(&self, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Does the slow part of an allocation for `range`, to which nothing may have been written.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`], but the file may be shorter afterwards.
    fn continue_allocation(&self, range: Range<u64>) -> io::Result<()> {
        self.allocate(range.end)
    }
    /// Takes disk space up to `len` and extends the file to it. The space is meant for others, once
    /// this file is cut. Unlike allocated space, it is not guaranteed for writes to this file.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`].
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Cuts or extends the file to `len`.
    ///
    /// # Errors
    /// Any error of the device.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The file's length in bytes.
    ///
    /// # Errors
    /// Any error of the device.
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
    /// Any error of the device. After an error, nothing is known about the data written since the
    /// last success: the kernel may have dropped them, and may still report success next time.
    fn sync_data(&self) -> io::Result<()>;
    /// Drops copies of durable data in memory, so that the next read gets them from the device.
    /// Does nothing if that is not possible.
    fn forget_copies(&self) {}
    /// Makes content and all metadata durable.
    ///
    /// # Errors
    /// As [`DiskFile::sync_data`].
    fn sync_all(&self) -> io::Result<()>;
}

/// An exclusive lock on a directory, until it is dropped or the process ends.
pub trait DirLock: Send {}

/// A file system. Calls block: use it on a [`crate::Lane`], or while starting.
pub trait Disk: Send + Sync {
    /// Opens `path`.
    ///
    /// # Errors
    /// `NotFound`, `AlreadyExists`, or any error of the device.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Creates `dir` and its missing parents, and makes them durable.
    ///
    /// # Errors
    /// Any error of the device.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// The names in `dir`, sorted; directories end in `/`.
    ///
    /// # Errors
    /// `NotFound` when there is no such directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Renames a file, replacing the target atomically.
    ///
    /// # Errors
    /// Any error of the device.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// Any error of the device.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// As [`Disk::remove`], but leaves the device to other writes in between. May take a second
    /// longer.
    ///
    /// # Errors
    /// As [`Disk::remove`].
    fn remove_gently(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }
    /// Removes an empty directory. Only a node with shards does that.
    ///
    /// # Errors
    /// It is not empty, or any error of the device.
    fn remove_dir(&self, _dir: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes creates, renames and removes in `dir` durable.
    ///
    /// # Errors
    /// Any error of the device.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// True when `path` exists.
    ///
    /// # Errors
    /// Any error of the device, except `NotFound`.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Takes the lock file `path` for this process.
    ///
    /// # Errors
    /// `WouldBlock` when another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// Bytes that may still be written below `dir`.
    ///
    /// # Errors
    /// Any error of the device.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// True when `dir` is in memory: even synced data is lost when the power fails.
    fn is_in_memory(&self, _dir: &Path) -> bool {
        false
    }
    /// Bytes that the files in `dir` take, without its subdirectories.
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

/// True when a file could not be opened because this process or this machine has too many open. The
/// file is unchanged, and a later attempt may succeed.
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

/// Replaces the content of `path` by `bytes`, atomically and durably: temporary file, sync, rename,
/// directory sync.
///
/// # Errors
/// Any error of the device. Then `path` has the old bytes or the new ones, never a mixture.
pub fn replace_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    if disk.exists(temporary)? {
        disk.remove(temporary)?;
    }
    let file = disk.open(temporary, OpenMode::CreateNew)?;
    // So that later writes to the file can't fail for lack of space.
    file.allocate(bytes.len() as u64)?;
    file.write_at(&[io::IoSlice::new(bytes)], 0)?;
    file.sync_all()?;
    drop(file);
    disk.rename(temporary, path)?;
    disk.sync_dir(parent)
}
