//! Uses strace to fail or delay the system calls of one thread in a running process, without
//! affecting other threads. Dropping the handle stops strace and ends the fault.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::patience::{LONG, until};
use crate::tool;

/// The node's thread that writes and syncs the log.
pub(crate) const LOG_WRITER: &str = "log";
/// The thread that writes the node's identity file, with its member and cluster IDs.
pub(crate) const IDENTITY_WRITER: &str = "identity";
/// The thread that creates, seals and removes log segments, and records these changes.
pub(crate) const LOG_KEEPER: &str = "log-files";
/// The thread that creates snapshots.
pub(crate) const SNAPSHOT_MAKER: &str = "snapshot-make";
/// The thread that writes received snapshots.
pub(crate) const SNAPSHOT_RECEIVER: &str = "snapshot-recv";
/// The thread that flushes the disk engine's in-memory data.
pub(crate) const FLUSHER: &str = "engine-flush";
/// The thread that compacts the disk engine's tables.
pub(crate) const COMPACTER: &str = "engine-compact";
/// The system calls that make data durable.
const SYNCS: &str = "fsync,fdatasync";

/// A running strace process.
pub(crate) struct Strace {
    child: Child,
    /// The trace output, with one system call per line.
    seen: NamedTempFile,
}

/// Returns true if processes can be traced. Otherwise reports that the test is skipped, even in CI,
/// because a container may forbid tracing.
pub(crate) fn is_permitted() -> bool {
    tool::is_permitted(&["strace", "-o", "/dev/null", "-e", "inject=fsync:error=EIO", "true"])
}

impl Strace {
    /// Makes the fsync and fdatasync calls of `thread` fail with EIO, starting with the `nth` call.
    pub(crate) fn fail_syncs(process: u32, thread: &str, nth: usize) -> Option<Self> {
        Self::attach(process, thread, SYNCS, &format!("error=EIO:when={nth}+"))
    }

    /// Delays every fsync and fdatasync call of `thread`.
    pub(crate) fn slow_syncs(process: u32, thread: &str, by: Duration) -> Option<Self> {
        Self::attach(process, thread, SYNCS, &format!("delay_enter={}", by.as_micros()))
    }

    /// Delays every `pread64` call of `thread`.
    pub(crate) fn slow_reads(process: u32, thread: &str, by: Duration) -> Option<Self> {
        Self::attach(process, thread, "pread64", &format!("delay_enter={}", by.as_micros()))
    }

    /// Attaches to all threads named `thread`. Returns `None` if no such thread currently exists.
    fn attach(process: u32, thread: &str, calls: &str, fault: &str) -> Option<Self> {
        let tasks = tasks(process, thread).filter(|tasks| !tasks.is_empty())?;
        let seen = NamedTempFile::with_prefix("quorate-test-").unwrap();
        let strace = Command::new("strace")
            .args(["-qq", "-e", &format!("trace={calls}"), "-p", &tasks.join(","), "-o"])
            .arg(seen.path())
            .args(["-e", &format!("inject={calls}:{fault}")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut strace = Self { child: strace.unwrap(), seen };
        let status = |task| fs::read_to_string(format!("/proc/{process}/task/{task}/status"));
        let pid = format!("TracerPid:\t{}", strace.child.id());
        until("strace is attached", LONG, || {
            let text: String = tasks.iter().flat_map(status).collect();
            match strace.child.try_wait().unwrap() {
                // strace exits successfully if the thread has ended, and with an error if it could
                // not attach.
                Some(status) => Ok(status.success()),
                None if text.lines().filter(|line| *line == pid).count() == tasks.len() => Ok(true),
                None => Err(text),
            }
        })
        .then_some(strace)
    }

    /// Returns the number of calls that have failed or have completed after a delay.
    pub(crate) fn injected(&self) -> usize {
        let seen = fs::read_to_string(self.seen.path()).unwrap_or_default();
        let is_injected = |line: &&str| line.contains("(INJECTED)") || line.contains("(DELAYED)");
        seen.lines().filter(is_injected).count()
    }
}

/// Returns the IDs of the threads of `process` that are named `thread`.
fn tasks(process: u32, thread: &str) -> Option<Vec<String>> {
    let tasks = fs::read_dir(format!("/proc/{process}/task")).ok()?;
    let found = tasks.filter_map(|task| Some(task.ok()?.path())).filter(|task| {
        fs::read_to_string(task.join("comm")).is_ok_and(|name| name.trim_end() == thread)
    });
    found.map(|task| Some(task.file_name()?.to_str()?.to_owned())).collect()
}

impl Drop for Strace {
    fn drop(&mut self) {
        // On SIGTERM, strace detaches cleanly. It may already have exited together with the thread.
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw)
            && self.child.try_wait().is_ok_and(|ended| ended.is_none())
        {
            kill_process(pid, Signal::TERM).unwrap_or_default();
        }
        drop(self.child.wait());
    }
}
