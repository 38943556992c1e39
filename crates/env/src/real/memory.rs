//! Determines the memory available to this process: the host's memory or the cgroup limit,
//! whichever is lower.

use std::path::{Component, Path, PathBuf};

/// Used when the memory size can't be found out.
const FALLBACK_BYTES: u64 = 2 << 30;

/// Returns the default memory limit of a node: three quarters of the available memory. The last
/// quarter is left for the newest log entries, connections, snapshots and the allocator.
pub fn default_limit() -> u64 {
    available(Path::new("/")).map_or(FALLBACK_BYTES, |bytes| bytes / 4 * 3)
}

/// Returns `percent` of the available memory, or `None` if the memory size is unknown.
pub fn share(percent: u64) -> Option<u64> {
    available(Path::new("/")).map(|bytes| bytes.saturating_mul(percent) / 100)
}

/// The memory above which the kernel kills this process. An explicit setting may exceed
/// `memory.high`, which only throttles the process.
pub fn in_all() -> u64 {
    lowest_limit(Path::new("/"), &["memory.max"]).unwrap_or(FALLBACK_BYTES)
}

/// The memory for this process, on the machine whose files are under `root`.
fn available(root: &Path) -> Option<u64> {
    // systemd's `MemoryHigh=` sets `memory.high`. Above it, the kernel throttles the process.
    lowest_limit(root, &["memory.max", "memory.high"])
}

/// Returns the lower of the host's memory and the cgroup limit. `files` names the limits that apply
/// in cgroup v2.
fn lowest_limit(root: &Path, files: &[&str]) -> Option<u64> {
    [machine(root), cgroup(root, files)].into_iter().flatten().min()
}

/// Reads the host's memory from a `/proc/meminfo` line such as `MemTotal: 16318480 kB`.
fn machine(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kilobytes.checked_mul(1024)
}

/// The smallest memory limit of this process's cgroups, of version 2 (`0::/path`) and version 1
/// (`9:memory:/path`). Both may exist.
fn cgroup(root: &Path, files: &[&str]) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let base = root.join("sys/fs/cgroup");
    text.lines().filter_map(|line| limit(&base, line, files)).min()
}

fn limit(base: &Path, line: &str, files: &[&str]) -> Option<u64> {
    let mut parts = line.splitn(3, ':');
    let (_, controllers, path) = (parts.next()?, parts.next()?, parts.next()?);
    if controllers.is_empty() {
        files.iter().filter_map(|name| smallest(base, path, name)).min()
    } else if controllers.split(',').any(|controller| controller == "memory") {
        smallest(&base.join("memory"), path, "memory.limit_in_bytes")
    } else {
        None
    }
}

/// The smallest number in the files called `name` in all directories from `base` down to `path`. In
/// a container, the path is often that of the host and does not exist; then the limit is in `base`.
/// The word `max` is ignored.
fn smallest(base: &Path, path: &str, name: &str) -> Option<u64> {
    let mut dir = base.to_owned();
    let mut dirs: Vec<PathBuf> = vec![dir.clone()];
    for component in Path::new(path).components() {
        if let Component::Normal(part) = component {
            dir.push(part);
            dirs.push(dir.clone());
        }
    }
    let read = |dir: &PathBuf| std::fs::read_to_string(dir.join(name)).ok()?.trim().parse().ok();
    dirs.iter().filter_map(read).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       16318480 kB\nMemFree:  1 kB\n");

    #[test]
    fn without_a_cgroup_the_limit_is_the_host_memory() {
        assert_eq!(available(root(&[MEMINFO]).path()), Some(16_318_480 * 1024));
        assert_eq!(available(root(&[]).path()), None);
    }

    #[test]
    fn the_limit_of_a_parent_cgroup_applies_to_an_unlimited_child() {
        let root = root(&[
            MEMINFO,
            ("proc/self/cgroup", "0::/a/b\n"),
            ("sys/fs/cgroup/a/memory.max", "1000000\n"),
            ("sys/fs/cgroup/a/b/memory.max", "max\n"),
        ]);
        assert_eq!(available(root.path()), Some(1_000_000));
    }

    #[test]
    fn the_lower_of_the_throttling_limit_and_the_hard_limit_counts() {
        for (high, max) in [("1000", "max"), ("1000", "2000"), ("2000", "1000"), ("max", "1000")] {
            let root = root(&[
                MEMINFO,
                ("proc/self/cgroup", "0::/a/b\n"),
                ("sys/fs/cgroup/a/memory.high", high),
                ("sys/fs/cgroup/a/b/memory.max", max),
            ]);
            assert_eq!(available(root.path()), Some(1000), "high {high}, max {max}");
        }
    }

    #[test]
    fn in_a_container_the_limit_is_read_from_the_cgroup_root() {
        let root = root(&[
            MEMINFO,
            ("proc/self/cgroup", "0::/../../docker/feed\n"),
            ("sys/fs/cgroup/memory.max", "2000000\n"),
        ]);
        assert_eq!(available(root.path()), Some(2_000_000));
    }

    #[test]
    fn the_cgroup_v1_limit_is_read_from_the_memory_controller_hierarchy() {
        let unlimited = "9223372036854771712\n";
        let root = root(&[
            MEMINFO,
            ("proc/self/cgroup", "11:cpu,cpuacct:/x\n9:hugetlb,memory:/docker/feed\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", unlimited),
            ("sys/fs/cgroup/memory/docker/feed/memory.limit_in_bytes", "3000000\n"),
        ]);
        assert_eq!(available(root.path()), Some(3_000_000));
    }

    #[test]
    fn a_limit_above_the_host_memory_is_ignored() {
        let root = root(&[
            MEMINFO,
            ("proc/self/cgroup", "9:memory:/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ]);
        assert_eq!(available(root.path()), Some(16_318_480 * 1024));
    }
}
