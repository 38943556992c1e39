//! Wraps the system calls that only Linux provides.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, IFlags, OFlags};
use rustix::io::Errno;

use super::Platform;

/// The file system types of tmpfs and ramfs.
const IN_MEMORY: [u64; 2] = [0x0102_1994, 0x8584_58f6];
/// The priority of a background thread: beside one busy thread, it gets about a tenth of the
/// processor.
const BACKGROUND_NICE: i32 = 10;

#[derive(Debug)]
pub(in crate::real) struct Linux;

impl Platform for Linux {
    fn reserve(file: &File, len: u64) -> Result<(), Errno> {
        rustix::io::retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, len))
    }

    fn set_direct(file: &File, direct: bool) -> io::Result<()> {
        let mut flags = rustix::fs::fcntl_getfl(file)?;
        flags.set(OFlags::DIRECT, direct);
        Ok(rustix::fs::fcntl_setfl(file, flags)?)
    }

    fn drop_cached_pages(file: &File) {
        rustix::fs::fadvise(file, 0, None, Advice::DontNeed).unwrap_or_default();
    }

    /// btrfs honours this flag. Other file systems reject it, or don't need it.
    fn disable_copy_on_write(file: &File) {
        let flags = rustix::fs::ioctl_getflags(file);
        let set = flags.and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
        set.unwrap_or_default();
    }

    fn is_in_memory(dir: &Path) -> bool {
        let stats = rustix::fs::statfs(dir);
        stats.is_ok_and(|it| u64::try_from(it.f_type).is_ok_and(|kind| IN_MEMORY.contains(&kind)))
    }

    /// Contrary to POSIX, Linux keeps a separate nice value for each thread.
    fn lower_thread_priority() -> io::Result<()> {
        Ok(rustix::process::setpriority_process(None, BACKGROUND_NICE)?)
    }
}
