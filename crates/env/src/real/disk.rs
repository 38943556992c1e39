//! Implements `Disk` on the operating system's file system.

use std::cell::Cell;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::ops::Range;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::Once;

use rustix::io::Errno;

use super::platform::Platform;
use super::removal;
use crate::blocks::{BLOCK_BYTES, Blocks};
use crate::disk::{DirLock, Disk, DiskFile, OpenMode};

#[derive(Debug)]
pub(super) struct RealDisk<P>(PhantomData<P>);

#[derive(Debug)]
pub(super) struct RealFile<P> {
    file: File,
    /// True while the file is in direct I/O mode. The mode changes only when an access needs the
    /// other mode, because each switch takes two system calls.
    is_direct: Cell<bool>,
    platform: PhantomData<P>,
}

/// The lock ends when the file is closed, by us or by the kernel.
#[derive(Debug)]
struct RealLock {
    _file: File,
}

impl DirLock for RealLock {}

/// How many blocks of zeros are written at once, without the page cache. A write of the log may
/// have to wait behind them in the queue of the device.
const FILL_BLOCKS: usize = 128 * 1024 / BLOCK_BYTES;
/// The unit in which the system counts the blocks of a file.
const UNIT_BYTES: u64 = 512;
/// The buffer of zeros that is written repeatedly if blocks can't be reserved.
const ZEROS: &[u8] = &[0; 64 * 1024];

