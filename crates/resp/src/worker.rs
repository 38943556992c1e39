//! A thread for work on large commands and replies, which would keep other connections waiting.

use std::cell::OnceCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::{Lane, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Each unfinished job holds a large value that no other limit counts.
const JOBS_MAX: usize = 4;

/// The thread of one server, which is started for its first job.
pub(crate) struct Worker {
    lane: OnceCell<Box<dyn Lane>>,
    permits: Arc<Semaphore>,
}

/// The right to start one job.
pub(crate) type Permit = OwnedSemaphorePermit;

/// A place in the queue for a permit.
pub(crate) type Queueing = Pin<Box<dyn Future<Output = Permit>>>;

/// The result of a job, when it is done.
pub(crate) struct Job<T>(oneshot::Receiver<T>);

impl Default for Worker {
    fn default() -> Self {
        Self { lane: OnceCell::new(), permits: Arc::new(Semaphore::new(JOBS_MAX)) }
    }
}

impl Worker {
    /// `None` while the worker has all the jobs that it takes.
    pub(crate) fn permit(&self) -> Option<Permit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    pub(crate) fn queue(&self) -> Queueing {
        let permits = Arc::clone(&self.permits);
        Box::pin(async { permits.acquire_owned().await.expect("nobody closes the semaphore") })
    }

    /// Starts `work`. Without a permit, the caller does it.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        tasks: &dyn Tasks,
        permit: Option<Permit>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let (sender, receiver) = oneshot::channel();
        // If the connection has ended, the result is freed where it was made.
        let job = move || drop(sender.send(work()));
        match permit {
            None => job(),
            Some(permit) => {
                self.lane.get_or_init(|| tasks.lane("large-values")).submit(Box::new(move || {
                    job();
                    drop(permit);
                }));
            }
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
