//! Matches the replies of an applied entry to the clients that are waiting for them.

use std::cmp::Ordering;
use std::ops::Range;
use std::time::Duration;
use std::vec::IntoIter;

use quorate_api::Message;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{CommittedEntry, Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::FlushEvent;

use crate::commands::write::batch::{LocalWriteBatch, PendingWrites};
use crate::commands::write::in_flight::{ForwardedBatch, WriteLossProof};
use crate::context::effects::AppliedFlush;
use crate::context::session::ReplyHandle;
use crate::state::machine::ReplyDestination;

/// The clients of this node that wait for an entry's replies, in reply order.
#[derive(Default)]
pub(crate) struct ReplyRecipients {
    own: NodeId,
    /// The base of the numbers that this process assigns to forwarded writes.
    epoch: u64,
    /// True if this process has proposed the entry.
    has_proposed: bool,
    /// The clients of an entry that this node has proposed.
    proposer: IntoIter<ReplyHandle>,
    /// This node's clients in the forwarded batch whose writes are being applied.
    forward: IntoIter<ReplyHandle>,
    /// For this node's group commit: how many replies the entry produces, and since when their
    /// clients have waited.
    pub(crate) answered: Option<(usize, Mono)>,
    /// The Pub/Sub messages from the entry's scripts that this node must publish.
    pub(crate) messages: Vec<Message>,
    /// This node's batches that should have been applied before the batches in this entry. They
    /// were lost, and will never be applied.
    pub(crate) overtaken: Vec<LocalWriteBatch>,
    /// The database flushes (FLUSHDB, FLUSHALL) in the entry, each with the client that sent it.
    pub(crate) flushes: Vec<AppliedFlush>,
    /// The revisions written by sessions that tag their writes, each with its session's tag.
    pub(crate) authors: Vec<(Range<u64>, u64)>,
    /// The number of writes in the entry that came from the leader's own clients.
    pub(crate) direct_writes: u64,
}

impl ReplyRecipients {
    /// Collects the local clients that wait for `entry`, which is about to be applied.
    pub(crate) fn new(
        (own, epoch): (NodeId, u64),
        writes: &mut PendingWrites,
        entry: &CommittedEntry,
    ) -> Self {
        let Some(ours) = writes.in_flight.take_applied_entry(entry.index, entry.term) else {
            return Self { own, epoch, ..Self::default() };
        };
        writes.recycle(ours.batch.parts);
        Self {
            own,
            epoch,
            has_proposed: true,
            messages: ours.messages,
            answered: Some((ours.answers, ours.since)),
            proposer: ours.batch.reply_handles.into_iter(),
            ..Self::default()
        }
    }

    /// Selects the waiting clients for the entry's next `count` writes, which are the forwarded
    /// batch that `owner` identifies.
    pub(crate) fn begin(
        &mut self,
        writes: &mut PendingWrites,
        owner: ReplyDestination,
        count: u64,
        now: Mono,
    ) {
        let ReplyDestination::Origin { node, forward } = owner else { return };
        writes.origins.add(Some(node), count);
        if node != self.own {
            return;
        }
        let sent = writes.in_flight.take_applied(forward, count, now);
        if let Some(applied) = &sent {
            let mut lost =
                writes.in_flight.reclaim(WriteLossProof::LaterWrite { number: forward }).forwarded;
            if planted::is(PlantedBug::RestOfBatchLost)
                || planted::is(PlantedBug::DeposedLeaderForwardsFirst)
            {
                let is_rest = planted::is(PlantedBug::RestOfBatchLost);
                let is_lost =
                    |other: &ForwardedBatch| match other.batch.since.cmp(&applied.batch.since) {
                        Ordering::Less => true,
                        Ordering::Equal => is_rest,
                        Ordering::Greater => false,
                    };
                lost.extend(writes.in_flight.take_unproven(is_lost).forwarded);
            }
            self.overtaken.extend(lost.into_iter().map(|sent| sent.batch));
        }
        self.answered = sent.as_ref().map(|sent| (sent.batch.reply_handles.len(), sent.since));
        self.forward = sent.map(|sent| sent.batch.reply_handles).unwrap_or_default().into_iter();
    }

    /// Removes and returns the client that receives the next reply for `owner`.
    pub(crate) fn next(&mut self, owner: ReplyDestination) -> Option<ReplyHandle> {
        let reply_handle = self.reply_handles(owner)?.next();
        if owner == ReplyDestination::Proposer
            && !reply_handle.as_ref().is_some_and(ReplyHandle::is_placed)
        {
            self.direct_writes += 1;
        }
        reply_handle
    }

    /// Records the database `flushes` of the request whose reply goes to `owner` next.
    #[cold]
    pub(crate) fn note_flushes(
        &mut self,
        owner: ReplyDestination,
        index: Index,
        flushes: Vec<FlushEvent>,
    ) {
        let sender = self.peek(owner).and_then(ReplyHandle::sender);
        let flushed = |flush| AppliedFlush { index, flush, sender: sender.clone() };
        self.flushes.extend(flushes.into_iter().map(flushed));
    }

    /// Collects the Pub/Sub `messages` that the entry stores for a request, if this process has
    /// submitted the request. A replay of the log therefore publishes nothing. A shard router
    /// receives the messages with its reply, unless the request has timed out or the router's
    /// session has ended.
    pub(crate) fn note_messages(
        &mut self,
        owner: ReplyDestination,
        messages: Vec<Message>,
        writes: &PendingWrites,
    ) {
        let is_ours = match owner {
            ReplyDestination::Proposer => self.has_proposed,
            ReplyDestination::Origin { node, forward } => {
                node == self.own && writes.has_assigned(self.epoch, forward)
            }
            ReplyDestination::Ticket(_) => false,
        };
        if !is_ours {
            return;
        }
        match self.peek(owner).filter(|reply_handle| reply_handle.holds_messages()) {
            Some(reply_handle) => reply_handle.attach_messages(messages),
            None => self.messages.extend(messages),
        }
    }

    /// Records the `revisions` written by the request whose reply goes to `owner` next.
    pub(crate) fn note_author(&mut self, owner: ReplyDestination, revisions: Range<u64>) {
        let author = self.peek(owner).and_then(ReplyHandle::signature);
        self.authors.extend(author.map(|author| (revisions, author)));
    }

    /// Records the execution time of the request whose reply goes to `owner` next.
    pub(crate) fn note_time(&mut self, owner: ReplyDestination, took: Duration) {
        if let Some(reply_handle) = self.peek(owner) {
            reply_handle.executed(took);
        }
    }

    /// The client that `next` would return, without removing it.
    pub(crate) fn peek(&mut self, owner: ReplyDestination) -> Option<&ReplyHandle> {
        self.reply_handles(owner)?.as_slice().first()
    }

    #[inline]
    fn reply_handles(&mut self, owner: ReplyDestination) -> Option<&mut IntoIter<ReplyHandle>> {
        match owner {
            ReplyDestination::Proposer => Some(&mut self.proposer),
            ReplyDestination::Origin { node, .. } if node == self.own => Some(&mut self.forward),
            ReplyDestination::Origin { .. } | ReplyDestination::Ticket(_) => None,
        }
    }
}
