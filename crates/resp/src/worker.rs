//! A thread for work on large commands and replies, which would keep other connections waiting.

use std::cell::OnceCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::{Lane, Tasks};
use tokio::sync::oneshot;

/// With this many unfinished jobs, the caller does the work itself. Each holds a large value that
/// no other limit counts.
const JOBS_MAX: usize = 4;

/// The thread of one server, which is started for its first job.
#[derive(Default)]
pub(crate) struct Worker {
    lane: OnceCell<Box<dyn Lane>>,
    /// Each unfinished job holds a clone.
    jobs: Arc<()>,
}

/// The result of a job, when it is done.
pub(crate) struct Job<T>(oneshot::Receiver<T>);

impl Worker {
    /// Starts `work`.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        tasks: &dyn Tasks,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let is_busy = Arc::strong_count(&self.jobs) > JOBS_MAX;
        let ((sender, receiver), counted) = (oneshot::channel(), Arc::clone(&self.jobs));
        let job = move || {
            // If the connection has ended, the result is freed here.
            drop(sender.send(work()));
            drop(counted);
        };
        if is_busy {
            job();
        } else {
            self.lane.get_or_init(|| tasks.lane("large-values")).submit(Box::new(job));
        }
        Job(receiver)
    }
}

impl<T> Job<T> {
    /// # Panics
    /// If the job has panicked.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.expect("a lane runs all its jobs"))
    }
}
