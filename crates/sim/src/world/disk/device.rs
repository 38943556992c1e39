//! Implements one host's simulated disk, which tracks files, paths, free space and pending faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use quorate_env::OpenMode;

use super::inode::{CrashOutcome, Inode};
use super::names::{DirectoryState, InodeId};
use crate::world::overlap::ActiveFaults;
use crate::world::rng::Random;

/// The size of a disk, unless a test changes it.
const CAPACITY: u64 = 16 << 30;

/// Misdirected writes change whole sectors.
const SECTOR: u64 = 512;
/// The number of sectors in one page of a file.
const SECTORS_OF_PAGE: u64 = 8;

#[expect(clippy::struct_excessive_bools, reason = "they are independent faults")]
pub(crate) struct Device {
    pub(crate) random: Random,
    pub(crate) names: DirectoryState,
    pub(crate) inodes: BTreeMap<InodeId, Inode>,
    next_inode: InodeId,
    pub(crate) locks: BTreeSet<PathBuf>,
    /// The number of disk operations so far.
    pub(crate) operations: u64,
    pub(crate) power_fails_at: Option<u64>,
    /// Whether the power failed during an operation and the executor has not handled that yet.
    pub(crate) failed: bool,
    /// For each full-disk fault, the free space and the total capacity that it leaves.
    pub(crate) full: ActiveFaults<(u64, u64)>,
    /// How many of the next syncs will fail.
    pub(crate) failing_syncs: u32,
    /// How many of the next writes will fail.
    pub(crate) failing_writes: u32,
    /// How many of the next reads will fail.
    pub(crate) failing_reads: u32,
    /// Whether the process has reached its limit of open files.
    pub(crate) is_out_of_files: bool,
    pub(crate) stray: Option<MisdirectedWrite>,
    pub(crate) aim: Option<ArmedFailure>,
    /// For each log, the last write if it was misdirected: its inode, bytes and intended offset.
    last_strays: BTreeMap<PathBuf, (InodeId, Vec<u8>, u64)>,
    pub(crate) slow: ActiveFaults<u32>,
    /// The minimum duration of a job on a worker thread.
    pub(crate) latency: std::time::Duration,
    pub(crate) struck: TriggerCounts,
    /// Whether syncs report success without persisting anything.
    pub(crate) lies: bool,
    /// Whether overwriting needs as much free space as the write has bytes.
    pub(crate) copies_on_write: bool,
}

/// How often the armed disk faults have triggered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TriggerCounts {
    /// Syncs that failed.
    pub syncs: u64,
    /// Writes that failed.
    pub writes: u64,
    /// Reads that failed.
    pub reads: u64,
    /// The number of misdirected writes, by the directory of the intended file.
    pub strays: BTreeMap<PathBuf, u64>,
}

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The power fails during the operation.
    Power,
    /// The operation returns an error. A write may be partial, and a sync may lose data.
    Error,
}

/// A failure that waits for an operation on certain paths.
pub(crate) struct ArmedFailure {
    /// The prefix of the targeted paths.
    pub(crate) prefix: String,
    /// The number of operations on these paths that succeed before the failure.
    pub(crate) passing: u64,
    pub(crate) failure: Failure,
}

/// An armed fault that misdirects writes.
pub(crate) struct MisdirectedWrite {
    /// The number of writes still to misdirect.
    pub(crate) count: u32,
    /// The directory whose files' writes are misdirected.
    pub(crate) dir: PathBuf,
    /// The directories in which a misdirected write may land, in addition to its own file.
    pub(crate) targets: Vec<PathBuf>,
}

/// The whole content of a disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskImage {
    names: DirectoryState,
    inodes: BTreeMap<InodeId, Inode>,
}

/// The changes that a power failure has put at risk.
pub(crate) struct UnsyncedChanges {
    writes: usize,
    names: usize,
    crash_outcome: CrashOutcome,
}

impl fmt::Display for UnsyncedChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} writes, {} names unsynced: {:?}", self.writes, self.names, self.crash_outcome)
    }
}

fn device_error() -> io::Error {
    io::Error::other("input/output error")
}

