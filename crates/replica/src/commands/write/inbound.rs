//! Queues the batches that followers have forwarded to the leader, and selects the batches of the
//! leader's next entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::limits::{
    COMMAND_BYTES_MAX, ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX, PENDING_BYTES_MAX,
    UNSTAGED_COMMANDS_MAX,
};
use quorate_consensus::NodeId;
use quorate_env::Mono;

use crate::commands::tickets::queue::{ATTEMPTS_MAX, BlockedRetryBatch};
use crate::commands::write::batch::{BatchFromFollower, NextEntryBatches, PendingWrites};
use crate::context::local::ReplicaContext;
use crate::encoding::entry::{self, WorkEstimate};
use crate::encoding::frames::ForwardRefusal;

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
const BATCH_COMMANDS_MAX: usize = ENTRY_BYTES_TARGET / COMMAND_BYTES_MIN + UNSTAGED_COMMANDS_MAX;
// An entry with more than `ENTRY_COMMANDS_MAX` commands would stop every replica permanently.
const _: () = assert!(BATCH_COMMANDS_MAX < INBOUND_BYTES_MAX / COMMAND_BYTES_MIN);
const _: () = assert!(
    BATCH_COMMANDS_MAX + INBOUND_BYTES_MAX / COMMAND_BYTES_MIN + ATTEMPTS_MAX < ENTRY_COMMANDS_MAX
);

/// The batches that followers have forwarded to this leader, until they are proposed.
#[derive(Default)]
pub(crate) struct FollowerBatches {
    batches: Vec<BatchFromFollower>,
    /// The total size of `batches`.
    bytes: usize,
    /// The sequence number of the last batch accepted from each member. A batch that arrives later
    /// with a lower number is rejected.
    last_accepted: BTreeMap<NodeId, u64>,
    /// The last entry had no space for the forwarded batches, so they take priority in the next
    /// one.
    has_priority: bool,
}

/// Returns the maximum size of the forwarded writes queued on a leader. Each member's admission
/// window normally keeps the queue far smaller, but a member admits more writes when its earlier
/// writes time out.
fn bytes_max(max_memory_bytes: u64) -> usize {
    let share = usize::try_from(max_memory_bytes / 2).unwrap_or(usize::MAX);
    share.clamp(2 * COMMAND_BYTES_MAX, PENDING_BYTES_MAX)
}

fn bytes_of(batches: &[BatchFromFollower]) -> usize {
    batches.iter().map(|one| one.parts.len()).sum()
}

impl FollowerBatches {
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Validates and queues a batch of the member `from`, whose first write has `number`.
    pub(crate) fn receive(
        &mut self,
        on: &ReplicaContext,
        from: NodeId,
        number: u64,
        parts: Bytes,
    ) -> Result<(), ForwardRefusal> {
        let (answers, work) = entry::check_forwarded(&parts).map_err(|error| {
            tracing::warn!(from = from.0, %error, "malformed batch from a member");
            ForwardRefusal::Unusable
        })?;
        // Reject the batch of a member that needs a snapshot. A member gets the reply to a write by
        // applying its entry, and the snapshot would skip that entry.
        if !on.group().is_some_and(|group| group.is_in_log(from)) {
            return Err(ForwardRefusal::NeedsSnapshot);
        }
        if self.bytes > bytes_max(on.settings.live.max_memory_bytes) {
            return Err(ForwardRefusal::Busy);
        }
        on.count_arguments(work.args);
        self.accept(BatchFromFollower { from, number, answers, work, parts, starts_entry: false })
    }

    /// Queues a batch, unless it is a duplicate or arrives after a later batch of the same member.
    pub(super) fn accept(&mut self, batch: BatchFromFollower) -> Result<(), ForwardRefusal> {
        // A number less than this far behind the last one is a duplicate or late. The numbers of a
        // member that has restarted are further away.
        const NEAR: u64 = 1 << 31;
        let (from, number) = (batch.from, batch.number);
        if self.last_accepted.get(&from).is_some_and(|last| last.wrapping_sub(number) < NEAR) {
            return Err(ForwardRefusal::Unusable);
        }
        self.last_accepted.insert(from, number);
        self.bytes += batch.parts.len();
        self.batches.push(batch);
        Ok(())
    }

    /// Returns the number of queued writes.
    pub(crate) fn writes(&self) -> usize {
        self.batches.iter().map(|one| one.answers).sum()
    }

