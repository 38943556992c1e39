//! Delivers the results of jobs from the worker threads to the node's event loop.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::Lane;
use quorate_replica::snapshots::DiskUsage;
use quorate_replica::{JobRunner, OpaqueJobResult};
use tokio::sync::mpsc;

use crate::context::identity::Identity;

/// The result of a job that ran on a worker thread.
pub(crate) enum JobResult {
    /// The result of a job that the replica submitted.
    Replica(OpaqueJobResult),
    IdentitySaved(Box<Identity>, io::Result<()>),
    /// The result of saving or clearing the verdict that this node's state has diverged.
    VerdictSaved(io::Result<()>),
    /// The result of measuring the free and used space on the data volume.
    Measured(io::Result<DiskUsage>),
}

pub(crate) struct Mailbox {
    sender: mpsc::UnboundedSender<JobResult>,
    finished: mpsc::UnboundedReceiver<JobResult>,
}

impl Default for Mailbox {
    fn default() -> Self {
        let (sender, finished) = mpsc::unbounded_channel();
        Self { sender, finished }
    }
}

impl Mailbox {
    /// Returns the handle through which the replica's jobs send their results to this mailbox.
    pub(crate) fn replica_jobs(&self) -> JobRunner {
        let sender = self.sender.clone();
        // Sending fails only after the node has been dropped, when the result is no longer needed.
        JobRunner::new(Arc::new(move |report| drop(sender.send(JobResult::Replica(report)))))
    }

    /// Returns the handle through which the node's own jobs send their results to this mailbox.
    pub(crate) fn sender(&self) -> ResultSender {
        ResultSender(self.sender.clone())
    }

    /// Polls for the result of the next completed job.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<JobResult>> {
        self.finished.poll_recv(cx)
    }
}

/// Runs jobs and sends their results to the mailbox.
pub(crate) struct ResultSender(mpsc::UnboundedSender<JobResult>);

impl ResultSender {
    /// Runs `job` on the worker thread `lane`, and sends its result to the mailbox.
    pub(crate) fn run(&self, lane: &dyn Lane, job: impl FnOnce() -> JobResult + Send + 'static) {
        let sender = self.0.clone();
        lane.submit(Box::new(move || drop(sender.send(job()))));
    }
}
