//! Tunes glibc's memory allocator. It reads its tunables only when a process starts. So the process
//! sets them and starts itself once more, in place. A tunable that the user has set stays.
//!
//! A key-value store reads all over its memory. With pages of 4 KiB, nearly every lookup also
//! misses the processor's table of pages, and in a virtual machine that costs more than the cache
//! miss itself. So huge pages save much processor time. Most systems grant them to programs that
//! ask (`/sys/kernel/mm/transparent_hugepage/enabled` is `madvise`). The allocator asks if a
//! tunable says so.
//!
//! glibc 2.36 follows that tunable in only about half of the starts, because it compares a string
//! without its end. So the process checks whether it has huge pages, and otherwise tries a few
//! times. It counts its attempts by how often the tunable is repeated.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::memory;

const TUNABLES: &str = "GLIBC_TUNABLES";
/// Tunables that are the same on every system.
const FIXED: [(&str, u32); 3] = [
    // Freed chunks in fast bins are merged all at once, by whichever thread next asks for a large
    // one. After a million elements that stops the loop for longer than a client may wait.
    ("glibc.malloc.mxfast", 0),
    // The replies of an entry are allocated together and freed together, so the cache of a thread
    // must hold thousands of small chunks.
    ("glibc.malloc.tcache_count", 2048),
    // Keeps that cache to some megabytes.
    ("glibc.malloc.tcache_max", 512),
];
/// Each thread has an arena, and what it frees there is of no use to the others. With little memory
/// that matters more than threads that wait for a common one.
const ONE_ARENA: (&str, u32) = ("glibc.malloc.arena_max", 1);
/// Enough for each thread to have its own. glibc's default is eight per processor, so on two
/// processors a worker would share the loop's arena, and its lock.
const OWN_ARENAS: (&str, u32) = (ONE_ARENA.0, 64);
const LITTLE_MEMORY_BYTES: u64 = 1 << 30;
const HUGE_PAGES: &str = "glibc.malloc.hugetlb";
const ASKING: &str = "glibc.malloc.hugetlb=1";
/// The most starts. With so many, hardly any process is left without huge pages, and each takes
/// only some milliseconds.
const STARTS_MAX: usize = 8;
const POLICY: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// Starts again if a tunable is missing. If that fails, the process goes on: it is only slower.
pub(crate) fn tune() {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) || is_privileged() {
        return;
    }
    let policy = std::fs::read_to_string(POLICY).unwrap_or_default();
    let set = std::env::var_os(TUNABLES);
    let arenas = std::env::var_os("MALLOC_ARENA_MAX").is_none().then(|| arenas(memory::in_all()));
    let wanted = FIXED.into_iter().chain(arenas);
    let Some(tunables) = tunables(wanted, &policy, set.as_deref(), has_them()) else { return };
    let Err(error) = start_again(&tunables);
    tracing::debug!(%error, "the allocator is not tuned");
}

fn arenas(memory_bytes: u64) -> (&'static str, u32) {
    if memory_bytes <= LITTLE_MEMORY_BYTES { ONE_ARENA } else { OWN_ARENAS }
}

/// True for a binary that has capabilities or another owner's rights. glibc removes the tunables
/// from its environment, so it would start again for ever.
fn is_privileged() -> bool {
    /// `AT_SECURE`, see getauxval(3).
    const SECURE: usize = 23;
    let Ok(vector) = std::fs::read("/proc/self/auxv") else { return true };
    let words: Vec<_> = vector.as_chunks().0.iter().copied().map(usize::from_ne_bytes).collect();
    words.as_chunks().0.iter().any(|[kind, value]| *kind == SECURE && *value != 0)
}

/// True when some memory of this process is marked for huge pages. The allocator marks it from its
/// first growth on.
fn has_them() -> bool {
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let mut flags = smaps.lines().filter(|line| line.starts_with("VmFlags:"));
    flags.any(|line| line.split_ascii_whitespace().any(|flag| flag == "hg"))
}

