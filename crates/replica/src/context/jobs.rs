//! Runs jobs on worker threads, and carries their results back to the replica. Each layer defines
//! the results of its own jobs.

use std::any::Any;
use std::sync::Arc;

use quorate_engine::EngineError;
use quorate_env::Lane;

/// The result of a job that the context itself has started.
pub(crate) enum ContextJobResult {
    EngineWorked,
    /// A sampled estimate of the evictable bytes, grouped by how rarely or long ago they were used.
    ColdnessSampled(Result<crate::context::memory_share::EvictionHistogram, EngineError>),
}

/// The result of a job, which the node passes to [`crate::Replica::take_report`].
#[derive(Debug)]
pub struct OpaqueJobResult(pub(crate) Box<dyn Any + Send>);

/// Runs jobs, and sends their results to the node's mailbox.
#[derive(Clone)]
pub struct JobRunner(Arc<dyn Fn(OpaqueJobResult) + Send + Sync>);

impl std::fmt::Debug for JobRunner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Jobs")
    }
}

impl JobRunner {
    /// Creates a job runner. Worker threads call `tell` with each result.
    pub fn new(tell: Arc<dyn Fn(OpaqueJobResult) + Send + Sync>) -> Self {
        Self(tell)
    }

    /// Runs `job` on the worker thread `lane`, and sends its result to the node.
    pub(crate) fn run<T: Any + Send>(
        &self,
        lane: &dyn Lane,
        job: impl FnOnce() -> T + Send + 'static,
    ) {
        let jobs = self.clone();
        lane.submit(Box::new(move || jobs.tell(job())));
    }

    /// Sends the result of a job to the node. Called on a worker thread.
    pub(crate) fn tell(&self, job: impl Any + Send) {
        (self.0)(OpaqueJobResult(Box::new(job)));
    }
}