    /// Returns the sender and sequence number of each batch.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.batches.iter().map(|one| (one.from, one.number))
    }

    pub(crate) fn take_all(&mut self) -> Vec<BatchFromFollower> {
        self.bytes = 0;
        std::mem::take(&mut self.batches)
    }

    /// Removes the batches that may grow the data, each as a whole.
    pub(crate) fn take_growing(&mut self) -> Vec<BatchFromFollower> {
        let grows = |one: &mut BatchFromFollower| {
            entry::requests(&one.parts).any(|(_, part)| part.needs_free_space())
        };
        let growing: Vec<_> = self.batches.extract_if(.., grows).collect();
        self.bytes -= bytes_of(&growing);
        growing
    }
}

/// The leader's unproposed writes: those of its own clients, and those of its followers.
pub(crate) struct LeaderQueue<'a> {
    pub(crate) own: &'a mut PendingWrites,
    pub(crate) inbound: &'a mut FollowerBatches,
}

impl<'a> LeaderQueue<'a> {
    pub(crate) fn new(own: &'a mut PendingWrites, inbound: &'a mut FollowerBatches) -> Self {
        Self { own, inbound }
    }

    pub(crate) fn has_any(&self) -> bool {
        self.own.has_open() || !self.inbound.is_empty()
    }

    /// Iterates over the encoded requests and the estimated work of each batch of the next entry.
    fn next_batches(&self) -> impl Iterator<Item = (&[u8], WorkEstimate)> {
        let (takes_own, count) = self.choose_next();
        let own = self.own.first().filter(|_| takes_own).map(|batch| (&*batch.parts, batch.work));
        let inbound = self.inbound.batches.iter().take(count);
        own.into_iter().chain(inbound.map(|one| (&*one.parts, one.work)))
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

    /// True if this node's oldest unsent batch or any batch from another member contains a script.
    pub(crate) fn next_has_scripts(&self) -> bool {
        self.own.first().is_some_and(|batch| batch.work.scripts > 0)
            || self.inbound.batches.iter().any(|one| one.work.scripts > 0)
    }

    /// Returns whether the next entry includes this node's oldest batch, and how many forwarded
    /// batches it includes.
    fn choose_next(&self) -> (bool, usize) {
        let FollowerBatches { batches, has_priority, .. } = &*self.inbound;
        let own = self.own.first().map_or(0, |batch| batch.parts.len());
        let first = batches.first().map_or(0, |one| one.parts.len());
        let starts_entry = batches.first().is_some_and(|one| one.starts_entry);
        // If local and forwarded batches don't both fit, they alternate, so neither waits for long.
        let takes_own = !has_priority || first == 0;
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
        (takes_own, batches.iter().enumerate().take_while(fits).count())
    }

    /// Removes the local and forwarded batches for the next entry. Returns `None` if none is
    /// queued.
    pub(crate) fn take_next(&mut self) -> Option<NextEntryBatches> {
        if !self.has_any() {
            return None;
        }
        let (takes_own, count) = self.choose_next();
        self.inbound.has_priority = count == 0 && !self.inbound.is_empty();
        let batch = if takes_own { self.own.pop() } else { None }.unwrap_or_default();
        let inbound: Vec<_> = self.inbound.batches.drain(..count).collect();
        self.inbound.bytes -= bytes_of(&inbound);
        Some(NextEntryBatches { attempts: BlockedRetryBatch::default(), batch, inbound })
    }

    /// Returns the batches of an entry that was not proposed to the front of their queues.
    pub(crate) fn restore(&mut self, taken: NextEntryBatches) {
        let NextEntryBatches { batch, inbound, .. } = taken;
        if !batch.reply_handles.is_empty() {
            self.own.restore(batch);
        }
        self.inbound.bytes += bytes_of(&inbound);
        self.inbound.batches.splice(..0, inbound);
    }

    /// Requeues the writes of `taken` after the first `kept`, because the entry was cut short
    /// there.
    pub(crate) fn restore_after(&mut self, taken: &mut NextEntryBatches, kept: usize, now: Mono) {
        let own = taken.batch.writes();
        let mut batch = taken.batch.split_off(kept).unwrap_or_default();
        // Restart the timeout of the batch's remainder. New writes can join it, and with the old
        // start time they would time out on arrival.
        batch.since = now;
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
        self.inbound.has_priority |= own > 0 && !inbound.is_empty();
        if let Some(first) = inbound.first_mut().filter(|_| kept >= own) {
            first.starts_entry = true;
        }
        self.restore(NextEntryBatches { batch, inbound, ..NextEntryBatches::default() });
        // A batch may need one entry per write. Move the batches of the member that was served last
        // to the back, so that it does not starve the other members.
        let member = taken.inbound.last().map(|one| one.from);
        self.inbound.batches.sort_by_key(|one| Some(one.from) == member);
    }
}
