//! Matches the replies of an applied entry to the clients that are waiting for them.

use std::ops::Range;
use std::time::Duration;
use std::vec::IntoIter;

use quorate_api::Message;
use quorate_consensus::{Committed, Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::Flush;

use crate::apply::machine::Owner;
use crate::effects::Flushed;
use crate::session::Waiter;
use crate::write::batch::{Batch, Writes};

/// The waiting clients of this node, in the order of their answers.
pub(crate) struct Addressees {
    own: NodeId,
    /// The clients of an entry that this node has proposed.
    proposer: IntoIter<Waiter>,
    /// The clients of the forwarded batch whose parts are being applied.
    forward: IntoIter<Waiter>,
    /// For this node's group commit: how many replies the entry produces, and since when their
    /// clients have waited.
    pub(crate) answered: Option<(usize, Mono)>,
    /// The messages that the entry's scripts publish.
    pub(crate) messages: Vec<Message>,
    /// Batches that should have been applied before this entry's batches, and now never will be.
    pub(crate) overtaken: Vec<Batch>,
    /// The database flushes (FLUSHDB, FLUSHALL) in the entry, each with the client that sent it.
    pub(crate) flushes: Vec<Flushed>,
    /// The revisions written by sessions that tag their writes, each with its session's signature.
    pub(crate) authors: Vec<(Range<u64>, u64)>,
    /// The number of writes in the entry that were not forwarded.
    pub(crate) direct_writes: u64,
}

impl Addressees {
    /// Collects the local clients that wait for `entry`, which is about to be applied.
    pub(crate) fn new(own: NodeId, writes: &mut Writes, entry: &Committed) -> Self {
        let at = (entry.index, entry.term);
        let mut ours = writes.proposed.pop_front_if(|first| (first.index, first.term) == at);
        if let Some(retained) = ours.as_mut().and_then(|ours| ours.retained.as_mut()) {
            writes.recycle(std::mem::take(&mut retained.batch.parts));
        }
        let messages = ours.as_mut().map(|ours| std::mem::take(&mut ours.messages));
        Self {
            own,
            messages: messages.unwrap_or_default(),
            answered: ours.as_ref().map(|proposed| (proposed.answers, proposed.since)),
            proposer: ours.map(|proposed| proposed.waiters).unwrap_or_default().into_iter(),
            forward: Vec::new().into_iter(),
            overtaken: Vec::new(),
            flushes: Vec::new(),
            authors: Vec::new(),
            direct_writes: 0,
        }
    }

    /// Selects the waiting clients for the entry's next `count` writes, which belong to `owner`.
    pub(crate) fn begin(&mut self, writes: &mut Writes, owner: Owner, count: u64, now: Mono) {
        let Owner::Origin { node, forward } = owner else { return };
        writes.origins.add(Some(node), count);
        if node != self.own {
            return;
        }
        let sent = writes.take_applied(forward, count, now);
        if let Some(sent) = &sent {
            self.overtaken.extend(writes.take_overtaken(&sent.batch));
        }
        self.answered = sent.as_ref().map(|sent| (sent.batch.waiters.len(), sent.since));
        self.forward = sent.map(|sent| sent.batch.waiters).unwrap_or_default().into_iter();
    }

    /// Removes and returns the client that receives the next reply for `owner`.
    pub(crate) fn next(&mut self, owner: Owner) -> Option<Waiter> {
        let waiter = self.waiters(owner)?.next();
        if owner == Owner::Proposer && !waiter.as_ref().is_some_and(Waiter::is_placed) {
            self.direct_writes += 1;
        }
        waiter
    }

    /// Records the database `flushes` of the request of `owner` that is answered next.
    #[cold]
    pub(crate) fn note_flushes(&mut self, owner: Owner, index: Index, flushes: Vec<Flush>) {
        let sender = self.peek(owner).and_then(Waiter::sender);
        let flushed = |flush| Flushed { index, flush, sender: sender.clone() };
        self.flushes.extend(flushes.into_iter().map(flushed));
    }

    /// Records the `revisions` written by the request of `owner` that is answered next.
    pub(crate) fn note_author(&mut self, owner: Owner, revisions: Range<u64>) {
        let author = self.peek(owner).and_then(Waiter::signature);
        self.authors.extend(author.map(|author| (revisions, author)));
    }

    /// Records the execution time of the request of `owner` that is answered next.
    pub(crate) fn note_time(&mut self, owner: Owner, took: Duration) {
        if let Some(waiter) = self.peek(owner) {
            waiter.executed(took);
        }
    }

    /// The client that `next` would return, without removing it.
    pub(crate) fn peek(&mut self, owner: Owner) -> Option<&Waiter> {
        self.waiters(owner)?.as_slice().first()
    }

    #[inline]
    fn waiters(&mut self, owner: Owner) -> Option<&mut IntoIter<Waiter>> {
        match owner {
            Owner::Proposer => Some(&mut self.proposer),
            Owner::Origin { node, .. } if node == self.own => Some(&mut self.forward),
            Owner::Origin { .. } | Owner::Ticket(_) => None,
        }
    }
}
