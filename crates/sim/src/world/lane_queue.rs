//! Queues the jobs that wait for a simulated worker thread (`Lane`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use quorate_env::tasks::Job;

use super::host::Life;
use super::lock::lock;

/// The jobs of a lane. They live longer than its handle: until all have run or the process has
/// ended.
pub(crate) struct LaneQueue {
    pub(crate) name: String,
    /// The name under which its jobs are counted.
    pub(crate) branch: String,
    pub(crate) life: Arc<Life>,
    pub(super) waiting: Mutex<JobQueue>,
}

#[derive(Default)]
pub(super) struct JobQueue {
    pub(super) jobs: VecDeque<Job>,
    /// There is an event for the first job, or the job before it is running right now.
    pub(super) busy: bool,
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
