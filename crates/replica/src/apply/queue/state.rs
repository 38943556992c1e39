//! Committed entries that wait to be applied, and their read sets.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::limits::DATABASES;
use quorate_consensus::{Committed, Index};
use quorate_engine::Prefetch;

use crate::apply::machine::{Owner, Told};

/// The records that an entry reads.
#[derive(Default)]
pub(in crate::apply) struct ReadSet {
    /// Its records, valid until the databases are swapped or flushed.
    pub(in crate::apply) needs: Vec<Prefetch>,
    pub(in crate::apply) placement: [u32; DATABASES as usize],
    pub(in crate::apply) housekeep: Option<Housekeep>,
    /// It may read elements of collections, which `needs` does not name.
    pub(in crate::apply) has_elements: bool,
    /// Jobs that fetch for it.
    pub(in crate::apply) fetching: usize,
    /// The entry was tried out on the state that it will find.
    pub(in crate::apply) rehearsed: bool,
    /// Its records can't be read. Applying it will report the error.
    pub(in crate::apply) unreadable: bool,
}

/// The stamp and the bounds of a round of housekeeping.
#[derive(Clone, Copy)]
pub(in crate::apply) struct Housekeep {
    pub(in crate::apply) timestamp_ms: u64,
    pub(in crate::apply) expire_max: usize,
    pub(in crate::apply) clear_max: usize,
}

/// A committed entry that is not applied.
pub(in crate::apply) struct WaitingEntry {
    pub(in crate::apply) entry: Committed,
    /// `None` if the engine has all records in memory.
    pub(in crate::apply) read_set: Option<ReadSet>,
}

/// See [`super`].
#[derive(Default)]
pub(crate) struct ApplyQueue {
    /// The entry that is applied on the lane. It comes before all that wait.
    pub(in crate::apply) on_lane: Option<Committed>,
    pub(in crate::apply) entries: VecDeque<WaitingEntry>,
    pub(in crate::apply) bytes: usize,
    /// Proposals whose keys are being fetched.
    pub(in crate::apply) early: BTreeMap<Index, ReadSet>,
    /// The group accepts no more entries.
    pub(in crate::apply) crowded: bool,
    /// Reused memory for the answers of an entry that may be rolled back.
    pub(in crate::apply) answers: Vec<(Owner, Told)>,
}

impl ApplyQueue {
    /// The entries, in order.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &Committed> {
        self.on_lane.iter().chain(self.entries.iter().map(|waiting| &waiting.entry))
    }

    /// True while an entry is applied on the lane.
    pub(crate) fn is_busy(&self) -> bool {
        self.on_lane.is_some()
    }

    /// The read set of the first entry that waits.
    pub(in crate::apply) fn next_read_set(&self) -> Option<&ReadSet> {
        self.entries.front()?.read_set.as_ref()
    }

    /// True when the entries wait for a long one, a flush or a rehearsal.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_busy() || self.next_read_set().is_some_and(|next| self.crowded || next.rehearsed)
    }
}
