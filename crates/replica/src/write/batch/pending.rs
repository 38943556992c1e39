//! Tracks a node's unanswered write batches (queued, forwarded or proposed) and keeps their order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::limits::ENTRY_COMMANDS_MAX;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

use super::lifecycle::FirstAttemptOrRetry;
use super::{
    BatchSentToLeader, LocalWriteBatch, LostBatchWaiters, PipelinedReadOrder, ProposedEntry,
    SPARE_BYTES_MAX, insert_read, take_renewals,
};
use crate::apply::machine::ReplyDestination;
use crate::session::ReplyHandle;
use crate::write::group_commit::GroupCommit;
use crate::write::origins::WritesPerMember;
use crate::write::placed::{BatchInterleavedReads, InterleavedReads};
use crate::write::renewals::RenewalRelay;

/// All writes of this node that are not answered yet.
#[derive(Default)]
pub(crate) struct PendingWrites {
    /// The batches that are neither proposed nor forwarded. New writes join the last batch.
    open: VecDeque<LocalWriteBatch>,
    /// The entries that this node has proposed but not applied, the oldest first.
    pub(crate) proposed: VecDeque<ProposedEntry>,
    /// The batches that this node has forwarded, by the sequence number of their first write.
    sent: BTreeMap<u64, BatchSentToLeader>,
    /// How many sequence numbers this node has assigned to forwarded writes.
    numbers_assigned: u64,
    /// The sort key (`position`) of the most recently created batch.
    last_position: u64,
    /// Empty buffers that new batches reuse.
    spare: Vec<Vec<u8>>,
    pub(crate) group_commit: GroupCommit,
    /// When this node last received a Raft message from each member.
    pub(crate) heard_at: BTreeMap<NodeId, Mono>,
    /// How many writes this node has forwarded.
    pub(crate) forwarded: u64,
    pub(crate) origins: WritesPerMember,
    pub(crate) renewals: RenewalRelay,
}

impl PendingWrites {
    pub(crate) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the oldest batch that is neither proposed nor forwarded.
    pub(crate) fn first(&self) -> Option<&LocalWriteBatch> {
        self.open.front()
    }

    /// Returns how many commands are in the oldest unsent batch.
    pub(crate) fn accumulated(&self) -> usize {
        self.first().map_or(0, |batch| batch.waiters.len())
    }

    /// Returns how many commands are in flight: proposed or forwarded, but not yet applied.
    pub(crate) fn in_flight(&self) -> usize {
        self.proposed.iter().map(|one| one.answers).sum::<usize>()
            + self.sent.values().map(|sent| sent.batch.waiters.len()).sum::<usize>()
    }

    /// An upper bound for how much the proposed but unapplied entries will grow the data.
    pub(crate) fn proposed_bytes(&self) -> u64 {
        self.proposed.iter().map(|entry| entry.bounds.growth).fold(0, u64::saturating_add)
    }

    /// True if more than one batch is queued, so that new writes no longer join the oldest one.
    pub(crate) fn is_sealed(&self) -> bool {
        self.open.len() > 1
    }