impl<P: Platform> DiskFile for RealFile<P> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.set_direct(false)?;
        let mut done = 0;
        // The kernel may return less than was asked for, even before the end.
        while let Some(rest) = buf.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.set_direct(false)?;
        self.write_all(parts, offset)
    }

    fn write_blocks(&self, blocks: &Blocks, offset: u64) -> io::Result<()> {
        match self.write_directly(blocks, offset) {
            // Some file systems don't support direct I/O, and report that only at the first write.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.write_at(&[IoSlice::new(blocks.filled())], offset)
            }
            written => written,
        }
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let old = self.len()?;
        if len == 0 {
            return Ok(());
        }
        if old == 0 {
            P::disable_copy_on_write(&self.file);
        }
        let reserved = P::reserve(&self.file, len);
        match reserved {
            // Reserved blocks are marked as unwritten. The first write to each changes metadata,
            // and the following sync then commits the file system's journal. Filled with zeros
            // once, they make later syncs faster.
            Ok(()) => self.fill_past_the_cache(old, len),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.fill(old, len),
            Err(error) => {
                // Some file systems keep a partial allocation, so restore the old length.
                if self.len()? != old {
                    self.file.set_len(old)?;
                }
                Err(failed(error))
            }
        }
    }

    fn begin_allocation(&self, len: u64) -> io::Result<()> {
        P::disable_copy_on_write(&self.file);
        match P::reserve(&self.file, len) {
            Ok(()) => Ok(()),
            // Reservation is unsupported, so writing the zeros will allocate the space later.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.file.set_len(len),
            Err(error) => {
                self.file.set_len(0)?;
                Err(failed(error))
            }
        }
    }

    fn continue_allocation(&self, range: Range<u64>) -> io::Result<()> {
        self.fill_past_the_cache(range.start, range.end)
    }

    /// Writes no zeros if it can avoid that. A copy of the file, such as a reflink, does not share
    /// reserved blocks that were never written, so truncating this file still frees them.
    fn reserve(&self, len: u64) -> io::Result<()> {
        let old = self.len()?;
        match P::reserve(&self.file, len) {
            Ok(()) => Ok(()),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.fill(old, len),
            Err(error) => {
                self.file.set_len(old)?;
                Err(failed(error))
            }
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn forget_copies(&self) {
        P::drop_cached_pages(&self.file);
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl<P: Platform> RealFile<P> {
    pub(super) fn new(file: File) -> Self {
        Self { file, is_direct: Cell::new(false), platform: PhantomData }
    }

    fn write_all(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut owned: Vec<IoSlice<'_>> =
            parts.iter().copied().filter(|part| !part.is_empty()).collect();
        let (mut left, mut at) = (owned.as_mut_slice(), offset);
        while !left.is_empty() {
            // The kernel accepts at most 1024 parts (IOV_MAX) per call.
            let now = left.get(..left.len().min(1024)).unwrap_or_default();
            match rustix::io::pwritev(&self.file, now, at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    IoSlice::advance_slices(&mut left, n);
                    at += n as u64;
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    /// Writes zeros into reserved blocks without the page cache, if the file system allows it.
    /// Copying them through the cache would cost a busy node much processor time.
    fn fill_past_the_cache(&self, old: u64, len: u64) -> io::Result<()> {
        let block = BLOCK_BYTES as u64;
        let (start, end) = (old.next_multiple_of(block), len / block * block);
        if start >= end {
            return self.fill(old, len);
        }
        match self.fill_blocks(start, end) {
            // Some file systems don't support direct I/O, and report that only at the first write.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.fill(old, len),
            filled => {
                let filled = filled.and_then(|()| self.fill(old, start));
                let filled = filled.and_then(|()| self.fill(end, len));
                if filled.is_err() {
                    self.file.set_len(old)?;
                }
                filled
            }
        }
    }

    /// Writes without the page cache; `InvalidInput` if that is not possible.
    fn write_directly(&self, blocks: &Blocks, offset: u64) -> io::Result<()> {
        self.set_direct(true)?;
        self.write_all(&[IoSlice::new(blocks.filled())], offset)
    }

    fn set_direct(&self, direct: bool) -> io::Result<()> {
        if self.is_direct.get() != direct {
            P::set_direct(&self.file, direct)?;
            self.is_direct.set(direct);
        }
        Ok(())
    }

    /// Writes zeros from offset `start` to `end`.
    fn fill_blocks(&self, start: u64, end: u64) -> io::Result<()> {
        let mut zeros = Blocks::zeros(FILL_BLOCKS);
        let mut at = start;
        while at < end {
            zeros.truncate(usize::try_from(end - at).unwrap_or(usize::MAX));
            self.write_directly(&zeros, at)?;
            at += zeros.filled().len() as u64;
        }
        Ok(())
    }

    /// Reserves blocks by writing zeros, for file systems that have no other way.
    pub(super) fn fill(&self, old: u64, len: u64) -> io::Result<()> {
        let mut at = old;
        while at < len {
            let step = usize::try_from(len - at).unwrap_or(usize::MAX).min(ZEROS.len());
            let zeros = ZEROS.get(..step).unwrap_or(ZEROS);
            if let Err(error) = self.write_at(&[IoSlice::new(zeros)], at) {
                self.file.set_len(old)?;
                return Err(error);
            }
            at += step as u64;
        }
        Ok(())
    }
}

/// Converts `error`, and treats an exceeded quota as a full disk: space may become available later,
/// and written data is intact.
fn failed(error: Errno) -> io::Error {
    match error {
        Errno::DQUOT => io::Error::new(io::ErrorKind::StorageFull, error),
        other => other.into(),
    }
}

/// Syncs `dir`. Some file systems, such as shared folders of virtual machines, can't sync
/// directories, which causes only a warning.
fn sync_directory(dir: &Path) -> io::Result<()> {
    static TOLD: Once = Once::new();
    match File::open(dir)?.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            TOLD.call_once(|| {
                tracing::warn!(
                    dir = %dir.display(),
                    "this file system can't sync a directory: a file may be gone after a power cut"
                );
            });
            Ok(())
        }
        synced => synced,
    }
}

/// The directory of `path`; the current one for a name without a directory.
fn parent(path: &Path) -> PathBuf {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}

/// The mode of new files. The data is not encrypted, so only the owner may read it.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

impl<P> RealDisk<P> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<P: Platform> Disk for RealDisk<P> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true).mode(FILE_MODE);
            }
        }
        Ok(Box::new(RealFile::<P>::new(removal::keep_whole(options.open(path)?, path)?)))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let parent = parent(dir);
        if dir.is_dir() {
            // The process that created the directory may have exited before syncing the parent, so
            // sync it here. If this user may not read the parent, no node has created the
            // directory, and no sync is needed.
            return match sync_directory(&parent) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
                result => result,
            };
        }
        self.create_dir_all(&parent)?;
        match DirBuilder::new().mode(DIRECTORY_MODE).create(dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !dir.is_dir() => {
                Err(error)
            }
            _ => sync_directory(&parent),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // A socket holds no data, and the node's own socket may be in a new data directory.
            if entry.file_type()?.is_socket() {
                continue;
            }
            // A name that is not UTF-8 is not one of ours. It is listed nevertheless, to show that
            // the directory belongs to something else.
            let mut name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                name.push('/');
            }
            names.push(name);
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_gently(&self, path: &Path) -> io::Result<()> {
        removal::remove_gently(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        sync_directory(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
        let file = options.open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(RealLock { _file: file })),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(dir)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    fn is_in_memory(&self, dir: &Path) -> bool {
        P::is_in_memory(dir)
    }

    /// Counts reserved space, too. Opens no file, so it works even when no more files can be
    /// opened.
    fn used_bytes(&self, dir: &Path) -> io::Result<u64> {
        let mut bytes: u64 = 0;
        for entry in fs::read_dir(dir)? {
            match entry?.metadata() {
                Ok(metadata) if metadata.is_file() => bytes += metadata.blocks() * UNIT_BYTES,
                Ok(_) => {}
                // The file was removed meanwhile, so it takes no space any more.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(bytes)
    }
}
