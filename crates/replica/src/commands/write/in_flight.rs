//! Owns this node's writes from their proposal or forwarding until their outcome is known.
//!
//! Such a write may take effect at any time, even after a leader change. It leaves this module in
//! only three ways: its entry is applied, its outcome is reported as unknown, or
//! [`InFlightWrites::reclaim`] has [`WriteLossProof`] that the write can never be applied. No other
//! code can reach its reply handle, so no other code can report it as *not applied* or submit it
//! again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_api::{Error, Message};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Mono;

use crate::commands::propose::free_space::EntryGrowthBounds;
use crate::commands::write::batch::LocalWriteBatch;
use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::session::ReplyHandle;
use crate::state::machine::ReplyDestination;
use crate::state::placed::BatchReads;

/// A proof that certain writes can never be applied.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteLossProof {
    /// The leader has rejected the forwarded batch that begins with this sequence number.
    Refused { number: u64 },
    /// An entry of this term is committed, and all earlier entries are applied. A write can only
    /// appear in an entry of the term in which it was submitted.
    LaterTerm(Term),
    /// The forwarded write with this sequence number is applied. A leader proposes a member's
    /// writes only in the order of their numbers.
    LaterWrite { number: u64 },
}

/// An entry that this node has appended to its log as leader.
#[derive(Debug)]
pub(crate) struct ProposedEntry {
    pub(crate) index: Index,
    pub(crate) term: Term,
    /// The writes of this node's own clients.
    pub(crate) batch: LocalWriteBatch,
    /// True if SCRIPT KILL was acknowledged for one of the entry's scripts.
    pub(crate) is_killed: bool,
    /// How many replies the entry will produce, for local clients and for other members.
    pub(crate) answers: usize,
    /// The Pub/Sub messages that the entry does not carry. They are published when it is applied.
    pub(crate) messages: Vec<Message>,
    /// True if the entry contains Pub/Sub messages from scripts of this node's own sessions. The
    /// shard router that sent a script publishes its messages.
    pub(crate) has_logged_messages: bool,
    pub(crate) bounds: EntryGrowthBounds,
    pub(crate) since: Mono,
}

/// A batch that this node has sent to the leader of `term`.
#[derive(Debug)]
pub(crate) struct ForwardedBatch {
    pub(crate) leader: NodeId,
    pub(crate) term: Term,
    pub(crate) batch: LocalWriteBatch,
    pub(crate) since: Mono,
}

/// The submissions that [`InFlightWrites::reclaim`] has proved to be lost, in their original order.
#[derive(Debug, Default)]
pub(crate) struct LostWrites {
    pub(crate) proposed: Vec<ProposedEntry>,
    pub(crate) forwarded: Vec<ForwardedBatch>,
}

#[derive(Default)]
pub(crate) struct InFlightWrites {
    /// The oldest entry comes first.
    proposed: VecDeque<ProposedEntry>,
    /// The key is the sequence number of the batch's first write.
    forwarded: BTreeMap<u64, ForwardedBatch>,
}

impl InFlightWrites {
    pub(crate) fn push_proposed(&mut self, entry: ProposedEntry) {
        self.proposed.push_back(entry);
    }

    pub(crate) fn push_forwarded(&mut self, number: u64, sent: ForwardedBatch) {
        debug_assert!(sent.batch.writes() > 0, "no entry is made for reads alone");
        self.forwarded.insert(number, sent);
    }

    /// Removes the writes that `loss_proof` proves to be not applied, now or ever.
    pub(crate) fn reclaim(&mut self, loss_proof: WriteLossProof) -> LostWrites {
        let mut proposed = Vec::new();
        let forwarded = match loss_proof {
            WriteLossProof::Refused { number } => {
                self.split_forwarded(number);
                Vec::from_iter(self.forwarded.remove(&number))
            }
            WriteLossProof::LaterTerm(term) => {
                while let Some(entry) = self.proposed.pop_front_if(|first| first.term < term) {
                    proposed.push(entry);
                }
                self.take_forwarded(|_, sent| sent.term < term)
            }
            WriteLossProof::LaterWrite { number } => self.take_forwarded(|first, _| first < number),
        };
        LostWrites { proposed, forwarded }
    }

    fn take_forwarded(
        &mut self,
        fits: impl Fn(u64, &ForwardedBatch) -> bool,
    ) -> Vec<ForwardedBatch> {
        let taken = self.forwarded.extract_if(.., |first, sent| fits(*first, sent));
        taken.map(|(_, sent)| sent).collect()
    }

