//! The channel on which all lanes of this node and its replica send their results.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::Lane;
use quorate_replica::snapshots::Measured;
use quorate_replica::{Jobs, Report};
use tokio::sync::mpsc;

use crate::identity::Identity;

/// The result of a job.
pub(crate) enum Finished {
    /// It is for the replica.
    OfReplica(Report),
    IdentitySaved(Box<Identity>, io::Result<()>),
    /// The verdict on this node's state is saved.
    VerdictNoted(io::Result<()>),
    /// The space on the volume.
    Measured(io::Result<Measured>),
}

pub(crate) struct Mailbox {
    sender: mpsc::UnboundedSender<Finished>,
    finished: mpsc::UnboundedReceiver<Finished>,
}

impl Default for Mailbox {
    fn default() -> Self {
        let (sender, finished) = mpsc::unbounded_channel();
        Self { sender, finished }
    }
}

impl Mailbox {
    /// For the jobs of the replica.
    pub(crate) fn of_replica(&self) -> Jobs {
        let sender = self.sender.clone();
        // Once the node has gone, nobody needs the result.
        Jobs::new(Arc::new(move |report| drop(sender.send(Finished::OfReplica(report)))))
    }

    /// For the node's own jobs.
    pub(crate) fn sender(&self) -> ResultSender {
        ResultSender(self.sender.clone())
    }

    /// The next result.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Finished>> {
        self.finished.poll_recv(cx)
    }
}

/// Runs jobs and sends their results to the mailbox.
pub(crate) struct ResultSender(mpsc::UnboundedSender<Finished>);

impl ResultSender {
    /// Does `job` on `lane`.
    pub(crate) fn run(&self, lane: &dyn Lane, job: impl FnOnce() -> Finished + Send + 'static) {
        let sender = self.0.clone();
        lane.submit(Box::new(move || drop(sender.send(job()))));
    }
}