impl Device {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            random,
            names: DirectoryState::default(),
            inodes: BTreeMap::new(),
            next_inode: 1,
            locks: BTreeSet::new(),
            operations: 0,
            power_fails_at: None,
            failed: false,
            full: ActiveFaults::default(),
            failing_syncs: 0,
            failing_writes: 0,
            failing_reads: 0,
            is_out_of_files: false,
            stray: None,
            aim: None,
            last_strays: BTreeMap::new(),
            slow: ActiveFaults::default(),
            latency: std::time::Duration::ZERO,
            struck: TriggerCounts::default(),
            lies: false,
            copies_on_write: false,
        }
    }

    /// Triggers the armed failure if it targets this operation. Called before each operation with
    /// the operation's trace line.
    pub(crate) fn strike_if_aimed_at(&mut self, what: fmt::Arguments<'_>) -> io::Result<()> {
        let Some(aim) = &mut self.aim else { return Ok(()) };
        let what = what.to_string();
        if !what.contains(&aim.prefix) {
            return Ok(());
        }
        if let Some(fewer) = aim.passing.checked_sub(1) {
            aim.passing = fewer;
            return Ok(());
        }
        match (self.aim.take().map(|aim| aim.failure), what.split(' ').next()) {
            (Some(Failure::Power), _) => self.power_fails_at = Some(self.operations),
            (_, Some("sync")) => self.failing_syncs += 1,
            (_, Some("write")) => self.failing_writes += 1,
            _ => return Err(device_error()),
        }
        Ok(())
    }

    /// Fails if the process cannot get another file descriptor.
    pub(crate) fn check_files(&self) -> io::Result<()> {
        const EMFILE: i32 = 24;
        if self.is_out_of_files { Err(io::Error::from_raw_os_error(EMFILE)) } else { Ok(()) }
    }

    pub(crate) fn open(&mut self, path: &Path, mode: OpenMode) -> io::Result<InodeId> {
        self.check_files()?;
        if mode != OpenMode::CreateNew {
            return self.names.get(path).ok_or_else(|| io::ErrorKind::NotFound.into());
        }
        let inode = self.next_inode;
        self.names.create(path, inode)?;
        self.next_inode += 1;
        self.inodes.insert(inode, Inode::default());
        Ok(inode)
    }

    pub(crate) fn inode(&mut self, inode: InodeId) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&inode).ok_or_else(device_error)
    }

    pub(crate) fn read(
        &mut self,
        inode: InodeId,
        buf: &mut [u8],
        offset: u64,
    ) -> io::Result<usize> {
        if self.failing_reads > 0 {
            self.failing_reads -= 1;
            self.struck.reads += 1;
            return Err(device_error());
        }
        Ok(self.inode(inode)?.cached.read(buf, offset))
    }

    /// How many bytes can still be written.
    pub(crate) fn free(&self) -> u64 {
        let capacity = self.full.iter().map(|(_, capacity)| capacity).min();
        capacity.unwrap_or(CAPACITY).saturating_sub(self.used())
    }

    pub(crate) fn used(&self) -> u64 {
        let lens = self.names.files().filter_map(|(_, inode)| self.inodes.get(&inode));
        lens.map(|inode| inode.cached.len).sum()
    }

    pub(crate) fn write(&mut self, inode: InodeId, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.last_strays.retain(|_, last| last.0 != inode);
        if self.failing_writes > 0 {
            self.failing_writes -= 1;
            self.struck.writes += 1;
            // A failed write may still have written a prefix, like a short write.
            let part = bytes.get(..self.random.index(bytes.len() + 1)).unwrap_or_default();
            if !part.is_empty() && self.random.one_in(2) {
                self.inode(inode)?.write(part, offset);
            }
            return Err(device_error());
        }
        if self.strays(inode, bytes, offset) {
            return Ok(());
        }
        let len = self.inode(inode)?.cached.len;
        let end = offset + bytes.len() as u64;
        if end <= len {
            if self.copies_on_write && self.free() < bytes.len() as u64 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.inode(inode)?.write(bytes, offset);
            return Ok(());
        }
        let space = self.free();
        if end - len <= space {
            self.inode(inode)?.write(bytes, offset);
            return Ok(());
        }
        let fits = usize::try_from((len + space).saturating_sub(offset)).unwrap_or(usize::MAX);
        let prefix = bytes.get(..fits).unwrap_or(bytes);
        if !prefix.is_empty() {
            self.inode(inode)?.write(prefix, offset);
        }
        Err(io::ErrorKind::StorageFull.into())
    }

    /// Misdirects this write if a fault is armed and a target exists: a previously written sector
    /// of this or another file. Returns true if the write was misdirected.
    fn strays(&mut self, inode: InodeId, bytes: &[u8], offset: u64) -> bool {
        let Some(stray) = &self.stray else { return false };
        let meant =
            self.names.files().any(|(path, it)| it == inode && path.starts_with(&stray.dir));
        if !meant {
            return false;
        }
        let inside = |path: &Path| stray.targets.iter().any(|dir| path.starts_with(dir));
        let others = self.names.files().filter(|(path, it)| *it != inode && inside(path));
        let others: Vec<InodeId> = others.map(|(_, it)| it).collect();
        let other = self.random.pick(&others).copied().filter(|_| self.random.one_in(2));
        let target = other.unwrap_or(inode);
        let Some(file) = self.inodes.get_mut(&target) else { return false };
        let Some(page) = self.random.pick(&file.cached.written()).copied() else { return false };
        let place = page + self.random.below(SECTORS_OF_PAGE) * SECTOR;
        let fits = place + bytes.len() as u64 <= file.cached.len;
        if !fits || (target == inode && place == offset) {
            return false;
        }
        file.write(bytes, place);
        if let Some(stray) = &mut self.stray {
            *self.struck.strays.entry(stray.dir.clone()).or_default() += 1;
            stray.count -= 1;
            if stray.dir.ends_with("log") {
                self.last_strays.insert(stray.dir.clone(), (inode, bytes.to_vec(), offset));
            }
        }
        self.stray.take_if(|stray| stray.count == 0);
        true
    }

    pub(crate) fn set_len(&mut self, inode: InodeId, len: u64) -> io::Result<()> {
        let growth = len.saturating_sub(self.inode(inode)?.cached.len);
        if growth > 0 && growth > self.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.inode(inode)?.set_len(len);
        Ok(())
    }

    /// True when this sync must fail.
    fn sync_fails(&mut self) -> bool {
        let fails = self.failing_syncs > 0;
        self.failing_syncs = self.failing_syncs.saturating_sub(1);
        self.struck.syncs += u64::from(fails);
        fails
    }

    pub(crate) fn sync(&mut self, inode: InodeId) -> io::Result<()> {
        let fails = self.sync_fails();
        let file = self.inodes.get_mut(&inode).ok_or_else(device_error)?;
        if fails {
            file.fail_sync(&mut self.random);
            return Err(device_error());
        }
        if !self.lies {
            file.sync(self.operations);
        }
        Ok(())
    }

    pub(crate) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        if self.sync_fails() {
            return Err(device_error());
        }
        if self.lies { Ok(()) } else { self.names.sync_dir(dir) }
    }

    pub(crate) fn lose_sector(&mut self, dir: &Path) -> Option<(PathBuf, u64)> {
        let inside = self.names.files().filter(|(path, _)| path.starts_with(dir));
        let last = inside.max_by_key(|(_, inode)| {
            self.inodes.get(inode).and_then(|inode| inode.last_synced.as_ref()).map(|it| it.0)
        });
        let (path, inode) = last.map(|(path, inode)| (path.clone(), inode))?;
        let offset = self.inodes.get_mut(&inode)?.lose_sector(&mut self.random)?;
        Some((path, offset))
    }

    /// Copies the durable data and the cache.
    pub(crate) fn copy(&self) -> DiskImage {
        DiskImage { names: self.names.clone(), inodes: self.inodes.clone() }
    }

    /// Restores the state from when `copied` was made.
    pub(crate) fn restore(&mut self, copied: DiskImage) {
        self.last_strays.clear();
        self.names = copied.names;
        self.inodes = copied.inodes;
        self.locks.clear();
    }

    /// Replaces the disk by an empty one, without telling the node.
    pub(crate) fn wipe(&mut self) {
        self.last_strays.clear();
        self.names = DirectoryState::default();
        self.inodes.clear();
        self.locks.clear();
    }

    /// Keeps, loses or tears each unsynced change, leaving the disk as the next boot would find it.
    pub(crate) fn lose_power(&mut self) -> UnsyncedChanges {
        let crash_outcome = CrashOutcome::draw(&mut self.random);
        let names = self.names.lose_power(&mut self.random, crash_outcome);
        let mut writes = 0;
        for inode in self.inodes.values_mut() {
            writes += inode.lose_power(&mut self.random, crash_outcome);
        }
        // A log that is missing its entire last write looks as if the write never happened. No node
        // can detect that, so also apply a misdirected last write at its intended offset.
        for (inode, bytes, offset) in std::mem::take(&mut self.last_strays).into_values() {
            if let Some(file) = self.inodes.get_mut(&inode)
                && offset + bytes.len() as u64 <= file.cached.len
            {
                file.write(&bytes, offset);
                file.sync(self.operations);
            }
        }
        let named: BTreeSet<InodeId> = self.names.files().map(|(_, inode)| inode).collect();
        self.inodes.retain(|inode, _| named.contains(inode));
        self.locks.clear();
        UnsyncedChanges { writes, names, crash_outcome }
    }
}
