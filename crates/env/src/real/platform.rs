//! Wraps the system calls that differ between Linux and other Unix systems, such as macOS.
//!
//! The portable implementation is also compiled into the tests on Linux, where it must pass the
//! same disk contract.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
pub(super) mod portable;

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::path::Path;

use rustix::io::Errno;

#[cfg(target_os = "linux")]
pub(super) use linux::Linux as Native;
#[cfg(not(target_os = "linux"))]
pub(super) use portable::PosixPlatform as Native;

/// Operations that POSIX does not provide.
pub(super) trait Platform: Debug + Send + Sync + 'static {
    /// Reserves blocks for the first `len` bytes of `file`, and extends the file if necessary.
    ///
    /// Must: never shorten the file, and return `OPNOTSUPP` or `NOSYS` if the caller has to write
    /// zeros instead.
    fn reserve(file: &File, len: u64) -> Result<(), Errno>;

    /// Sets whether reads and writes of `file` bypass the page cache.
    ///
    /// Must: return `InvalidInput` if direct I/O is unavailable.
    fn set_direct(file: &File, direct: bool) -> io::Result<()>;

    /// Asks the kernel to drop the cached pages of `file`. This is only a hint.
    fn drop_cached_pages(file: &File);

    /// Asks the file system to overwrite the blocks of the empty `file` in place. With
    /// copy-on-write, every write needs new blocks, so reserved space would not help.
    fn disable_copy_on_write(file: &File);

    /// True if `dir` is known to be on a file system that exists only in memory.
    fn is_in_memory(dir: &Path) -> bool;

    /// Lowers the scheduling priority of the calling thread.
    ///
    /// Must: leave the priority of all other threads unchanged.
    fn lower_thread_priority() -> io::Result<()>;
}
