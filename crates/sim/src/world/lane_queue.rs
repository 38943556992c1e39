//! Queues the jobs that wait for a simulated worker thread (`Lane`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use quorate_env::tasks::Job;

use super::host::Incarnation;
use super::lock::lock;

/// The job queue of one worker thread. It outlives the thread's handle until all jobs have run or
/// the process has ended.
pub(crate) struct LaneQueue {
    pub(crate) name: String,
    /// The coverage branch under which the thread's jobs are counted.
    pub(crate) branch: String,
    pub(crate) life: Arc<Incarnation>,
    pub(super) waiting: Mutex<JobQueue>,
}

#[derive(Default)]
pub(super) struct JobQueue {
    pub(super) jobs: VecDeque<Job>,
    /// Whether an event is scheduled for the first job, or the previous job is still running.
    pub(super) busy: bool,
}

impl LaneQueue {
    /// Takes the first job, or discards all jobs if the process has ended.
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

    /// Finishes a job. Returns true if another job is waiting.
    pub(crate) fn goes_on(&self) -> bool {
        let mut waiting = lock(&self.waiting);
        waiting.busy = !waiting.jobs.is_empty();
        waiting.busy
    }
}