/// The new value of the tunables; `None` when they must stay as they are.
fn tunables(
    wanted: impl IntoIterator<Item = (&'static str, u32)>,
    policy: &str,
    set: Option<&OsStr>,
    has_them: bool,
) -> Option<OsString> {
    let set = set.unwrap_or_default();
    let text = set.to_string_lossy();
    let missing = wanted.into_iter().filter(|(name, _)| !text.contains(name));
    let mut added: Vec<_> = missing.map(|(name, value)| format!("{name}={value}")).collect();
    let asked = text.matches(ASKING).count();
    // With another policy all programs get huge pages, or none does.
    let may_ask = policy.contains("[madvise]") && asked == text.matches(HUGE_PAGES).count();
    if may_ask && !has_them && asked < STARTS_MAX {
        added.push(ASKING.to_owned());
    }
    if added.is_empty() {
        return None;
    }
    let mut tunables = set.to_owned();
    if !tunables.is_empty() {
        tunables.push(":");
    }
    tunables.push(added.join(":"));
    Some(tunables)
}

fn start_again(tunables: &OsStr) -> io::Result<Infallible> {
    let mut args = std::env::args_os();
    let mut command = Command::new(std::env::current_exe()?);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    Err(command.args(args).env(TUNABLES, tunables).exec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_REQUEST: &str = "always [madvise] never\n";

    const USUAL: &str =
        "glibc.malloc.mxfast=0:glibc.malloc.tcache_count=2048:glibc.malloc.tcache_max=512";

    /// What becomes of `set`, apart from the tunables that every start gets.
    fn after(policy: &str, set: &str, has_them: bool) -> Option<String> {
        let set = if set.is_empty() { USUAL.to_owned() } else { format!("{USUAL}:{set}") };
        let tunables =
            tunables(FIXED, policy, Some(OsStr::new(&set)), has_them)?.into_string().unwrap();
        Some(tunables.strip_prefix(USUAL).unwrap().trim_start_matches(':').to_owned())
    }

    #[test]
    fn threads_share_an_arena_only_where_memory_is_small() {
        let with = |bytes, set: &str| tunables([arenas(bytes)], "", Some(OsStr::new(set)), true);
        assert_eq!(with(1 << 30, "").unwrap(), "glibc.malloc.arena_max=1");
        assert_eq!(with(2 << 30, "").unwrap(), "glibc.malloc.arena_max=64");
        assert_eq!(with(1 << 30, "glibc.malloc.arena_max=4"), None);
    }

    #[test]
    fn tunables_that_the_user_has_not_set_are_added_once() {
        assert_eq!(tunables(FIXED, "", None, false).unwrap(), USUAL);
        let own = tunables(FIXED, "", Some(OsStr::new("glibc.malloc.mxfast=64")), false).unwrap();
        assert_eq!(own, *USUAL.replace("mxfast=0", "mxfast=64"));
        assert_eq!(tunables(FIXED, "", Some(&own), false), None);
        assert_eq!(tunables([ONE_ARENA], "", None, false).unwrap(), "glibc.malloc.arena_max=1");
    }

    #[test]
    fn huge_pages_are_asked_for_where_the_system_wants_to_be_asked() {
        assert_eq!(after(ON_REQUEST, "", false).as_deref(), Some(ASKING));
        for policy in ["[always] madvise never\n", "always madvise [never]\n", ""] {
            assert_eq!(after(policy, "", false), None, "{policy}");
        }
    }

    #[test]
    fn other_tunables_stay_and_one_that_says_something_else_is_left_alone() {
        let others = after(ON_REQUEST, "glibc.malloc.check=1", false);
        assert_eq!(others.as_deref(), Some("glibc.malloc.check=1:glibc.malloc.hugetlb=1"));
        assert_eq!(after(ON_REQUEST, "glibc.malloc.hugetlb=0", false), None);
        assert_eq!(after(ON_REQUEST, "glibc.malloc.hugetlb=2", false), None);
    }

    #[test]
    fn the_process_starts_again_until_it_has_them_but_not_for_ever() {
        assert_eq!(after(ON_REQUEST, ASKING, true), None);
        let mut set = String::new();
        let mut starts = 0;
        while let Some(next) = after(ON_REQUEST, &set, false) {
            (set, starts) = (next, starts + 1);
        }
        assert_eq!(starts, STARTS_MAX);
    }
}
