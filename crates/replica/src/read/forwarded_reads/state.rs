//! The forwarded reads that are under way.

use std::collections::{BTreeMap, VecDeque};

use quorate_consensus::NodeId;
use quorate_env::Mono;

use crate::read::reads::ReadBatch;
use crate::session::{Load, Pipeline, Scale, Waiter};
use crate::write::entry::{self, Parts};

/// One read on its way to the leader.
#[derive(Debug)]
pub(super) struct Passed {
    pub(super) part: Vec<u8>,
    pub(super) waiter: Waiter,
    /// When its client asked.
    pub(super) since: Mono,
    pub(super) _load: Load,
}

/// One that is with the leader.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) passed: Passed,
    pub(super) leader: NodeId,
    pub(super) at: Mono,
}

/// One that a member has passed to us.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) from: NodeId,
    pub(super) number: u64,
    pub(super) pipeline: Pipeline,
}

/// The forwarded reads, as a follower and as a leader.
#[derive(Debug, Default)]
pub(crate) struct ForwardedReads {
    pub(super) waiting: VecDeque<Passed>,
    pub(super) sent: BTreeMap<u64, Sent>,
    pub(super) taken: Vec<Taken>,
    /// Counts the memory of the reads that wait here.
    scale: Scale,
    /// It was logged that reads are forwarded.
    pub(super) told: bool,
}

impl ForwardedReads {
    /// Bytes of reads that wait here.
    pub(crate) fn bytes(&self) -> usize {
        self.scale.bytes()
    }

    /// Takes a batch apart.
    pub(super) fn put(&mut self, batch: ReadBatch) -> Result<(), entry::EntryError> {
        let ReadBatch { parts: bytes, waiters, since } = batch;
        let mut parts = Parts::bare(&bytes, Vec::new());
        for waiter in waiters {
            let start = parts.position();
            parts.next()?;
            self.push(bytes.get(start..parts.position()).unwrap_or_default(), waiter, since);
        }
        Ok(())
    }

    /// Queues one read.
    pub(crate) fn push(&mut self, part: &[u8], waiter: Waiter, since: Mono) {
        waiter.pass_on();
        let _load = self.scale.put(part.len());
        self.waiting.push_back(Passed { part: part.to_vec(), waiter, since, _load });
    }

    /// Takes a read whose session waits for no earlier answer.
    pub(super) fn take_next(&mut self) -> Option<Passed> {
        self.waiting.remove(self.waiting.iter().position(|passed| passed.waiter.is_next())?)
    }

    /// Puts sent reads that will get no answer back at the front of the queue.
    pub(super) fn take_back(&mut self, lost: impl Fn(&Sent) -> bool) {
        for (_, sent) in self.sent.extract_if(.., |_, sent| lost(sent)).collect::<Vec<_>>() {
            self.waiting.push_front(sent.passed);
        }
    }

    pub(super) fn take_overdue(&mut self, limit: Mono) -> Vec<Waiter> {
        let late = self.sent.extract_if(.., |_, sent| sent.passed.since < limit);
        let mut overdue: Vec<Waiter> = late.map(|(_, sent)| sent.passed.waiter).collect();
        let (late, waiting): (Vec<_>, Vec<_>) =
            self.waiting.drain(..).partition(|passed| passed.since < limit);
        self.waiting = waiting.into();
        overdue.extend(late.into_iter().map(|passed| passed.waiter));
        overdue
    }
}
