//! Finds the clients that the answers of one entry are for.

use std::vec::IntoIter;

use quorate_api::Message;
use quorate_consensus::{Committed, NodeId};
use quorate_env::Mono;

use crate::apply::machine::Owner;
use crate::session::Waiter;
use crate::write::batch::{Batch, Writes};

/// The waiting clients of this node, in the order of their answers.
pub(crate) struct Addressees {
    own: NodeId,
    /// The clients of an entry that this node has proposed.
    proposer: IntoIter<Waiter>,
    /// The clients of the forwarded batch whose parts are being applied.
    forward: IntoIter<Waiter>,
    /// How many answers belong to this node's group commit, and since when their clients have
    /// waited.
    pub(crate) answered: Option<(usize, Mono)>,
    /// The messages that the entry's scripts publish.
    pub(crate) messages: Vec<Message>,
    /// Batches that should have been applied before this entry's batches, and now never will be.
    pub(crate) overtaken: Vec<Batch>,
}

impl Addressees {
    /// For `entry`, which is applied now.
    pub(crate) fn new(own: NodeId, writes: &mut Writes, entry: &Committed) -> Self {
        let at = (entry.index, entry.term);
        let mut ours = writes.proposed.pop_front_if(|first| (first.index, first.term) == at);
        let messages = ours.as_mut().map(|ours| std::mem::take(&mut ours.messages));
        Self {
            own,
            messages: messages.unwrap_or_default(),
            answered: ours.as_ref().map(|proposed| (proposed.answers, proposed.since)),
            proposer: ours.map(|proposed| proposed.waiters).unwrap_or_default().into_iter(),
            forward: Vec::new().into_iter(),
            overtaken: Vec::new(),
        }
    }

    /// The next `count` writes of the entry are `owner`'s.
    pub(crate) fn begin(&mut self, writes: &mut Writes, owner: Owner, count: u64, now: Mono) {
        let Owner::Origin { node, forward } = owner else { return };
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

    /// The client that waits for the next answer to `owner`.
    pub(crate) fn next(&mut self, owner: Owner) -> Option<Waiter> {
        self.waiters(owner)?.next()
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