    /// Removes in-flight writes without proof that they are lost. Only the deliberate bugs that
    /// test the simulator call this.
    pub(crate) fn take_unproven(&mut self, fits: impl Fn(&ForwardedBatch) -> bool) -> LostWrites {
        assert!(PlantedBug::ALL.iter().any(|bug| planted::is(*bug)), "no bug is planted");
        let is_lost_lead = planted::is(PlantedBug::LostLeadIsNotApplied);
        let proposed = if is_lost_lead { self.proposed.drain(..).collect() } else { Vec::new() };
        LostWrites { proposed, forwarded: self.take_forwarded(|_, sent| fits(sent)) }
    }

    /// Removes the entry that is being applied, if this node has proposed it.
    pub(crate) fn take_applied_entry(&mut self, index: Index, term: Term) -> Option<ProposedEntry> {
        self.proposed.pop_front_if(|first| (first.index, first.term) == (index, term))
    }

    /// Removes the `count` forwarded writes that start at `number`, because an applied entry
    /// contains them. The rest of their batch, including its pipelined reads, keeps waiting.
    pub(crate) fn take_applied(
        &mut self,
        number: u64,
        count: u64,
        now: Mono,
    ) -> Option<ForwardedBatch> {
        let rest = number.wrapping_add(count);
        if self.split_forwarded(rest) {
            // The leader is making progress, so restart the timeouts of this batch's remaining
            // writes and of later batches.
            self.forwarded.range_mut(rest..).for_each(|(_, sent)| sent.since = now);
        }
        self.split_forwarded(number);
        self.forwarded.remove(&number)
    }

    /// Splits the forwarded batch that contains write `number` just before that write, because the
    /// leader has ended an entry there. Returns false if there was nothing to split.
    fn split_forwarded(&mut self, number: u64) -> bool {
        let Some((first, sent)) = self.forwarded.range_mut(..number).next_back() else {
            return false;
        };
        let kept = usize::try_from(number - first).unwrap_or(usize::MAX);
        let Some(batch) = sent.batch.split_off(kept) else { return false };
        let rest = ForwardedBatch { batch, ..*sent };
        self.forwarded.insert(number, rest);
        true
    }

    /// Iterates over all batches, each with the time from which its timeout is counted.
    fn batches(&mut self) -> impl Iterator<Item = (&mut LocalWriteBatch, Mono)> {
        let proposed = self.proposed.iter_mut().map(|it| (&mut it.batch, it.since));
        proposed.chain(self.forwarded.values_mut().map(|it| (&mut it.batch, it.since)))
    }

    /// Drops the batches whose replies no client awaits. A proposed entry itself stays, because it
    /// may still be applied.
    fn forget_unawaited(&mut self) {
        self.forwarded.retain(|_, sent| sent.batch.is_awaited());
        for entry in self.proposed.iter_mut().filter(|entry| !entry.batch.is_awaited()) {
            entry.batch = LocalWriteBatch::default();
        }
    }

    /// On each tick: reports the outcome of overdue writes as unknown. Returns since when the
    /// oldest of those writes has waited.
    pub(crate) fn expire(&mut self, on: &mut ReplicaContext) -> Option<Mono> {
        let reason = "no majority confirmed this write in time";
        let is_planted = planted::is(PlantedBug::TimeoutIsNotApplied);
        let error = if is_planted { Error::not_applied(reason) } else { Error::unknown(reason) };
        let mut oldest = None;
        for (batch, since) in self.batches() {
            if !on.is_overdue(CommandStage::InFlight, since, false) {
                continue;
            }
            let overdue = batch.detach(|reply_handle, _| {
                // Keep waiting for a pop: if it timed out and was applied later, its element would
                // be lost.
                let awaits_element =
                    reply_handle.guards_element() && on.awaits_pop(reply_handle, since);
                !awaits_element
                    && on.is_overdue(CommandStage::InFlight, since, reply_handle.is_for_worker())
            });
            if !overdue.is_empty() {
                oldest = oldest.or(Some(since));
            }
            let (reads, writes): (_, Vec<_>) = overdue.into_iter().partition(|it| it.0.is_placed());
            on.take_back(reads, since);
            writes.into_iter().for_each(|(reply_handle, _)| on.expire(reply_handle, since, &error));
        }
        if oldest.is_some() {
            self.forget_unawaited();
        }
        oldest
    }

    /// True if an in-flight write may contain a script's Pub/Sub messages, which no other member
    /// can publish.
    pub(crate) fn has_messages(&self) -> bool {
        self.proposed.iter().any(|it| !it.messages.is_empty() || it.has_logged_messages)
            || self.forwarded.values().any(|sent| sent.batch.work.scripts > 0)
    }

