//! Tunes jemalloc, the binary's allocator (`docs/design/memory.md`). Because jemalloc reads its
//! options only at startup, the process sets them in the environment and re-executes itself.
//!
//! A key-value store accesses memory randomly. With 4 KiB pages, nearly every lookup causes a TLB
//! miss, which in a virtual machine costs more than the cache miss itself. Huge pages therefore
//! save a lot of CPU time. However, the kernel creates them by refilling gaps that the allocator
//! has released, which increases memory usage. The node allows new huge pages only while it has
//! memory to spare.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use quorate_env::real::memory;

const OPTIONS: &str = "_RJEM_MALLOC_CONF";
/// The jemalloc options used on every host. A background thread releases free pages, even while the
/// node is idle. A page that is reused within the decay time causes no page fault. Threads trim
/// their caches less often than by default, which would be several times per script.
const FIXED: &str = "background_thread:true,max_background_threads:1,dirty_decay_ms:2000,\
                     tcache_gc_incr_bytes:524288";
/// Hosts with at most this much memory use a single arena. Memory freed in one arena is unavailable
/// to the others, and on small hosts that matters more than lock contention.
const LITTLE_MEMORY_BYTES: u64 = 1 << 30;
/// The last two options let the data reuse the buffer that reads a log segment at a start.
/// Otherwise an allocation of 8 MiB or more gets a second arena, and a free extent is not split for
/// a request that is more than 64 times smaller.
const ONE_ARENA: &str = "narenas:1,oversize_threshold:0,lg_extent_max_active_fit:30";
const ARENAS: &str = "narenas:4";
/// Without this file, the kernel has no huge pages.
const HUGE_PAGES_POLICY: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// Re-executes the process if the allocator options are not set. If that fails, the process
/// continues, but is slower and releases memory later.
pub(crate) fn tune() {
    if !cfg!(target_os = "linux") {
        return;
    }
    let policy = std::fs::read_to_string(HUGE_PAGES_POLICY).unwrap_or_default();
    let set = std::env::var_os(OPTIONS).unwrap_or_default();
    let Some(options) = options(memory::in_all(), &policy, &set) else { return };
    let Err(error) = start_again(&options);
    tracing::warn!(%error, "the allocator is not tuned");
}

/// Returns the new value of jemalloc's options variable, or `None` if it is already tuned. The
/// user's options come last, so they take precedence.
fn options(memory_bytes: u64, policy: &str, set: &OsStr) -> Option<OsString> {
    if set.as_encoded_bytes().starts_with(FIXED.as_bytes()) {
        return None;
    }
    let arenas = if memory_bytes <= LITTLE_MEMORY_BYTES { ONE_ARENA } else { ARENAS };
    // Only the kernel policy `madvise` lets a process request huge pages. With the other policies,
    // either all programs get huge pages or none does.
    let huge_pages = if policy.contains("[madvise]") { ",thp:always" } else { "" };
    let mut options = OsString::from(format!("{FIXED},{arenas}{huge_pages}"));
    if !set.is_empty() {
        options.extend([OsStr::new(","), set]);
    }
    Some(options)
}

fn start_again(options: &OsStr) -> io::Result<Infallible> {
    let mut args = std::env::args_os();
    let mut command = Command::new(std::env::current_exe()?);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    Err(command.args(args).env(OPTIONS, options).exec())
}

/// Disables new huge pages whenever the process is well above `max_memory_bytes`. Existing huge
/// pages are kept.
#[cfg(target_os = "linux")]
pub(crate) fn limit_huge_pages(max_memory_bytes: u64) {
    use nix::sys::prctl::{get_thp_disable, set_thp_disable};
    use std::time::Duration;

    /// New huge pages are disabled once the memory usage exceeds `--max-memory` by more than
    /// `1 / SPARE_SHARE` of that limit.
    const SPARE_SHARE: u64 = 8;
    const LOOK_EVERY: Duration = Duration::from_millis(250);

    // The parent process may have disabled huge pages permanently.
    let (Some(empty), Ok(false)) = (resident_bytes(), get_thp_disable()) else { return };
    let allowed = max_memory_bytes.saturating_add(max_memory_bytes / SPARE_SHARE);
    let watch = move || {
        let mut are_off = false;
        loop {
            std::thread::sleep(LOOK_EVERY);
            // The read fails while the process is out of file descriptors.
            let Some(now) = resident_bytes() else { continue };
            let is_beyond = now.saturating_sub(empty) > allowed;
            if std::mem::replace(&mut are_off, is_beyond) != is_beyond
                && let Err(error) = set_thp_disable(is_beyond)
            {
                return tracing::warn!(%error, "huge pages can't be limited");
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("huge-pages".to_owned()).spawn(watch) {
        tracing::warn!(%error, "huge pages can't be limited");
    }
}

/// Returns the resident memory of this process. The full usage report is too expensive to read
/// several times a second.
#[cfg(target_os = "linux")]
fn resident_bytes() -> Option<u64> {
    let sizes = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = sizes.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Does nothing, because huge pages are used only on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_huge_pages(_: u64) {}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_REQUEST: &str = "always [madvise] never\n";

    /// Returns the options that follow the fixed ones.
    fn added(memory_bytes: u64, policy: &str, set: &str) -> String {
        let options = options(memory_bytes, policy, OsStr::new(set)).unwrap();
        options.to_str().unwrap().strip_prefix(FIXED).unwrap().to_owned()
    }

    #[test]
    fn threads_share_an_arena_only_where_memory_is_small() {
        assert_eq!(added(1 << 30, "", ""), format!(",{ONE_ARENA}"));
        assert_eq!(added(2 << 30, "", ""), ",narenas:4");
    }

    #[test]
    fn huge_pages_are_requested_only_under_the_madvise_policy() {
        assert_eq!(added(0, ON_REQUEST, ""), format!(",{ONE_ARENA},thp:always"));
        for policy in ["[always] madvise never\n", "always madvise [never]\n"] {
            assert_eq!(added(0, policy, ""), format!(",{ONE_ARENA}"), "{policy}");
        }
    }

    #[test]
    fn user_allocator_options_take_precedence_and_defaults_are_added_only_once() {
        assert_eq!(added(0, ON_REQUEST, "thp:never"), format!(",{ONE_ARENA},thp:always,thp:never"));
        let first = options(0, ON_REQUEST, OsStr::new("thp:never")).unwrap();
        assert_eq!(options(0, ON_REQUEST, &first), None);
    }
}
