//! Committed entries that wait to be applied, and their read sets.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::limits::DATABASES;
use quorate_consensus::{Committed, Index};
use quorate_engine::Prefetch;

/// What an entry looks at.
#[derive(Default)]
pub(super) struct ReadSet {
    /// Its records, while the databases lie like this.
    pub(super) needs: Vec<Prefetch>,
    pub(super) placement: [u32; DATABASES as usize],
    pub(super) housekeep: Option<Housekeep>,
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
pub(super) struct Waiting {
    pub(super) entry: Committed,
    pub(super) read_set: ReadSet,
    /// Its housekeeping was tried out on the state that it will find.
    pub(super) rehearsed: bool,
    /// What it needs can't be read: applying it will say why.
    pub(super) unreadable: bool,
}

/// See the file's head.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(super) entries: VecDeque<Waiting>,
    pub(super) bytes: usize,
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
