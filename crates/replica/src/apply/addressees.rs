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
    /// The forwarded batch whose parts are being applied.
    forward: (u64, IntoIter<Waiter>),
    /// How many answers belong to this node's group commit, and since when their clients have
    /// waited.
    pub(crate) answered: Option<(usize, Mono)>,
    /// The messages that the entry's scripts publish.
    pub(crate) messages: Vec<Message>,
    /// Batches that were to be applied before those of the entry, and never will be.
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
            forward: (0, Vec::new().into_iter()),
            overtaken: Vec::new(),
        }
    }

    /// The client that waits for the next answer to `owner`.
    pub(crate) fn next(&mut self, writes: &mut Writes, owner: Owner) -> Option<Waiter> {
        self.waiters(writes, owner)?.next()
    }

    /// The same client, which goes on waiting.
    pub(crate) fn peek(&mut self, writes: &mut Writes, owner: Owner) -> Option<&Waiter> {
        self.waiters(writes, owner)?.as_slice().first()
    }

    #[inline]
    fn waiters(&mut self, writes: &mut Writes, owner: Owner) -> Option<&mut IntoIter<Waiter>> {
        let number = match owner {
            Owner::Proposer => return Some(&mut self.proposer),
            Owner::Origin { node, forward } if node == self.own => forward,
            Owner::Origin { .. } | Owner::Ticket(_) => return None,
        };
        if self.forward.0 != number {
            let sent = writes.remove_sent(number);
            if let Some(sent) = &sent {
                self.overtaken.extend(writes.take_overtaken(&sent.batch));
            }
            self.answered = sent.as_ref().map(|sent| (sent.batch.waiters.len(), sent.since));
            let waiters = sent.map(|sent| sent.batch.waiters).unwrap_or_default();
            self.forward = (number, waiters.into_iter());
        }
        Some(&mut self.forward.1)
    }
}
