//! Limits the memory of a process, including its share of the page cache, with a Linux cgroup.

use std::fs;
use std::path::PathBuf;

use crate::fault::{BenchError, Context};

/// Where the control groups are mounted: version 1 of the memory controller, or version 2.
const VERSION_1: &str = "/sys/fs/cgroup/memory";
const VERSION_2: &str = "/sys/fs/cgroup";

/// A control group, which is removed when dropped. Its processes must have ended before.
#[derive(Debug)]
pub(super) struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    pub(super) fn new(name: &str, bytes: u64) -> Result<Self, BenchError> {
        let version_1 = PathBuf::from(VERSION_1);
        let (root, file) = if version_1.join("memory.limit_in_bytes").exists() {
            (version_1.join(own_group()?), "memory.limit_in_bytes")
        } else {
            (PathBuf::from(VERSION_2), "memory.max")
        };
        let path = root.join(format!("quorate-bench-{}-{name}", std::process::id()));
        fs::create_dir(&path).context(format_args!("create {}", path.display()))?;
        let limit = Self { path };
        limit.write(file, bytes)?;
        Ok(limit)
    }

    pub(super) fn add(&self, pid: u32) -> Result<(), BenchError> {
        self.write("cgroup.procs", u64::from(pid))
    }

    fn write(&self, file: &str, value: u64) -> Result<(), BenchError> {
        let path = self.path.join(file);
        fs::write(&path, value.to_string()).context(format_args!("write {}", path.display()))
    }
}

/// Returns this process's version 1 cgroup, whose limits also apply to the groups below it.
fn own_group() -> Result<String, BenchError> {
    let groups = fs::read_to_string("/proc/self/cgroup").context("read /proc/self/cgroup")?;
    let own = groups.lines().find_map(|line| line.split_once(":memory:/"));
    Ok(own.map_or("", |(_, path)| path).to_owned())
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.path) {
            eprintln!("left behind: {} ({error})", self.path.display());
        }
    }
}
