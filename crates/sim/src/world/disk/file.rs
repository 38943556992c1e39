//! Implements the handle through which a simulated process reads, writes and syncs an open file.

use std::fmt;
use std::io;
use std::sync::Arc;

use quorate_env::DiskFile;

use super::device::Device;
use super::names::InodeId;
use crate::world::host::Incarnation;
use crate::world::rng::fold;
use crate::world::shared::WorldState;

/// An open file. It stays valid after being unlinked, and becomes unusable when its process ends.
pub(crate) struct SimFile {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
    pub(crate) inode: InodeId,
    pub(crate) path: String,
    pub(crate) writable: bool,
}

impl SimFile {
    fn operate<T>(
        &self,
        what: fmt::Arguments<'_>,
        operation: impl FnOnce(&mut Device) -> io::Result<T>,
    ) -> io::Result<T> {
        self.shared.operate(&self.life, what, operation)
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.operate(format_args!("read {} {offset}", self.path), |device| {
            device.read(self.inode, buf, offset)
        })
    }

    fn write_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        let bytes = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        let (len, print) = (bytes.len(), fold(0, &bytes));
        let what = format_args!("write {} {offset} {len} {print:016x}", self.path);
        self.operate(what, |device| device.write(self.inode, &bytes, offset))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.operate(format_args!("allocate {} {len}", self.path), |device| {
            // Like `fallocate`, this never shortens a file.
            if len > device.inode(self.inode)?.cached.len {
                device.set_len(self.inode, len)?;
            }
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.operate(format_args!("set len {} {len}", self.path), |device| {
            device.set_len(self.inode, len)
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.operate(format_args!("len {}", self.path), |device| {
            Ok(device.inode(self.inode)?.cached.len)
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.operate(format_args!("sync {}", self.path), |device| device.sync(self.inode))
    }

    fn sync_all(&self) -> io::Result<()> {
        self.operate(format_args!("sync all {}", self.path), |device| device.sync(self.inode))
    }
}
