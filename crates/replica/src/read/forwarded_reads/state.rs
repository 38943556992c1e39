//! The forwarded reads that are under way.

use std::collections::BTreeMap;

use quorate_consensus::NodeId;
use quorate_env::Mono;

use crate::entry::{self, Parts};
use crate::read::reads::ReadBatch;
use crate::session::{Load, Pipeline, Scale, Waiter};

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
    /// By the queue of their session, and their place in it.
    waiting: BTreeMap<(u64, u64), Passed>,
    /// The highest number of a queue, and the queue whose turn is next.
    queues: u64,
    next_queue: u64,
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
        self.queue(Passed { part: part.to_vec(), waiter, since, _load });
    }

    pub(super) fn queue(&mut self, passed: Passed) {
        let place = passed.waiter.place_in_queue(self.queues + 1);
        self.queues = self.queues.max(place.0);
        self.waiting.insert(place, passed);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Takes a read whose session waits for no earlier answer. Sessions take turns.
    pub(super) fn take_next(&mut self) -> Option<Passed> {
        let place = self.first_ready(self.next_queue).or_else(|| self.first_ready(0))?;
        self.next_queue = place.0 + 1;
        self.waiting.remove(&place)
    }

    /// Looks at the first read of each queue from `queue` on, because no later one can be ready.
    fn first_ready(&self, mut queue: u64) -> Option<(u64, u64)> {
        loop {
            let (place, first) = self.waiting.range((queue, 0)..).next()?;
            if first.waiter.is_next() {
                return Some(*place);
            }
            queue = place.0 + 1;
        }
    }

    /// Takes all that wait, those of a session in their order.
    pub(super) fn take_waiting(&mut self) -> ReadBatch {
        let mut batch = ReadBatch::default();
        for Passed { part, waiter, since, _load } in std::mem::take(&mut self.waiting).into_values()
        {
            batch.push(|| since, waiter, |out| out.extend_from_slice(&part));
            batch.since = batch.since.min(since);
        }
        batch
    }

    /// Queues sent reads again that will get no answer.
    pub(super) fn take_back(&mut self, lost: impl Fn(&Sent) -> bool) {
        for (_, sent) in self.sent.extract_if(.., |_, sent| lost(sent)).collect::<Vec<_>>() {
            self.queue(sent.passed);
        }
    }

    pub(super) fn take_overdue(&mut self, limit: Mono) -> Vec<Waiter> {
        let sent = self.sent.extract_if(.., |_, sent| sent.passed.since < limit);
        let waiting = self.waiting.extract_if(.., |_, passed| passed.since < limit);
        let late = sent.map(|(_, sent)| sent.passed).chain(waiting.map(|(_, passed)| passed));
        late.map(|passed| passed.waiter).collect()
    }
}
