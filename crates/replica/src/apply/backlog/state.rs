//! Committed entries that wait to be applied, and their read sets.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::limits::DATABASES;
use quorate_consensus::{Committed, Index};
use quorate_engine::Prefetch;

/// The records that an entry reads.
#[derive(Default)]
pub(super) struct ReadSet {
    /// Its records, valid until the databases are swapped or flushed.
    pub(super) needs: Vec<Prefetch>,
    pub(super) placement: [u32; DATABASES as usize],
    pub(super) housekeep: Option<Housekeep>,
    /// It may read elements of collections, which `needs` does not name.
    pub(super) has_elements: bool,
    /// Jobs that fetch for it.
    pub(super) fetching: usize,
}

/// The stamp and the bounds of a round of housekeeping.
#[derive(Clone, Copy)]
pub(super) struct Housekeep {
    pub(super) stamp_ms: u64,
    pub(super) expire_max: usize,
    pub(super) clear_max: usize,
}

/// A committed entry that is not applied.
pub(super) struct WaitingEntry {
    pub(super) entry: Committed,
    pub(super) read_set: ReadSet,
    /// It was tried out on the state that it will find.
    pub(super) rehearsed: bool,
    /// Its records can't be read. Applying it will report the error.
    pub(super) unreadable: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(super) entries: VecDeque<WaitingEntry>,
    pub(in crate::apply) bytes: usize,
    /// Proposals whose keys are being fetched.
    pub(super) early: BTreeMap<Index, ReadSet>,
    pub(super) crowded: bool,
}

impl Backlog {
    /// The entries, in order.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &Committed> {
        self.entries.iter().map(|waiting| &waiting.entry)
    }
}
