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
pub enum Kill {
    /// As with `kill -9`: the kernel lives on, so written data stays, and the other sides see that
    /// their connections are reset.
    Process,
    /// The power fails: the seed decides which unsynced data survive, and the other sides are not
    /// told.
    Power,
}

/// What stops during a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The process, as with SIGSTOP: its clocks go on.
    Process,
    /// The whole machine, as when a VM is moved: its clocks stop, too.
    Machine,
    /// The whole machine sleeps: its timers stop, and afterwards it knows for how long.
    Sleep,
}

/// Why a process has ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its main task returned.
    Exited,
    /// A task or a lane's job panicked.
    Panicked(String),
    /// The power failed at the chosen disk operation.
    PowerFailed,
}

/// One run of a process. Everything that it uses of the world has this mark, and stops working when
/// the process ends.
#[derive(Debug)]
pub(crate) struct Life {
    pub(crate) host: HostId,
    pub(crate) incarnation: u64,
    dead: AtomicBool,
    /// Its tasks wait for a job that one of them runs.
    pub(crate) is_blocked: AtomicBool,
}

impl Life {
    pub(crate) fn new(host: HostId, incarnation: u64) -> Self {
        Self { host, incarnation, dead: AtomicBool::new(false), is_blocked: AtomicBool::new(false) }
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// From now on, nothing that this process does has an effect outside.
    pub(crate) fn end(&self) {
        self.dead.store(true, Ordering::Relaxed);
    }
}
