//! Processes large requests and replies on a worker thread, so that they do not delay other
//! connections.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::tasks::{Lane, Tasks};

/// The maximum number of unfinished jobs. Each holds a large value that no other limit counts.
const JOBS_MAX: usize = 4;

/// A protocol front-end's worker thread for large requests and replies. The thread starts when the
/// first job is submitted.
pub struct Worker {
    lane: Mutex<Option<Box<dyn Lane>>>,
    permits: Arc<Semaphore>,
}

/// A permit to submit one job to a [`Worker`].
pub type Permit = OwnedSemaphorePermit;

/// A future that resolves to a [`Permit`] when one becomes available.
pub type PermitFuture = Pin<Box<dyn Future<Output = Permit> + Send>>;

/// A handle for receiving the result of a submitted job.
#[derive(Debug)]
pub struct JobHandle<T>(oneshot::Receiver<T>);

impl Default for Worker {
    fn default() -> Self {
        Self { lane: Mutex::default(), permits: Arc::new(Semaphore::new(JOBS_MAX)) }
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Worker({} jobs)", JOBS_MAX - self.permits.available_permits())
    }
}

impl Worker {
    /// Acquires a permit without waiting. Returns `None` if the worker has reached its job limit.
    pub fn permit(&self) -> Option<Permit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// Waits for a permit. Permits are granted in request order.
    #[expect(clippy::missing_panics_doc, reason = "nobody closes the semaphore")]
    pub fn queue(&self) -> PermitFuture {
        let permits = Arc::clone(&self.permits);
        Box::pin(async { permits.acquire_owned().await.expect("nobody closes the semaphore") })
    }

    /// Submits `work` to the worker thread. If `permit` is `None`, runs `work` on the calling
    /// thread instead.
    pub fn run<T: Send + 'static>(
        &self,
        tasks: &dyn Tasks,
        permit: Option<Permit>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JobHandle<T> {
        let (sender, receiver) = oneshot::channel();
        // If the connection has closed, nobody receives the result, and the job's thread drops it.
        let job = move || drop(sender.send(work()));
        match permit {
            None => job(),
            Some(permit) => {
                let mut lane = self.lane.lock().unwrap_or_else(PoisonError::into_inner);
                lane.get_or_insert_with(|| tasks.lane("large-values")).submit(Box::new(
                    move || {
                        job();
                        drop(permit);
                    },
                ));
            }
        }
        JobHandle(receiver)
    }

    /// Waits for a permit, and then for the result of `work`.
    pub async fn work<T: Send + 'static>(
        &self,
        tasks: &dyn Tasks,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.queue().await;
        let mut job = self.run(tasks, Some(permit), work);
        std::future::poll_fn(|cx| job.poll(cx)).await
    }
}

impl<T> JobHandle<T> {
    /// Polls for the job's result.
    ///
    /// # Panics
    /// If the job has panicked.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.expect("a lane runs all its jobs"))
    }
}
