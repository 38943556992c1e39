//! Queues committed entries in log order until they can be applied.
//!
//! ```text
//!   the first entry is ready       ─► it is applied on the event loop
//!   its records are on the disk    ─► it waits until they are fetched         prefetch
//!   it is long                     ─► it is applied on a worker thread        long_entries
//! ```
//!
//! To reads, a queued entry looks as if it had been committed a moment later.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_consensus::{CommittedEntry, Index, ResourceShare};
use quorate_env::Mono;

use crate::commands::apply::prefetch::ReadSet;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::cleaning::CleanupScheduler;
use crate::context::disk_state::{DiskState, ENGINE_STALLED_AFTER};
use crate::context::local::ReplicaContext;
use crate::state::machine::{ApplyOutput, ReplyDestination, bytes_of};

/// While the queue holds more than this many bytes, the Raft group takes no new entries: appends
/// are dropped, and proposals wait.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Waiting entries are applied in steps of this many bytes, or of one entry. Heartbeats are sent
/// between the steps.
const STEP_BYTES: usize = 256 * 1024;
/// Above this queue size, entries are applied without waiting for their records to be prefetched.
/// The log may be this large at startup.
const BYTES_FORCED: usize = 128 * 1024 * 1024;

/// A committed entry that is not applied yet.
pub(crate) struct QueuedEntry {
    pub(crate) entry: CommittedEntry,
    /// The records to prefetch for the entry. `None` if the engine has all records in memory.
    pub(super) read_set: Option<ReadSet>,
}

#[derive(Default)]
pub(crate) struct ApplyQueue {
    /// The entry that a worker thread is applying. It precedes all queued entries.
    pub(crate) on_lane: Option<CommittedEntry>,
    pub(crate) entries: VecDeque<QueuedEntry>,
    pub(crate) bytes: usize,
    /// This replica's share of [`BYTES_MAX`].
    bytes_max: usize,
    /// The read sets of proposed entries whose records are prefetched before they commit, by index.
    pub(super) early: BTreeMap<Index, ReadSet>,
    /// The queue or the engine is full, so the Raft group accepts no more entries.
    crowded: bool,
    /// Since when the engine has had no space for writes. `stall_is_told` is true once that stall
    /// has been logged.
    no_space_since: Option<Mono>,
    stall_is_told: bool,
    /// Reused memory for the answers of an entry that may be rolled back.
    pub(crate) answers: Vec<(ReplyDestination, ApplyOutput)>,
}

impl ApplyQueue {
    pub(crate) fn new(share: ResourceShare) -> Self {
        Self { bytes_max: share.of(BYTES_MAX), ..Self::default() }
    }

    pub(crate) fn keep_to(&mut self, share: ResourceShare) {
        self.bytes_max = share.of(BYTES_MAX);
    }

    /// Iterates over the committed entries that are not applied yet, in log order.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &CommittedEntry> {
        self.on_lane.iter().chain(self.entries.iter().map(|waiting| &waiting.entry))
    }

    /// Returns whether a worker thread is applying an entry.
    pub(crate) fn is_busy(&self) -> bool {
        self.on_lane.is_some()
    }

    /// The read set of the first entry that waits.
    fn next_read_set(&self) -> Option<&ReadSet> {
        self.entries.front()?.read_set.as_ref()
    }

    /// Returns whether the queued entries are waiting for an entry on a worker thread, for an
    /// engine flush, or for a dry run that finds the records to prefetch.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_busy() || self.next_read_set().is_some_and(|next| self.crowded || next.has_run)
    }

    /// The entries after `index`, in order.
    pub(crate) fn unapplied_after(&self, index: Index) -> Vec<CommittedEntry> {
        let later = self.unapplied().rev().take_while(|entry| entry.index > index);
        let mut later: Vec<_> = later.cloned().collect();
        later.reverse();
        later
    }

    /// Returns whether the queue is empty. A worker thread may still be applying an entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends a committed entry, and returns the new length of the queue.
    pub(crate) fn push(
        &mut self,
        on: &mut ReplicaContext,
        writes: &PendingWrites,
        entry: CommittedEntry,
    ) -> usize {
        debug_assert!(
            self.unapplied().next_back().is_none_or(|last| last.index.next() == entry.index),
            "committed entries come in order, and once"
        );
        let read_set = self.prefetch(on, writes, &entry);
        self.bytes += bytes_of(&entry);
        self.entries.push_back(QueuedEntry { entry, read_set });
        self.entries.len()
    }

    /// Removes the next entry if it is ready. The current step has applied `step_bytes` so far.
    #[inline]
    pub(crate) fn pop(
        &mut self,
        on: &mut ReplicaContext,
        writes: &PendingWrites,
        cleanup: &mut CleanupScheduler,
        step_bytes: usize,
    ) -> Option<CommittedEntry> {
        if self.is_empty() || self.is_busy() || on.effects.are_pausing() {
            return None;
        }
        let is_forced = self.bytes > BYTES_FORCED && self.next_read_set().is_some();
        let has_time = step_bytes < STEP_BYTES && !on.is_turn_spent();
        // On a full disk no flush completes, but reads must see committed entries, so apply them
        // anyway. There are few such entries, because no new entries are accepted.
        let has_space = || on.machine.has_space() || on.disk_state() == DiskState::Unwritable;
        let is_ready =
            (has_time || is_forced) && has_space() && self.is_next_known(on, writes, cleanup);
        let QueuedEntry { entry, .. } = self.entries.pop_front_if(|_| is_ready || is_forced)?;
        self.bytes -= bytes_of(&entry);
        Some(entry)
    }

    /// True while the log up to `commit` is being replayed after a start, and much of it is queued.
    /// Raft must pause then, or it would read the whole log into memory. Raft does not pause for
    /// new entries: that could cost a leader its leadership, and a member with a full queue rejects
    /// them anyway. Entries that only wait for their records are limited by [`BYTES_FORCED`]
    /// instead.
    pub(crate) fn is_replay_ahead(&self, commit: Index) -> bool {
        self.bytes > self.bytes_max
            && (self.is_busy() || self.next_read_set().is_none())
            && self.unapplied().next_back().is_some_and(|last| last.index < commit)
    }

    /// Tells the Raft group to accept no more entries while this queue or the engine's write buffer
    /// is full, and to resume afterwards.
    pub(crate) fn judge_crowd(&mut self, on: &mut ReplicaContext) {
        let full = !on.machine.has_space();
        self.no_space_since = full.then(|| self.no_space_since.unwrap_or_else(|| on.now()));
        let stalled = self.stalled_for(on);
        if !std::mem::replace(&mut self.stall_is_told, stalled.is_some())
            && let Some(waited) = stalled
        {
            tracing::warn!(
                seconds = waited.as_secs(),
                "the engine takes no writes: what it has in memory does not get to the disk"
            );
        }
        let crowded = full || self.bytes > self.bytes_max;
        if crowded != std::mem::replace(&mut self.crowded, crowded) {
            tracing::debug!(crowded, full, "the engine takes no more writes, or does again");
        }
        if let Some(group) = &mut on.group {
            group.set_crowded(crowded);
        }
    }

    /// Returns how long the engine's write buffer has been full, if that is at least
    /// `ENGINE_STALLED_AFTER`.
    pub(crate) fn stalled_for(&self, on: &ReplicaContext) -> Option<Duration> {
        Some(on.now().since(self.no_space_since?)).filter(|waited| *waited >= ENGINE_STALLED_AFTER)
    }
}
