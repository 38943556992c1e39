//! Spawns the tasks and worker threads (`Lane`) of simulated processes.
//!
//! A task need not be `Send`, but the environment that spawns it must be. A new task therefore
//! waits in a thread-local list, from which the executor collects it after the current poll.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_env::tasks::{Job, Task};
use quorate_env::{Lane, Tasks};

use super::host::Incarnation;
use super::lane_queue::LaneQueue;
use super::lock::lock;
use super::shared::WorldState;
use super::timeline::Event;

thread_local! {
    static SPAWNED: RefCell<Vec<SpawnedTask>> = const { RefCell::new(Vec::new()) };
}

/// The maximum duration of a job on a slow disk. Jobs that start during the faults have therefore
/// finished when the cluster's recovery is checked.
pub(crate) const JOB_TIME_MAX: Duration = Duration::from_secs(5);
/// The slowdown factor of a hung disk. [`JOB_TIME_MAX`] does not apply, so a job takes days.
pub(crate) const HANGS: u32 = u32::MAX;

/// A new task that the executor does not have yet.
pub(crate) struct SpawnedTask {
    pub(crate) world: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
    pub(crate) task: Task,
}

/// The tasks that were started on this thread for `world`.
pub(crate) fn take_spawned(world: &Arc<WorldState>) -> Vec<SpawnedTask> {
    SPAWNED.with_borrow_mut(|spawned| {
        if spawned.is_empty() {
            return Vec::new();
        }
        spawned.extract_if(.., |it| Arc::ptr_eq(&it.world, world)).collect()
    })
}

/// Spawns the tasks and worker threads of one process.
pub(crate) struct SimTasks {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
}

impl Tasks for SimTasks {
    fn spawn(&self, task: Task) {
        if self.life.is_dead() {
            return;
        }
        let (world, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
        SPAWNED.with_borrow_mut(|spawned| spawned.push(SpawnedTask { world, life, task }));
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        let queue = LaneQueue {
            name: name.to_owned(),
            branch: format!("beside the loop: {name}"),
            life: Arc::clone(&self.life),
            waiting: Mutex::default(),
        };
        Box::new(SimLane { shared: Arc::clone(&self.shared), queue: Arc::new(queue) })
    }
}

struct SimLane {
    shared: Arc<WorldState>,
    queue: Arc<LaneQueue>,
}

impl Lane for SimLane {
    fn submit(&self, job: Job) {
        if self.queue.life.is_dead() {
            return;
        }
        let was_busy = {
            let mut waiting = lock(&self.queue.waiting);
            waiting.jobs.push_back(job);
            std::mem::replace(&mut waiting.busy, true)
        };
        if !was_busy {
            self.shared.schedule_job(&self.queue);
        }
    }

    /// Runs `job` on the event loop. It takes as long as on the worker thread, and blocks all tasks
    /// of its process meanwhile.
    fn run_here(&self, job: Job) {
        let life = Arc::clone(&self.queue.life);
        life.is_blocked.store(true, Ordering::Relaxed);
        self.shared.count(&format!("on the loop: {}", self.queue.name));
        self.submit(Box::new(move || {
            job();
            life.is_blocked.store(false, Ordering::Relaxed);
        }));
    }
}

impl WorldState {
    /// Schedules the next job of `lane`. The job's duration elapses *before* it runs
    /// instantaneously, so its effect becomes visible at the end of that time, like that of a
    /// system call.
    pub(crate) fn schedule_job(&self, lane: &Arc<LaneQueue>) {
        let slowness = lock(&self.disks).slowness(lane.life.host);
        let delay = {
            let mut random = lock(&self.lanes);
            // Mostly fast, but sometimes as slow as on a busy device.
            if random.one_in(50) { random.within(2_000..20_000) } else { random.within(30..600) }
        };
        let limit = if slowness == HANGS { Duration::MAX } else { JOB_TIME_MAX };
        let delay = (Duration::from_micros(delay) * slowness).min(limit);
        let delay = delay.max(lock(&self.disks).latency(lane.life.host));
        let slow = lock(&self.slow_lanes).iter().copied().find(|(name, _)| *name == lane.name);
        let added = slow.map(|(_, most)| lock(&self.lanes).duration(Duration::ZERO..most));
        self.schedule(delay + added.unwrap_or_default(), Event::Job(Arc::clone(lane)));
    }
}
