//! Tracks a node's unanswered write batches (queued, forwarded or proposed) and keeps their order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::limits::{
    COMMAND_BYTES_MAX, ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX, PENDING_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
};
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

use super::lifecycle::FirstAttemptOrRetry;
use super::{
    BatchFromFollower, BatchSentToLeader, LocalWriteBatch, LostBatchWaiters, NextEntryBatches,
    PipelinedReadOrder, ProposedEntry, SPARE_BYTES_MAX, insert_read, take_renewals,
};
use crate::apply::machine::ReplyDestination;
use crate::entry::{self, WorkEstimate};
use crate::session::ReplyHandle;
use crate::tickets::queue::{ATTEMPTS_MAX, BlockedRetryBatch};
use crate::write::group_commit::GroupCommit;
use crate::write::origins::WritesPerMember;
use crate::write::placed::{BatchInterleavedReads, InterleavedReads};
use crate::write::renewals::RenewalRelay;

/// The maximum size of the forwarded batches in one entry. The first batch may exceed it.
const INBOUND_BYTES_MAX: usize = 6 * 1024 * 1024;
/// If this node's own batch and the first forwarded batch together exceed this size, they go into
/// separate entries.
const BOTH_BYTES_MAX: usize = ENTRY_BYTES_MAX - INBOUND_BYTES_MAX;
const _: () = assert!(COMMAND_BYTES_MAX + ENTRY_BYTES_TARGET < BOTH_BYTES_MAX);

/// The minimum encoded size of a command in a transaction: its header, a three-letter name and an
/// empty key, each with its length.
const COMMAND_BYTES_MIN: usize = 9;
/// The maximum number of commands in a batch. The transaction that fills a batch may overshoot the
/// target size.
const BATCH_COMMANDS_MAX: usize = ENTRY_BYTES_TARGET / COMMAND_BYTES_MIN + TRANSACTION_COMMANDS_MAX;
// An entry with more than `ENTRY_COMMANDS_MAX` commands would stop every replica permanently.
const _: () = assert!(BATCH_COMMANDS_MAX < INBOUND_BYTES_MAX / COMMAND_BYTES_MIN);
const _: () = assert!(
    BATCH_COMMANDS_MAX + INBOUND_BYTES_MAX / COMMAND_BYTES_MIN + ATTEMPTS_MAX < ENTRY_COMMANDS_MAX
);

/// All writes of this node that are not answered yet.
#[derive(Default)]
pub(crate) struct PendingWrites {
    /// The batches that are neither proposed nor forwarded. New writes join the last batch.
    open: VecDeque<LocalWriteBatch>,
    /// The batches that other members have forwarded to this leader, until they are proposed.
    pub(crate) inbound: Vec<BatchFromFollower>,
    /// The entries that this node has proposed but not applied, the oldest first.
    pub(crate) proposed: VecDeque<ProposedEntry>,
    /// The batches that this node has forwarded, by the sequence number of their first write.
    sent: BTreeMap<u64, BatchSentToLeader>,
    /// The sequence number of the last batch accepted from each member. A batch that arrives later
    /// with a lower number is rejected.
    last_accepted: BTreeMap<NodeId, u64>,
    /// The total size of the batches in `inbound`.
    inbound_bytes: usize,
    /// The last entry had no space for the forwarded batches, so they take priority in the next
    /// one.
    inbound_has_priority: bool,
    /// The next entry's writes may exceed the free memory or unblock clients unpredictably, so the
    /// leader is waiting to execute them speculatively.
    pub(crate) needs_trial: bool,
    /// How many sequence numbers this node has assigned to forwarded writes.
    numbers_assigned: u64,
    /// The sort key (`position`) of the most recently created batch.
    last_position: u64,
    /// Empty buffers that new batches reuse.
    spare: Vec<Vec<u8>>,
    pub(crate) group_commit: GroupCommit,
    /// When this node last received a Raft message from each member.
    pub(crate) heard_at: BTreeMap<NodeId, Mono>,
    /// The term whose leader has rejected a batch, since the last tick, because it no longer leads.
    /// Forwarding pauses, or batches would be refused and retried at the speed of the network until
    /// the new term is known.
    pub(crate) deposed_in: Option<Term>,
    /// How many writes this node has forwarded.
    pub(crate) forwarded: u64,
    pub(crate) origins: WritesPerMember,
    pub(crate) renewals: RenewalRelay,
}

