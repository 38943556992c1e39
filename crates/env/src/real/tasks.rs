//! Implements `Tasks` with operating system threads and tokio tasks.

use std::future::Future as _;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Waker};
use std::thread::{self, JoinHandle, ScopedJoinHandle};
use std::time::Instant;

use super::load::LoadMeter;
use super::platform::{Native, Platform as _};
use super::usage;
use crate::tasks::{Job, Lane, Task, Tasks};
use crate::usage::{CpuLoad, Usage};

#[derive(Debug, Default)]
pub(super) struct RealTasks {
    meter: Arc<LoadMeter>,
}

/// A thread that runs jobs until its queue is closed.
#[derive(Debug)]
struct RealLane {
    queue: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

/// A worker that starts a new thread for each job.
///
/// glibc caches the small chunks that a thread frees, including chunks from other threads' arenas.
/// A vector that starts in such a chunk stays in that arena, and holds the arena's lock whenever it
/// grows and is copied. With a million elements, that blocks the other thread for tens of
/// milliseconds. A new thread has no such chunks.
#[derive(Debug)]
struct ThreadPerJob(RealLane);

impl Lane for ThreadPerJob {
    fn submit(&self, job: Job) {
        self.0.submit(Box::new(move || {
            let name = thread::current().name().unwrap_or_default().to_owned();
            let mut job = Some(job);
            thread::scope(|scope| {
                let run = || job.take().into_iter().for_each(|job| job());
                let started = thread::Builder::new().name(name).spawn_scoped(scope, run);
                // Join explicitly, because only that waits until the thread has released its
                // allocator arena.
                if let Ok(Err(panic)) = started.map(ScopedJoinHandle::join) {
                    std::panic::resume_unwind(panic);
                }
            });
            // If no thread could be started, run the job on this one.
            job.into_iter().for_each(|job| job());
        }));
    }
}

impl Tasks for RealTasks {
    fn spawn(&self, task: Task) {
        // Detach the task, which runs until it completes or the runtime shuts down.
        drop(tokio::task::spawn_local(task));
    }

    fn spawn_thread(
        &self,
        name: &str,
        main: Box<dyn FnOnce() -> Task + Send>,
    ) -> std::io::Result<()> {
        let (meter, thread_name) = (Arc::clone(&self.meter), name.to_owned());
        let measured = move || {
            meter.add_this_thread(thread_name);
            main()
        };
        super::thread(name, measured).map(drop)
    }

    fn wake_later(&self, waker: &Waker) {
        // After one poll, the runtime will wake us once it has checked its sockets and timers.
        let yielding = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker));
        debug_assert!(yielding.is_pending());
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(RealLane::start(name, || {}))
    }

    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(RealLane::start(name, || {
            if let Err(error) = Native::lower_thread_priority() {
                tracing::debug!(%error, "a background thread keeps its normal priority");
            }
        }))
    }

    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(ThreadPerJob(RealLane::start(name, || {})))
    }

    fn usage(&self) -> Option<Usage> {
        usage::usage()
    }

    fn cpu_load(&self) -> Option<CpuLoad> {
        self.meter.load(Instant::now())
    }
}

impl RealLane {
    fn start(name: &str, prepare: impl FnOnce() + Send + 'static) -> Self {
        let (queue, jobs) = channel::<Job>();
        let work = move || {
            prepare();
            jobs.into_iter().for_each(|job| job());
        };
        // If no thread can be started at the beginning, the process can't do anything.
        let thread =
            thread::Builder::new().name(name.to_owned()).spawn(work).expect("start a thread");
        Self { queue: Some(queue), thread: Some(thread) }
    }
}

impl Lane for RealLane {
    fn submit(&self, job: Job) {
        let sent = self.queue.as_ref().is_some_and(|queue| queue.send(job).is_ok());
        // A failed send means that a job panicked and ended the worker thread. Without this check,
        // callers would wait forever for later jobs. The check is skipped during a panic, because a
        // second panic would hide the first.
        assert!(sent || thread::panicking(), "the lane has ended: a job on it panicked");
    }

    fn run_here(&self, job: Job) {
        job();
    }
}

impl Drop for RealLane {
    /// Waits for all submitted jobs, unless one of those jobs is dropping the worker.
    fn drop(&mut self) {
        drop(self.queue.take());
        let own = thread::current().id();
        if let Some(thread) = self.thread.take().filter(|thread| thread.thread().id() != own) {
            // The panic was already reported on that thread.
            drop(thread.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn allocation_heavy_jobs_run_in_order_and_each_on_a_new_thread() {
        let (lane, (done, all)) = (RealTasks::default().gathering_lane("gathers"), channel());
        for number in 0..20 {
            let done = done.clone();
            lane.submit(Box::new(move || done.send((number, thread::current())).unwrap()));
        }
        drop(lane);
        let (numbers, threads): (Vec<_>, Vec<_>) = all.try_iter().unzip();
        assert_eq!(numbers, Vec::from_iter(0..20));
        assert!(threads.iter().all(|thread| thread.name() == Some("gathers")));
        let ids: BTreeSet<_> = threads.iter().map(|thread| format!("{:?}", thread.id())).collect();
        assert_eq!(ids.len(), 20);
    }
}
