//! Simulates each host's disk as an in-memory file system that distinguishes *written* from
//! *durable* changes, for both file contents and directory entries.
//!
//! When the power fails, the seed decides which unsynced changes survive. Each write is kept, lost
//! or torn at any byte, and each create, rename and remove is kept or lost. Killing a process loses
//! nothing, because the kernel's page cache survives. Every call counts as one disk operation, and
//! a test can make the power fail at any operation.

mod content;
mod control;
mod device;
mod file;
mod inode;
mod names;
pub(super) mod state;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::disk::DirLock;
use quorate_env::{Disk, DiskFile, OpenMode};

pub use self::control::{DiskControl, DiskCopy};
use self::device::Device;
pub use self::device::{Failure, TriggerCounts};
use self::file::SimFile;
use super::host::{HostId, Incarnation};
use super::lock::lock;
use super::shared::WorldState;

impl WorldState {
    /// Applies a power failure to the disk of `host`, which discards some of the unsynced data.
    pub(crate) fn power_failed(&self, host: HostId) {
        let mut disks = lock(&self.disks);
        let Some(device) = disks.hosts.get_mut(&host) else { return };
        let losses = device.lose_power();
        self.event(Some(host), format_args!("disk loses power: {losses}"));
    }

    /// Performs one disk operation for a live process, and injects any fault that is due.
    pub(crate) fn operate<T>(
        &self,
        life: &Incarnation,
        what: fmt::Arguments<'_>,
        operation: impl FnOnce(&mut Device) -> io::Result<T>,
    ) -> io::Result<T> {
        if life.is_dead() {
            return Err(io::Error::other("the process is dead"));
        }
        let mut disks = lock(&self.disks);
        let device = disks.hosts.get_mut(&life.host).ok_or(io::ErrorKind::NotFound)?;
        device.operations += 1;
        self.detail(Some(life.host), what);
        device.strike_if_aimed_at(what)?;
        if device.power_fails_at != Some(device.operations) {
            return operation(device);
        }
        device.power_fails_at = None;
        // The interrupted operation may or may not take effect.
        if device.random.one_in(2) {
            drop(operation(device));
        }
        let losses = device.lose_power();
        device.failed = true;
        life.end();
        self.event(Some(life.host), format_args!("disk loses power: {losses}"));
        Err(io::Error::other("the power failed"))
    }
}

/// The disk of a host, as a process sees it.
pub(crate) struct SimDisk {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
}

impl SimDisk {
    fn operate<T>(
        &self,
        what: fmt::Arguments<'_>,
        operation: impl FnOnce(&mut Device) -> io::Result<T>,
    ) -> io::Result<T> {
        self.shared.operate(&self.life, what, operation)
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let inode = self.operate(format_args!("open {} {mode:?}", path.display()), |device| {
            device.open(path, mode)
        })?;
        Ok(Box::new(SimFile {
            shared: Arc::clone(&self.shared),
            life: Arc::clone(&self.life),
            inode,
            path: path.display().to_string(),
            writable: mode != OpenMode::Read,
        }))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.operate(format_args!("mkdir {}", dir.display()), |device| {
            device.names.create_dir_all(dir);
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.operate(format_args!("list {}", dir.display()), |device| {
            device.check_files()?;
            device.names.list(dir)
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operate(format_args!("rename {} {}", from.display(), to.display()), |device| {
            device.names.rename(from, to)
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.operate(format_args!("remove {}", path.display()), |device| device.names.remove(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.operate(format_args!("rmdir {}", dir.display()), |device| device.names.remove_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.operate(format_args!("sync dir {}", dir.display()), |device| {
            device.check_files()?;
            device.sync_dir(dir)
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.operate(format_args!("exists {}", path.display()), |device| {
            Ok(device.names.exists(path))
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.operate(format_args!("lock {}", path.display()), |device| {
            if device.locks.insert(path.to_owned()) {
                Ok(())
            } else {
                Err(io::ErrorKind::WouldBlock.into())
            }
        })?;
        let (shared, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
        Ok(Box::new(SimLock { shared, life, path: path.to_owned() }))
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        self.operate(format_args!("free"), |device| Ok(device.free()))
    }
}

struct SimLock {
    shared: Arc<WorldState>,
    life: Arc<Incarnation>,
    path: PathBuf,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        if self.life.is_dead() {
            return;
        }
        if let Some(device) = lock(&self.shared.disks).hosts.get_mut(&self.life.host) {
            device.locks.remove(&self.path);
        }
    }
}
