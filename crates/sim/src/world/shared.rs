//! Holds the state that the simulator's executor shares with the environments of the simulated
//! processes.
//!
//! Everything runs on one thread, and the locks exist only because environments must be
//! `Send + Sync`. Order matters: code that holds a lock must not wake a task or drop a waker, task
//! or job, because these actions can run code that takes the lock again. Code that needs two locks
//! takes them in field order.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::clock::state::Clocks;
use super::disk::state::Disks;
use super::executor::ReadyQueues;
use super::host::{ExitReason, HostId};
use super::lock::lock;
use super::net::wire::NetState;
use super::rng::Random;
use super::time::SimTime;
use super::timeline::{Event, EventKey, Timeline};
use super::trace::{Trace, TraceMode};

/// The simulation state that the executor shares with the processes' environments.
pub(crate) struct WorldState {
    pub(crate) seed: u64,
    now: AtomicU64,
    pub(crate) wire: Mutex<NetState>,
    pub(crate) disks: Mutex<Disks>,
    pub(crate) clocks: Mutex<Clocks>,
    pub(crate) lanes: Mutex<Random>,
    /// The names of slow worker threads, each with the longest time that is added to its jobs.
    pub(crate) slow_lanes: Mutex<Vec<(&'static str, Duration)>>,
    /// The bytes written to each address that is being recorded.
    pub(crate) written: Mutex<BTreeMap<String, Vec<u8>>>,
    pub(crate) timeline: Mutex<Timeline>,
    pub(crate) endings: Mutex<VecDeque<(HostId, ExitReason)>>,
    /// The host whose code is running.
    pub(crate) current: Mutex<Option<HostId>>,
    pub(crate) trace: Mutex<Trace>,
    /// The count of each log message and coverage branch.
    pub(crate) said: Mutex<BTreeMap<String, u64>>,
    /// The message fragments that the log listener waits for.
    pub(crate) awaited: Mutex<Vec<&'static str>>,
    /// The awaited fragments that were logged, with their hosts.
    pub(crate) heard: Mutex<Vec<(HostId, &'static str)>>,
    pub(crate) ready: Arc<Mutex<ReadyQueues>>,
}

impl WorldState {
    pub(crate) fn new(seed: u64, recording: TraceMode) -> Self {
        Self {
            seed,
            now: AtomicU64::new(0),
            wire: Mutex::new(NetState::new(seed)),
            disks: Mutex::new(Disks::new(seed)),
            clocks: Mutex::new(Clocks::new(seed)),
            lanes: Mutex::new(Random::new(seed, "lanes")),
            slow_lanes: Mutex::default(),
            written: Mutex::default(),
            timeline: Mutex::default(),
            endings: Mutex::default(),
            current: Mutex::default(),
            trace: Mutex::new(Trace::new(seed, recording)),
            said: Mutex::default(),
            awaited: Mutex::default(),
            heard: Mutex::default(),
            ready: Arc::default(),
        }
    }

    pub(crate) fn now(&self) -> SimTime {
        SimTime(self.now.load(Ordering::Relaxed))
    }

    /// Invariant: time never goes backwards.
    pub(crate) fn advance_to(&self, at: SimTime) {
        self.now.fetch_max(at.0, Ordering::Relaxed);
    }

    pub(crate) fn schedule(&self, after: Duration, event: Event) -> EventKey {
        lock(&self.timeline).insert(self.now() + after, event)
    }

    /// Counts a reached branch for the coverage report.
    pub(crate) fn count(&self, branch: &str) {
        let mut said = lock(&self.said);
        match said.get_mut(branch) {
            Some(times) => *times += 1,
            None => {
                said.insert(branch.to_owned(), 1);
            }
        }
    }

    /// As [`WorldState::event`], for details that are left out of a short trace.
    pub(crate) fn detail(&self, host: Option<HostId>, what: fmt::Arguments<'_>) {
        lock(&self.trace).detail(self.now(), host, what);
    }

    pub(crate) fn event(&self, host: Option<HostId>, what: fmt::Arguments<'_>) {
        lock(&self.trace).event(self.now(), host, what);
    }
}
