//! Collects this node's writes in batches, until the batches are proposed or forwarded.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::limits::ENTRY_COMMANDS_MAX;
use quorate_consensus::NodeId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

use super::{LocalWriteBatch, PipelinedReadOrder, SPARE_BYTES_MAX};
use crate::commands::write::group_commit::GroupCommit;
use crate::commands::write::in_flight::InFlightWrites;
use crate::commands::write::origins::WritesPerMember;
use crate::context::service::CommandClass;
use crate::context::session::ReplyHandle;

/// All writes of this node that are not answered yet.
#[derive(Default)]
pub(crate) struct PendingWrites {
    /// The batches that are neither proposed nor forwarded. New writes join the last batch.
    open: VecDeque<LocalWriteBatch>,
    pub(crate) in_flight: InFlightWrites,
    /// How many sequence numbers this node has assigned to forwarded writes.
    numbers_assigned: u64,
    /// Empty buffers that new batches reuse.
    spare: Vec<Vec<u8>>,
    pub(crate) group_commit: GroupCommit,
    /// When this node last received a Raft message from each member.
    pub(crate) heard_at: BTreeMap<NodeId, Mono>,
    /// How many writes this node has forwarded.
    pub(crate) forwarded: u64,
    pub(crate) origins: WritesPerMember,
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
        self.first().map_or(0, |batch| batch.reply_handles.len())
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
        reply_handle: ReplyHandle,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let fits = |batch: &LocalWriteBatch| {
            !batch.is_complete() && batch.commands + commands < ENTRY_COMMANDS_MAX
        };
        if !self.open.back().is_some_and(fits) {
            let parts = self.spare.pop().unwrap_or_default();
            self.open.push_back(LocalWriteBatch {
                parts,
                since: now(),
                ..LocalWriteBatch::default()
            });
        }
        let Some(batch) = self.open.back_mut() else { return };
        batch.push(commands, reply_handle, encode);
    }

    /// Returns whether the newest batch can accept a pipelined read after its last write.
    pub(crate) fn accepts_reads(&self) -> bool {
        if planted::is(PlantedBug::ReadPlacedTooLate) && !self.in_flight.is_empty() {
            return true;
        }
        self.open.back().is_some_and(|batch| !batch.is_complete())
    }

    /// Inserts a pipelined read next to the last write. `keyspace` is `Some` if keys may be on
    /// disk.
    pub(crate) fn place(
        &mut self,
        side: PipelinedReadOrder,
        reply_handle: ReplyHandle,
        part: &[u8],
        keyspace: Option<&Keyspace>,
    ) {
        if planted::is(PlantedBug::ReadPlacedTooLate)
            && self.open.back().is_none_or(LocalWriteBatch::is_complete)
            && let Some(last) = self.in_flight.last_for_planted_bug()
        {
            return last.insert_read(side, reply_handle, part, true);
        }
        // Without a batch, `reply_handle` is dropped, which sends an error to its client.
        let Some(batch) = self.open.back_mut() else { return };
        let keyspace = keyspace.filter(|_| !reply_handle.kind().is_wide());
        let wants_keys =
            keyspace.is_some_and(|keyspace| batch.count_cold_keys(side, part, keyspace));
        batch.insert_read(side, reply_handle, part, wants_keys);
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

    /// Removes the queued writes of the classes for which `fits` returns true.
    pub(crate) fn extract(&mut self, fits: impl Fn(CommandClass) -> bool) -> Vec<LocalWriteBatch> {
        let removed = self.open.iter_mut().filter_map(|batch| batch.extract(&fits)).collect();
        self.open.retain(|batch| !batch.reply_handles.is_empty());
        removed
    }

    /// Puts the most recently removed batch back at the front of the queue.
    pub(crate) fn restore(&mut self, batch: LocalWriteBatch) {
        debug_assert!(batch.writes() > 0, "no entry is made for reads alone");
        debug_assert_eq!(batch.moved_bytes, 0, "an entry still owns the writes of this batch");
        self.open.push_front(batch);
    }

    /// Assigns sequence numbers to the writes of a batch to forward, and returns the first number.
    pub(crate) fn assign_numbers(&mut self, epoch: u64, batch: &LocalWriteBatch) -> u64 {
        let first = self.numbers_assigned + 1;
        self.numbers_assigned += batch.writes() as u64;
        // The epoch keeps a restarted node from mistaking earlier batches for its new batches.
        epoch.wrapping_add(first)
    }

    /// Returns whether this process, rather than an earlier one, has assigned `number`.
    pub(crate) fn has_assigned(&self, epoch: u64, number: u64) -> bool {
        number.wrapping_sub(epoch) <= self.numbers_assigned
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