/// Returns the maximum size of the forwarded writes queued on a leader. Each member's admission
/// window normally keeps the queue far smaller. However, a batch that times out on its member frees
/// the window while the batch is still queued here.
fn inbound_bytes_max(max_memory_bytes: u64) -> usize {
    let share = usize::try_from(max_memory_bytes / 2).unwrap_or(usize::MAX);
    share.clamp(2 * COMMAND_BYTES_MAX, PENDING_BYTES_MAX)
}

impl PendingWrites {
    pub(crate) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_open() || !self.inbound.is_empty()
    }

    /// Returns how many commands are in the oldest unsent batch and in the batches from members.
    pub(crate) fn accumulated(&self) -> usize {
        let own = self.open.front().map_or(0, |batch| batch.waiters.len());
        own + self.inbound.iter().map(|one| one.answers).sum::<usize>()
    }

    /// Iterates over the encoded requests and the estimated work of each batch of the next entry.
    fn next_batches(&self) -> impl Iterator<Item = (&[u8], WorkEstimate)> {
        let (takes_own, count) = self.choose_next();
        let own = self.open.front().filter(|_| takes_own).map(|batch| (&*batch.parts, batch.work));
        own.into_iter().chain(self.inbound.iter().take(count).map(|one| (&*one.parts, one.work)))
    }

    /// Iterates over the encoded requests of the next entry, batch by batch.
    pub(crate) fn next_parts(&self) -> impl Iterator<Item = &[u8]> {
        self.next_batches().map(|(parts, _)| parts)
    }

    /// Returns the size in bytes of the writes that the next entry will contain.
    pub(crate) fn next_bytes(&self) -> usize {
        self.next_parts().map(<[u8]>::len).sum()
    }

    /// Returns the estimated work of the next entry.
    pub(crate) fn next_work(&self) -> WorkEstimate {
        let mut all = WorkEstimate::default();
        self.next_batches().for_each(|(_, work)| all.add(work));
        all
    }

    /// Returns whether the next entry includes this node's oldest batch, and how many forwarded
    /// batches it includes.
    fn choose_next(&self) -> (bool, usize) {
        let own = self.open.front().map_or(0, |batch| batch.parts.len());
        let first = self.inbound.first().map_or(0, |one| one.parts.len());
        let starts_entry = self.inbound.first().is_some_and(|one| one.starts_entry);
        // If local and forwarded batches don't both fit, they alternate, so neither waits for long.
        let takes_own = !self.inbound_has_priority || first == 0;
        if takes_own && own > 0 && (starts_entry || own + first > BOTH_BYTES_MAX) {
            return (true, 0);
        }
        // Forwarded batches that do not fit are left for a later entry.
        let mut work = WorkEstimate::default();
        let fits = |(nth, one): &(usize, &BatchFromFollower)| {
            let has_space = work.bytes + one.parts.len() < INBOUND_BYTES_MAX && !work.is_enough();
            work.add(WorkEstimate { bytes: one.parts.len(), ..one.work });
            *nth == 0 || (has_space && !one.starts_entry)
        };
        (takes_own, self.inbound.iter().enumerate().take_while(fits).count())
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

    /// Removes the forwarded batches that may grow the data, each as a whole.
    pub(crate) fn take_growing_inbound(&mut self) -> Vec<BatchFromFollower> {
        let grows = |one: &mut BatchFromFollower| {
            entry::requests(&one.parts).any(|(_, part)| part.needs_free_space())
        };
        let growing: Vec<_> = self.inbound.extract_if(.., grows).collect();
        self.inbound_bytes -= growing.iter().map(|one| one.parts.len()).sum::<usize>();
        growing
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

    /// Queues a batch from another member. Returns false if the batch is a duplicate, or arrives
    /// after a later batch from the same member.
    pub(crate) fn accept_inbound(&mut self, forwarded: BatchFromFollower) -> bool {
        // A number less than this far behind the last one is a duplicate or late. The numbers of a
        // member that has restarted are further away.
        const NEAR: u64 = 1 << 31;
        let (from, number) = (forwarded.from, forwarded.number);
        if self.last_accepted.get(&from).is_some_and(|last| last.wrapping_sub(number) < NEAR) {
            return false;
        }
        self.last_accepted.insert(from, number);
        self.inbound_bytes += forwarded.parts.len();
        self.inbound.push(forwarded);
        true
    }

    /// Returns whether the queue of batches forwarded by other members is full.
    pub(crate) fn inbound_is_full(&self, max_memory_bytes: u64) -> bool {
        self.inbound_bytes > inbound_bytes_max(max_memory_bytes)
    }

    /// Removes all batches that other members have forwarded and that are not proposed yet.
    pub(crate) fn take_inbound(&mut self) -> Vec<BatchFromFollower> {
        self.inbound_bytes = 0;
        std::mem::take(&mut self.inbound)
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

    /// Returns the sender and sequence number of each queued batch from another member.
    pub(crate) fn waiting_inbound(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.inbound.iter().map(|one| (one.from, one.number))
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

    /// True if this node's oldest unsent batch or any batch from another member contains a script.
    pub(crate) fn next_has_scripts(&self) -> bool {
        self.open.front().is_some_and(|batch| batch.work.scripts > 0)
            || self.inbound.iter().any(|one| one.work.scripts > 0)
    }

    /// Removes the local and forwarded batches for the next entry. Returns `None` if none is
    /// queued.
    pub(crate) fn take_next(&mut self) -> Option<NextEntryBatches> {
        if !self.has_any() {
            return None;
        }
        let (takes_own, count) = self.choose_next();
        self.inbound_has_priority = count == 0 && !self.inbound.is_empty();
        let batch = if takes_own { self.pop() } else { None }.unwrap_or_default();
        let inbound: Vec<_> = self.inbound.drain(..count).collect();
        self.inbound_bytes -= inbound.iter().map(|one| one.parts.len()).sum::<usize>();
        Some(NextEntryBatches { attempts: BlockedRetryBatch::default(), batch, inbound })
    }

    /// Returns the batches of an entry that was not proposed to their queues.
    pub(crate) fn restore_batches(&mut self, taken: NextEntryBatches) {
        let NextEntryBatches { batch, mut inbound, .. } = taken;
        if !batch.waiters.is_empty() {
            self.restore(batch);
        }
        self.inbound_bytes += inbound.iter().map(|one| one.parts.len()).sum::<usize>();
        inbound.append(&mut self.inbound);
        self.inbound = inbound;
    }

    /// Requeues the writes of `taken` after the first `kept`, because the entry was cut short
    /// there.
    pub(crate) fn restore_after(&mut self, taken: &mut NextEntryBatches, kept: usize, now: Mono) {
        let own = taken.batch.writes();
        // Restart the timeout of the batch's remainder. New writes can join it, and with the old
        // start time they would time out on arrival.
        let batch =
            LocalWriteBatch { since: now, ..taken.batch.split_off(kept).unwrap_or_default() };
        let (mut left, mut inbound) = (kept.saturating_sub(own), Vec::new());
        for mut one in std::mem::take(&mut taken.inbound) {
            if left == 0 {
                inbound.push(one);
                continue;
            }
            inbound.extend((left < one.answers).then(|| one.split_off(left)));
            left -= one.answers;
            taken.inbound.push(one);
        }
        self.inbound_has_priority |= own > 0 && !inbound.is_empty();
        if let Some(first) = inbound.first_mut().filter(|_| kept >= own) {
            first.starts_entry = true;
        }
        self.restore_batches(NextEntryBatches { batch, inbound, ..NextEntryBatches::default() });
        // A batch may need one entry per write. Move the batches of the member that was served last
        // to the back, so that it does not starve the other members.
        let member = taken.inbound.last().map(|one| one.from);
        self.inbound.sort_by_key(|one| Some(one.from) == member);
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
