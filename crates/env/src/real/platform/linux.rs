//! Wraps the system calls that only Linux provides.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, IFlags, OFlags};
use rustix::io::Errno;

use super::Platform;
use crate::real::PRIORITY_VARIABLE;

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
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
        if may_be_killed_for_setpriority(&status, |name| std::env::var_os(name).is_some()) {
            return Err(io::Error::other(format!(
                "the service has a system call filter; if that permits setpriority, set \
                 {PRIORITY_VARIABLE}=1"
            )));
        }
        Ok(rustix::process::setpriority_process(None, BACKGROUND_NICE)?)
    }
}

/// By default, systemd's `SystemCallFilter=` kills a process for a denied call, and many units deny
/// `setpriority`. A process cannot read its own filter. The filters of container runtimes permit
/// the call. `status` is the thread's status in `/proc`, or empty if that is unreadable.
fn may_be_killed_for_setpriority(status: &str, has_variable: impl Fn(&str) -> bool) -> bool {
    let mode = status.lines().find_map(|line| line.strip_prefix("Seccomp:"));
    let may_have_filter = mode.is_none_or(|mode| mode.trim() != "0");
    may_have_filter && has_variable("INVOCATION_ID") && !has_variable(PRIORITY_VARIABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_with_a_system_call_filter_sets_priorities_only_if_its_unit_permits_that() {
        for (status, variables, expected) in [
            ("Seccomp:\t2\n", &["INVOCATION_ID"][..], true),
            ("", &["INVOCATION_ID"], true),
            ("Seccomp:\t2\n", &["INVOCATION_ID", PRIORITY_VARIABLE], false),
            ("Seccomp:\t2\n", &[], false),
            ("Seccomp:\t0\nSeccomp_filters:\t0\n", &["INVOCATION_ID"], false),
        ] {
            let is_at_risk = may_be_killed_for_setpriority(status, |it| variables.contains(&it));
            assert_eq!(is_at_risk, expected, "{status:?} with {variables:?}");
        }
    }
}