    /// Reports the outcome of all writes as unknown, for the given `reason`.
    pub(crate) fn give_up(&mut self, on: &mut ReplicaContext, reason: &str) {
        let unknown = Error::unknown(reason.to_owned());
        for (batch, _) in std::mem::take(self).batches() {
            on.fail_writes(std::mem::take(batch).into_commands(), on.now(), &unknown);
        }
    }

    /// Passes the lease renewals to the relay, which may repeat them, and which therefore reports
    /// every failure as an unknown outcome.
    pub(crate) fn relay_renewals(&mut self, on: &mut ReplicaContext) {
        for (batch, _) in self.batches() {
            for (reply_handle, part) in batch.detach(ReplyHandle::is_lone_renewal) {
                on.relay(reply_handle, part, on.now());
            }
        }
        self.forget_unawaited();
    }

    /// Restarts the timeout of the forwarded batch `number`, because the leader reports that the
    /// batch is waiting for a script.
    pub(crate) fn restart_timeout(&mut self, number: u64, now: Mono) {
        if let Some(sent) = self.forwarded.get_mut(&number) {
            sent.since = now;
        }
    }

    /// Records that the leader took the time `took` to execute the forwarded write `number`.
    pub(crate) fn executed(&self, number: u64, took: Duration) {
        if let Some((first, sent)) = self.forwarded.range(..=number).next_back() {
            sent.batch.executed(usize::try_from(number - first).unwrap_or(usize::MAX), took);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.proposed.is_empty() && self.forwarded.is_empty()
    }

    /// Returns whether any client of this node awaits a reply.
    pub(crate) fn is_awaited(&mut self) -> bool {
        self.batches().any(|(batch, _)| batch.is_awaited())
    }

    /// Returns the number of commands.
    pub(crate) fn len(&self) -> usize {
        self.proposed.iter().map(|one| one.answers).sum::<usize>()
            + self.forwarded.values().map(|sent| sent.batch.reply_handles.len()).sum::<usize>()
    }

    /// Returns whether a client awaits a write that went to any other leader than the one of
    /// `term`, including this node itself.
    pub(crate) fn awaits_other_leader(&self, term: Term) -> bool {
        self.forwarded.values().any(|sent| sent.term != term)
            || self.proposed.iter().any(|entry| !entry.batch.reply_handles.is_empty())
    }

    /// Returns when the last batch was forwarded, if all unanswered batches went to the leader of
    /// `term`.
    pub(crate) fn last_forwarded(&self, term: Term) -> Option<Mono> {
        let since = self.forwarded.values().map(|sent| sent.since).max();
        since.filter(|_| !self.awaits_other_leader(term))
    }

    /// Returns upper bounds for the effect of all proposed entries on the data.
    pub(crate) fn bounds(&self) -> EntryGrowthBounds {
        let all = self.proposed.iter().map(|entry| entry.bounds);
        all.fold(EntryGrowthBounds::default(), |sum, one| EntryGrowthBounds {
            growth: sum.growth.saturating_add(one.growth),
            renames: sum.renames || one.renames,
        })
    }

    fn entry(&self, index: Index, term: Term) -> Option<&ProposedEntry> {
        self.proposed.iter().find(|one| (one.index, one.term) == (index, term))
    }

    pub(crate) fn has_proposed(&self, index: Index, term: Term) -> bool {
        self.entry(index, term).is_some()
    }

    /// Returns the local clients' reads that execute between the writes of the entry with this
    /// `index` and `term`.
    pub(crate) fn placed_in(&self, own: NodeId, index: Index, term: Term) -> Vec<BatchReads> {
        let ours = self.entry(index, term).and_then(|one| one.batch.placed.clone());
        let ours = ours.map(|placed| (ReplyDestination::Proposer, placed));
        // A forwarded batch can only appear in an entry of the term in which it was sent.
        let sent = self.forwarded.iter().filter(|(_, sent)| sent.term == term);
        let sent = sent.filter_map(|(number, sent)| {
            let owner = ReplyDestination::Origin { node: own, forward: *number };
            Some((owner, sent.batch.placed.clone()?))
        });
        ours.into_iter().chain(sent).collect()
    }

    /// Returns the batch that was last submitted, for [`PlantedBug::ReadPlacedTooLate`].
    pub(crate) fn last_for_planted_bug(&mut self) -> Option<&mut LocalWriteBatch> {
        let last = self.batches().last().filter(|_| planted::is(PlantedBug::ReadPlacedTooLate));
        last.map(|(batch, _)| batch)
    }
}
