//! Provides POSIX fallbacks for the Linux-specific system calls.
//!
//! Syncing needs no fallback: on macOS, the standard library implements both `sync_data` and
//! `sync_all` with `F_FULLFSYNC`, which also flushes the drive's cache.
//!
//! Without direct I/O, the log at startup and a backup under verification may be read from the page
//! cache, so damage on the drive can go unnoticed. On a copy-on-write file system such as APFS,
//! preallocation does not guarantee that a later write succeeds.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::io::Errno;

use super::Platform;

#[derive(Debug)]
pub(in crate::real) struct PosixPlatform;

impl Platform for PosixPlatform {
    /// rustix emulates `fallocate` on macOS, but the emulation truncates a file that is longer than
    /// `len`. So this returns `OPNOTSUPP`, which makes the caller write zeros, or `NOSPC` if the
    /// volume has too little space for the zeros.
    fn reserve(file: &File, len: u64) -> Result<(), Errno> {
        let old_len = u64::try_from(rustix::fs::fstat(file)?.st_size).unwrap_or(0);
        let volume = rustix::fs::fstatvfs(file)?;
        if len.saturating_sub(old_len) > volume.f_bavail.saturating_mul(volume.f_frsize) {
            return Err(Errno::NOSPC);
        }
        Err(Errno::OPNOTSUPP)
    }

    fn set_direct(_: &File, direct: bool) -> io::Result<()> {
        if direct { Err(io::ErrorKind::InvalidInput.into()) } else { Ok(()) }
    }

    fn drop_cached_pages(_: &File) {}

    fn disable_copy_on_write(_: &File) {}

    fn is_in_memory(_: &Path) -> bool {
        false
    }

    /// `setpriority` would slow down the whole process, including a program that embeds a node.
    fn lower_thread_priority() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::disk::RealDisk;

    #[test]
    fn the_portable_disk_keeps_the_contract() {
        let dir = tempfile::tempdir().unwrap();
        crate::suite::check(&RealDisk::<PosixPlatform>::new(), dir.path());
    }

    #[test]
    fn a_reservation_larger_than_the_free_space_fails_without_writing() {
        let file = tempfile::tempfile().unwrap();
        assert_eq!(PosixPlatform::reserve(&file, 1 << 60), Err(Errno::NOSPC));
        assert_eq!(file.metadata().unwrap().len(), 0);
    }
}
