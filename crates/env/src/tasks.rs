//! Tasks: futures on the calling thread, and lanes (worker threads) for work that blocks.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::Waker;
use std::time::Duration;

use crate::usage::Usage;

/// A task. It stays on one thread, so it need not be `Send`.
pub type Task = Pin<Box<dyn Future<Output = ()>>>;

/// A job on a lane.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs on another thread, one after the other, in the order of submission.
///
/// Must: run jobs strictly in order, one at a time; run all that were submitted before it is
/// dropped.
pub trait Lane: Send {
    /// Queues `job`; never blocks.
    ///
    /// Panics when an earlier job has panicked: then the lane has ended, and its owner can't go on.
    fn submit(&self, job: Job);
    /// May run `job` on the calling thread, which saves waking two threads. The caller's other
    /// tasks then wait for it. Earlier jobs must have done their work.
    fn run_here(&self, job: Job) {
        self.submit(job);
    }
}

/// Starts tasks and lanes.
pub trait Tasks: Send + Sync {
    /// Runs `task` on the calling thread, beside the caller.
    fn spawn(&self, task: Task);
    /// Runs the task that `main` makes on a new thread called `name`, which ends with it, as do the
    /// tasks that it spawns. An environment without threads runs it on the calling one.
    ///
    /// # Errors
    /// The system can't start a thread.
    fn spawn_thread(&self, name: &str, main: Box<dyn FnOnce() -> Task + Send>) -> io::Result<()> {
        let _ = name;
        self.spawn(main());
        Ok(())
    }
    /// Wakes a task that has more to do but has used up its turn. All other ready tasks go first,
    /// also those for which something arrives meanwhile. A task that wakes itself with its own
    /// waker may be polled dozens of times before the runtime checks its sockets again.
    fn wake_later(&self, waker: &Waker) {
        waker.wake_by_ref();
    }
    /// Does nothing. It stays for the programs that implement it.
    #[deprecated = "a node never calls it"]
    fn nap(&self, time: Duration) {
        let _ = time;
    }
    /// Opens a lane called `name`; in the real environment that is a thread.
    fn lane(&self, name: &str) -> Box<dyn Lane>;
    /// Opens a lane for long work that nobody waits for. If there are not enough processors, all
    /// other threads go first.
    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lane(name)
    }
    /// Opens a lane for long jobs that gather much memory. They must not make the thread that
    /// submits them wait for the allocator.
    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lane(name)
    }
    /// The resources that this process has used. `None` if they are not known, or mean nothing
    /// because several nodes share the process (in the simulator).
    fn usage(&self) -> Option<Usage> {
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
