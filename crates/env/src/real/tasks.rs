//! The machine's threads, and tokio's tasks.

use std::cell::Cell;
use std::future::Future as _;
use std::pin::pin;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Waker};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::usage;
use crate::tasks::{Job, Lane, Task, Tasks};
use crate::usage::Usage;

/// The priority of a background thread: beside one busy thread, it gets about a tenth of the
/// processor.
const BACKGROUND_NICE: i32 = 10;

thread_local! {
    /// See [`Tasks::nap`].
    static NAP: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// A runtime for the calling thread, with sockets, timers and naps.
pub(super) fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let nap = || NAP.take().into_iter().for_each(thread::sleep);
    tokio::runtime::Builder::new_current_thread().enable_all().on_thread_park(nap).build()
}

#[derive(Debug)]
pub(super) struct RealTasks;

/// A thread that runs jobs until its queue is closed.
#[derive(Debug)]
struct RealLane {
    queue: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Tasks for RealTasks {
    fn spawn(&self, task: Task) {
        // The handle is dropped: a task ends by itself, or with the runtime.
        drop(tokio::task::spawn_local(task));
    }

    fn wake_later(&self, waker: &Waker) {
        // After one poll, the runtime will wake us once it has checked its sockets and timers.
        let yielding = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker));
        debug_assert!(yielding.is_pending());
    }

    fn nap(&self, time: Duration) {
        NAP.set(Some(time));
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(RealLane::start(name, || {}))
    }

    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(RealLane::start(name, || {
            // On Linux this changes only the calling thread. If it is refused, the thread keeps its
            // normal priority.
            if let Err(error) = rustix::process::setpriority_process(None, BACKGROUND_NICE) {
                tracing::debug!(%error, "a background thread keeps its normal priority");
            }
        }))
    }

    fn usage(&self) -> Option<Usage> {
        usage::usage()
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
        // A job has panicked, and its thread has ended. Without this check, callers would wait for
        // ever for later jobs. During another panic it is skipped, because a second panic would
        // hide the first.
        assert!(sent || thread::panicking(), "the lane has ended: a job on it panicked");
    }
}

impl Drop for RealLane {
    /// Waits until all submitted jobs are done, unless one of them is dropping the lane.
    fn drop(&mut self) {
        drop(self.queue.take());
        let own = thread::current().id();
        if let Some(thread) = self.thread.take().filter(|thread| thread.thread().id() != own) {
            // The panic was already reported on that thread.
            drop(thread.join());
        }
    }
}
