//! Defines the interface for spawning futures on the calling thread and for running blocking jobs
//! on worker threads (lanes).

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::Waker;

use crate::usage::{CpuLoad, Usage};

/// A spawned future. It stays on one thread, so it need not be `Send`.
pub type Task = Pin<Box<dyn Future<Output = ()>>>;

/// A blocking job for a worker thread ([`Lane`]).
pub type Job = Box<dyn FnOnce() + Send>;

/// A worker thread that runs blocking jobs sequentially.
///
/// Must: run jobs one at a time in submission order, and run every job that was submitted before
/// the lane was dropped.
pub trait Lane: Send {
    /// Queues `job` without blocking.
    ///
    /// Panics if an earlier job has panicked, because the worker thread has then exited and its
    /// owner can't continue.
    fn submit(&self, job: Job);
    /// Runs `job`, on the calling thread if the implementation chooses, which saves two thread
    /// wake-ups but blocks the caller's other tasks. All earlier jobs must have finished their
    /// work.
    fn run_here(&self, job: Job) {
        self.submit(job);
    }
}

/// Spawns async tasks and worker threads.
pub trait Tasks: Send + Sync {
    /// Spawns `task` on the calling thread, where it runs concurrently with the caller.
    fn spawn(&self, task: Task);
    /// Runs the task that `main` creates on a new thread called `name`. When that task completes,
    /// the thread and all tasks on it end. An environment without threads runs the task on the
    /// calling thread.
    ///
    /// # Errors
    /// The system can't start a thread.
    fn spawn_thread(&self, name: &str, main: Box<dyn FnOnce() -> Task + Send>) -> io::Result<()> {
        let _ = name;
        self.spawn(main());
        Ok(())
    }
    /// Reschedules a task that has more work but has used up its time slice. All other ready tasks
    /// run first, including tasks whose I/O becomes ready in the meantime. In contrast, a task that
    /// calls its own waker may be polled dozens of times before the runtime checks its sockets
    /// again.
    fn wake_later(&self, waker: &Waker) {
        waker.wake_by_ref();
    }
    /// Creates a worker called `name`. In production, each worker is a thread.
    fn lane(&self, name: &str) -> Box<dyn Lane>;
    /// Creates a low-priority worker for long background jobs. When CPUs are scarce, all other
    /// threads take precedence.
    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lane(name)
    }
    /// Creates a worker for long jobs that allocate much memory. These jobs must not block the
    /// submitting thread through contention in the allocator.
    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lane(name)
    }
    /// Returns the resource usage of this process. Returns `None` if the usage is unknown, or is
    /// meaningless because several simulated nodes share the process.
    fn usage(&self) -> Option<Usage> {
        None
    }
    /// Returns the recent CPU utilization of the process, of the threads started by
    /// [`Tasks::spawn_thread`], and of the calling thread, which is reported as `main`. Returns
    /// `None` if the utilization is unknown.
    ///
    /// Measurements are taken only during calls, so call this regularly and from the same thread.
    fn cpu_load(&self) -> Option<CpuLoad> {
        None
    }
}

/// Lets every other ready task run once before it resolves.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if yielded {
            return std::task::Poll::Ready(());
        }
        yielded = true;
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}