    /// Returns the size of the writes that are neither proposed nor forwarded.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.open.iter().map(|batch| batch.parts.len()).sum()
    }

    /// Makes later writes go into a new batch, unless several batches are waiting already.
    pub(crate) fn close_only_batch(&mut self) {
        if !self.is_sealed()
            && let Some(batch) = self.open.front_mut()
        {
            // Leave a batch with scripts open: its entry waits for all earlier entries, so making
            // it smaller gains nothing.
            batch.is_closed = batch.work.scripts == 0;
        }
    }

    /// Queues a command, or a transaction of `commands` commands. Calls `now` only when opening a
    /// batch, because reading the clock is expensive on this path.
    pub(crate) fn push(
        &mut self,
        now: impl FnOnce() -> Mono,
        commands: usize,
        waiter: ReplyHandle,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let fits = |batch: &LocalWriteBatch| {
            !batch.is_complete() && batch.commands + commands < ENTRY_COMMANDS_MAX
        };
        if !self.open.back().is_some_and(fits) {
            let parts = self.spare.pop().unwrap_or_default();
            // Leave a gap between the positions of batches, so that a batch can be split later.
            self.last_position += ENTRY_COMMANDS_MAX as u64;
            let position = self.last_position;
            self.open.push_back(LocalWriteBatch {
                parts,
                position,
                since: now(),
                ..LocalWriteBatch::default()
            });
        }
        let Some(batch) = self.open.back_mut() else { return };
        batch.push(commands, waiter, encode);
    }

    /// Returns whether the newest batch can accept a pipelined read after its last write.
    pub(crate) fn accepts_reads(&self) -> bool {
        if planted::is(Planted::ReadPlacedTooLate) && self.in_flight() > 0 {
            return true;
        }
        self.open.back().is_some_and(|batch| !batch.is_complete())
    }

    /// Inserts a pipelined read next to the last write. `keyspace` is `Some` if keys may be on
    /// disk.
    pub(crate) fn place(
        &mut self,
        side: PipelinedReadOrder,
        waiter: ReplyHandle,
        part: &[u8],
        keyspace: Option<&Keyspace>,
    ) {
        if planted::is(Planted::ReadPlacedTooLate)
            && self.open.back().is_none_or(LocalWriteBatch::is_complete)
            && let Some((waiters, placed)) = self.last_submitted()
        {
            return insert_read(waiters, placed, side, waiter, part, true);
        }
        // Without a batch, `waiter` is dropped, which sends an error to its client.
        let Some(batch) = self.open.back_mut() else { return };
        debug_assert_eq!(
            batch.submission,
            FirstAttemptOrRetry::First,
            "a read in a batch that was sent may miss later writes"
        );
        let keyspace = keyspace.filter(|_| !waiter.kind().is_wide());
        let wants_keys =
            keyspace.is_some_and(|keyspace| batch.count_cold_keys(side, part, keyspace));
        insert_read(&mut batch.waiters, &mut batch.placed, side, waiter, part, wants_keys);
    }

    /// Returns the reply handles and pipelined reads of the batch that was last proposed or sent.
    fn last_submitted(
        &mut self,
    ) -> Option<(&mut Vec<ReplyHandle>, &mut Option<Arc<InterleavedReads>>)> {
        if let Some(last) = self.proposed.back_mut() {
            return Some((&mut last.waiters, &mut last.placed));
        }
        let mut sent = self.sent.values_mut();
        sent.next_back().map(|last| (&mut last.batch.waiters, &mut last.batch.placed))
    }

    /// Returns the local clients' reads that execute between the writes of the entry with this
    /// `index` and `term`.
    pub(crate) fn placed_in(
        &self,
        own: NodeId,
        index: Index,
        term: Term,
    ) -> Vec<BatchInterleavedReads> {
        let ours = self.proposed.iter().find(|one| (one.index, one.term) == (index, term));
        let ours =
            ours.and_then(|one| one.placed.clone()).map(|it| (ReplyDestination::Proposer, it));
        // A forwarded batch can only appear in an entry of the term in which it was sent.
        let sent = self.sent.iter().filter(|(_, sent)| sent.term == term);
        let sent = sent.filter_map(|(number, sent)| {
            let owner = ReplyDestination::Origin { node: own, forward: *number };
            Some((owner, sent.batch.placed.clone()?))
        });
        ours.into_iter().chain(sent).collect()
    }

    /// Removes the oldest batch that is neither proposed nor forwarded.
    pub(crate) fn pop(&mut self) -> Option<LocalWriteBatch> {
        self.open.pop_front()
    }

    /// Removes the oldest unsent batch in order to forward it. A batch with many scripts is split.
    pub(crate) fn pop_for_leader(&mut self) -> Option<LocalWriteBatch> {
        let mut batch = self.pop()?;
        if let Some(rest) = batch.split_scripts() {
            self.restore(rest);
        }
        Some(batch)
    }

    /// Removes the unsent writes that may grow the data, and returns their reply handles.
    pub(crate) fn take_growing(&mut self) -> Vec<LostBatchWaiters> {
        let mut lost = Vec::new();
        for batch in &mut self.open {
            lost.extend(batch.take_growing());
        }
        self.open.retain(|batch| !batch.waiters.is_empty());
        lost
    }

    /// Takes the lease renewals out of the unsent batches, and drops the batches that this empties.
    pub(crate) fn take_unsent_renewals(&mut self) -> Vec<(ReplyHandle, Bytes)> {
        let mut taken = Vec::new();
        self.open.retain_mut(|batch| take_renewals(&batch.parts, &mut batch.waiters, &mut taken));
        taken
    }

    /// Takes the lease renewals out of the forwarded batches and the proposed entries, and stops
    /// tracking the forwarded batches that this empties.
    pub(crate) fn take_submitted_renewals(&mut self) -> Vec<(ReplyHandle, Bytes)> {
        let mut taken = Vec::new();
        for ProposedEntry { waiters, retained, .. } in &mut self.proposed {
            if let Some(retained) = retained {
                take_renewals(retained.parts(), waiters, &mut taken);
            }
        }
        self.sent.retain(|_, BatchSentToLeader { batch, .. }| {
            take_renewals(&batch.parts, &mut batch.waiters, &mut taken)
        });
        taken
    }

    /// Requeues a batch whose submission can never be applied, so that it is submitted again.
    pub(crate) fn requeue_for_retry(&mut self, mut batch: LocalWriteBatch) {
        batch.submission = FirstAttemptOrRetry::Retry;
        self.restore(batch);
    }

    /// Returns a batch to its original position in the queue, without marking it as a retry.
    pub(crate) fn restore(&mut self, batch: LocalWriteBatch) {
        debug_assert!(batch.writes() > 0, "no entry is made for reads alone");
        debug_assert_eq!(batch.moved_bytes, 0, "an entry still owns the writes of this batch");
        let later = |other: &LocalWriteBatch| other.position > batch.position;
        let at = self.open.iter().position(later).unwrap_or(self.open.len());
        self.open.insert(at, batch);
        debug_assert!(
            self.open.iter().is_sorted_by(|one, next| one.position < next.position),
            "the rest of a split batch comes after it, and before all later ones"
        );
    }

    /// Records a batch that has been forwarded to the leader.
    pub(crate) fn insert_sent(&mut self, number: u64, sent: BatchSentToLeader) {
        debug_assert!(sent.batch.writes() > 0, "no entry is made for reads alone");
        debug_assert!(
            !self.any_sent(|other| other.term != sent.term),
            "it would overtake a batch that may come back from an earlier leader"
        );
        self.sent.insert(number, sent);
    }

    /// Splits the forwarded batch that contains write `number` just before that write, because the
    /// leader has ended an entry there.
    fn split_sent(&mut self, number: u64) {
        let Some((first, sent)) = self.sent.range_mut(..number).next_back() else { return };
        let kept = usize::try_from(number - first).unwrap_or(usize::MAX);
        if let Some(batch) = sent.batch.split_off(kept) {
            let rest = BatchSentToLeader { batch, ..*sent };
            self.sent.insert(number, rest);
        }
    }

    /// Removes the `count` forwarded writes that start at `number`, because an applied entry
    /// contains them. The rest of their batch, including its pipelined reads, keeps waiting.
    pub(crate) fn take_applied(
        &mut self,
        number: u64,
        count: u64,
        now: Mono,
    ) -> Option<BatchSentToLeader> {
        let (rest, before) = (number.wrapping_add(count), self.sent.len());
        self.split_sent(rest);
        if self.sent.len() > before {
            // The leader is making progress, so restart the timeouts of the rest and of later
            // batches.
            self.sent.range_mut(rest..).for_each(|(_, sent)| sent.since = now);
            if planted::is(Planted::RestOfBatchLost) {
                self.sent.entry(rest).and_modify(|sent| sent.batch.position = 0);
            }
        }
        self.remove_sent(number)
    }

    /// Removes the forwarded batch, or the remainder of a batch, that begins with write `number`.
    pub(crate) fn remove_sent(&mut self, number: u64) -> Option<BatchSentToLeader> {
        self.split_sent(number);
        self.sent.remove(&number)
    }

    /// Removes the forwarded batches for which `fits` is true, and returns them with their numbers.
    pub(crate) fn take_sent(
        &mut self,
        mut fits: impl FnMut(&mut BatchSentToLeader) -> bool,
    ) -> Vec<(u64, BatchSentToLeader)> {
        self.sent.extract_if(.., |_, sent| fits(sent)).collect()
    }

    /// Removes the batches that precede `applied` but were not applied. The leader preserves the
    /// order of batches, so these were lost, and resending them would reorder writes.
    pub(crate) fn take_overtaken(&mut self, applied: &LocalWriteBatch) -> Vec<LocalWriteBatch> {
        let sent = self.take_sent(|sent| sent.batch.position < applied.position);
        let mut overtaken: Vec<_> = sent.into_iter().map(|(_, sent)| sent.batch).collect();
        while self.open.front().is_some_and(|batch| batch.position < applied.position) {
            overtaken.extend(self.pop());
        }
        overtaken
    }

    /// Returns true if `fits` is true for any batch that this node has forwarded.
    pub(crate) fn any_sent(&self, fits: impl Fn(&BatchSentToLeader) -> bool) -> bool {
        self.sent.values().any(fits)
    }

    /// Returns when the oldest unsent batch was created.
    pub(crate) fn oldest(&self) -> Option<Mono> {
        self.open.front().map(|batch| batch.since)
    }

    /// Assigns sequence numbers to the writes of a batch to forward, and returns the first number.
    pub(crate) fn assign_numbers(&mut self, epoch: u64, batch: &LocalWriteBatch) -> u64 {
        let first = self.numbers_assigned + 1;
        self.numbers_assigned += batch.writes() as u64;
        // The epoch keeps a restarted node from mistaking earlier batches for its new batches.
        epoch.wrapping_add(first)
    }

    /// Restarts the timeout of the forwarded batch `number`, because the leader reports that the
    /// batch is waiting for a script.
    pub(crate) fn restart_timeout(&mut self, number: u64, now: Mono) {
        if let Some(sent) = self.sent.get_mut(&number) {
            sent.since = now;
        }
    }

    /// Records that the leader took the time `took` to execute the forwarded write `number`.
    pub(crate) fn executed(&self, number: u64, took: Duration) {
        if let Some((first, sent)) = self.sent.range(..=number).next_back() {
            sent.batch.executed(usize::try_from(number - first).unwrap_or(usize::MAX), took);
        }
    }

    /// Keeps the buffer of a finished batch for reuse, unless it is large or enough are kept.
    pub(crate) fn recycle(&mut self, mut parts: Vec<u8>) {
        if parts.capacity() <= SPARE_BYTES_MAX && self.spare.len() < 4 {
            parts.clear();
            self.spare.push(parts);
        }
    }
}

#[cfg(test)]
mod tests;
