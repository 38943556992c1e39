//! Defines simulated hosts and the ways in which their processes pause or end. A *life* is one
//! execution of a process on a host.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

/// A simulated machine with a clock, a disk and a network address. It runs at most one process at a
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId(pub u16);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0)
    }
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillMode {
    /// As with `kill -9`: the kernel keeps the written data, and peers see their connections reset.
    Process,
    /// The power fails: the seed decides which unsynced data survives, and peers are not notified.
    Power,
}

/// What stops during a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// Only the process is paused, as with SIGSTOP. Its clocks keep running.
    Process,
    /// The whole machine is paused, as in a VM migration. Its clocks stop too.
    Machine,
    /// The whole machine is suspended. Its timers stop, and it knows the duration when it resumes.
    Sleep,
}

/// Why a process ended without being killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// Its main task returned.
    Exited,
    /// A task or a job on a worker thread panicked.
    Panicked(String),
    /// The power failed at the chosen disk operation.
    PowerFailed,
}

/// One execution of a process. Each handle in its environment refers to this value, and stops
/// working when the process ends.
#[derive(Debug)]
pub(crate) struct Incarnation {
    pub(crate) host: HostId,
    pub(crate) incarnation: u64,
    dead: AtomicBool,
    /// Whether the process's tasks are blocked by a job that runs on the event loop.
    pub(crate) is_blocked: AtomicBool,
}

impl Incarnation {
    pub(crate) fn new(host: HostId, incarnation: u64) -> Self {
        Self { host, incarnation, dead: AtomicBool::new(false), is_blocked: AtomicBool::new(false) }
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// Marks the process as dead, so that nothing it does has any external effect.
    pub(crate) fn end(&self) {
        self.dead.store(true, Ordering::Relaxed);
    }
}
