//! Tasks and lanes of simulated processes.
//!
//! A task need not be `Send`, but the environment that starts it must be. So a new task waits in a
//! list of this thread, until the executor takes it after the poll, on the same thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_env::tasks::{Job, Task};
use quorate_env::{Lane, Tasks};

use super::host::Life;
use super::shared::{Shared, lock};
use super::timeline::Event;
use crate::check::live::AFTER_PEACE;

thread_local! {
    static SPAWNED: RefCell<Vec<Spawned>> = const { RefCell::new(Vec::new()) };
}

/// The longest time that a job takes on the slowest disk. So jobs that begin during the faults have
/// ended when the cluster's recovery is judged.
const JOB_TIME_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(JOB_TIME_MAX.as_secs() < AFTER_PEACE.as_secs());

/// A new task that the executor does not have yet.
pub(crate) struct Spawned {
    pub(crate) world: Arc<Shared>,
    pub(crate) life: Arc<Life>,
    pub(crate) task: Task,
}

/// The tasks that were started on this thread for `world`.
pub(crate) fn take_spawned(world: &Arc<Shared>) -> Vec<Spawned> {
    SPAWNED.with_borrow_mut(|spawned| {
        if spawned.is_empty() {
            return Vec::new();
        }
        spawned.extract_if(.., |it| Arc::ptr_eq(&it.world, world)).collect()
    })
}

/// Starts tasks and lanes for a process.
pub(crate) struct SimTasks {
    pub(crate) shared: Arc<Shared>,
    pub(crate) life: Arc<Life>,
}

impl Tasks for SimTasks {
    fn spawn(&self, task: Task) {
        if self.life.is_dead() {
            return;
        }
        let (world, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
        SPAWNED.with_borrow_mut(|spawned| spawned.push(Spawned { world, life, task }));
    }

    fn nap(&self, time: Duration) {
        self.shared.schedule(Duration::ZERO, Event::Nap(self.life.host, time));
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

/// The jobs of a lane. They live longer than its handle: until all have run or the process has
/// ended.
pub(crate) struct LaneQueue {
    pub(crate) name: String,
    /// The name under which its jobs are counted.
    pub(crate) branch: String,
    pub(crate) life: Arc<Life>,
    waiting: Mutex<JobQueue>,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    /// There is an event for the first job, or the job before it is running right now.
    busy: bool,
}

impl LaneQueue {
    /// Takes the first job, if it may still run.
    pub(crate) fn next(&self) -> Option<Job> {
        let mut waiting = lock(&self.waiting);
        if !self.life.is_dead() {
            return waiting.jobs.pop_front();
        }
        let vanished = std::mem::take(&mut waiting.jobs);
        drop(waiting);
        drop(vanished);
        None
    }

    /// After a job: true when another one is waiting.
    pub(crate) fn goes_on(&self) -> bool {
        let mut waiting = lock(&self.waiting);
        waiting.busy = !waiting.jobs.is_empty();
        waiting.busy
    }
}

struct SimLane {
    shared: Arc<Shared>,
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
}

impl Shared {
    /// A job takes its time *before* it runs, and then runs in one moment. So its effect becomes
    /// visible at the end of that time, like that of a system call.
    pub(crate) fn schedule_job(&self, lane: &Arc<LaneQueue>) {
        let slowness = lock(&self.disks).slowness(lane.life.host);
        let delay = {
            let mut chance = lock(&self.lanes);
            // Mostly fast, but sometimes as slow as on a busy device.
            if chance.one_in(50) { chance.within(2_000..20_000) } else { chance.within(30..600) }
        };
        let delay = (Duration::from_micros(delay) * slowness).min(JOB_TIME_MAX);
        self.schedule(delay, Event::Job(Arc::clone(lane)));
    }
}
