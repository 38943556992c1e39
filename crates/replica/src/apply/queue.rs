//! Committed entries that are not applied yet, in order.
//!
//! ```text
//!   the first entry is ready       ─► it is applied on the loop
//!   its records are on the disk    ─► it waits until they are fetched         prefetch
//!   it is long                     ─► it is applied on a lane                 long_entries
//! ```
//!
//! For reads, an entry that waits seems to be committed a moment later.

pub(crate) mod state;

use quorate_consensus::{Body, Committed};

use self::state::WaitingEntry;
use crate::replica::{Replica, Stop};

/// Above this size the queue takes no new entries: appends are dropped, and proposals wait.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Waiting entries are applied in steps of this many bytes, or of one entry. Heartbeats go between
/// the steps.
const STEP_BYTES: usize = 256 * 1024;
/// Beyond this they don't wait for their records: at a start, the log may hold many.
const BYTES_FORCED: usize = 128 * 1024 * 1024;

/// The memory that a waiting entry takes.
pub(super) fn bytes_of(entry: &Committed) -> usize {
    match &entry.body {
        Body::Normal(bytes) => bytes.len(),
        Body::Empty | Body::Change { .. } => 0,
    }
}

impl Replica {
    /// Applies a committed entry, now or when its turn has come.
    pub(super) fn take_committed(&mut self, entry: Committed) -> Result<(), Stop> {
        let (read_set, queue) = (self.prefetch(&entry), &mut self.apply_queue);
        debug_assert!(
            queue.unapplied().next_back().is_none_or(|last| last.index.next() == entry.index),
            "committed entries come in order, and once"
        );
        queue.bytes += bytes_of(&entry);
        queue.entries.push_back(WaitingEntry { entry, read_set });
        if queue.entries.len() == 1 {
            self.apply_queued()?;
        }
        Ok(())
    }

    /// Applies one step of the entries that need not wait any more. True if there were any.
    pub fn apply_queued(&mut self) -> Result<bool, Stop> {
        if self.apply_queue.entries.is_empty() {
            return Ok(false);
        }
        let (mut any, mut bytes) = (false, 0);
        while !self.apply_queue.is_busy() && !self.effects.are_pausing() {
            let queue = &self.apply_queue;
            let is_forced = queue.bytes > BYTES_FORCED && queue.next_read_set().is_some();
            let has_time = bytes < STEP_BYTES && !self.is_turn_spent();
            let is_ready =
                (has_time || is_forced) && self.takes_committed() && self.is_next_known();
            let next = self.apply_queue.entries.pop_front_if(|_| is_ready || is_forced);
            let Some(WaitingEntry { entry, .. }) = next else { break };
            self.apply_queue.bytes -= bytes_of(&entry);
            (any, bytes) = (true, bytes + bytes_of(&entry));
            self.storage.note_configuration(&entry);
            self.apply_next(entry)?;
            self.machine.keyspace_mut().release();
            self.start_engine_work();
        }
        self.judge_crowd();
        Ok(any)
    }

    /// True after a start while much of the log waits to be applied. Raft must stand still then,
    /// or it would read the whole log into memory. New entries need no such pause, which could cost
    /// a leader its lead: a crowded member refuses them. [`BYTES_FORCED`] limits entries that only
    /// wait for their records.
    pub(super) fn is_replay_ahead(&self) -> bool {
        let queue = &self.apply_queue;
        queue.bytes > BYTES_MAX
            && (queue.is_busy() || queue.next_read_set().is_none())
            && queue
                .unapplied()
                .next_back()
                .is_some_and(|last| last.index < self.found_state.0.commit)
    }

    /// Whether the engine takes committed entries now, or a flush must end first.
    ///
    /// On a full disk no flush ends, but reads must see committed entries, so the engine takes them
    /// anyway. They are few, because no new ones are accepted, and they are in memory already.
    fn takes_committed(&self) -> bool {
        self.machine.has_space() || self.machine.keyspace().engine().stats().disk_full
    }

    /// Tells the group whether it may accept more entries.
    pub(crate) fn judge_crowd(&mut self) {
        let full = !self.machine.has_space();
        if full {
            let now = self.now();
            self.storage.note_no_space(now);
        } else {
            self.storage.note_space();
        }
        let crowded = full || self.apply_queue.bytes > BYTES_MAX;
        if crowded != std::mem::replace(&mut self.apply_queue.crowded, crowded) {
            tracing::debug!(crowded, full, "the engine takes no more writes, or does again");
        }
        if let Some(group) = &mut self.group {
            group.set_crowded(crowded);
        }
    }
}
