//! The state of long entries that are applied off the loop.

use std::collections::VecDeque;

use quorate_consensus::Committed;
use quorate_env::{Lane, Tasks};

use crate::apply::error::ApplyError;
use crate::apply::machine::{Machine, Owner, Told};

/// The machine, and the result of the entry.
pub(crate) struct Returned {
    pub(super) machine: Machine,
    pub(super) entry: Committed,
    pub(super) answers: Vec<(Owner, Told)>,
    pub(super) applied: Result<(), ApplyError>,
}

/// The lane, and what waits for it.
pub(crate) struct LongEntries {
    pub(super) lane: Box<dyn Lane>,
    /// The entry on the lane. It changes or is cleared if the machine is replaced meanwhile.
    pub(super) under_way: Option<Committed>,
    pub(super) queue: VecDeque<Committed>,
    pub(super) queued_bytes: usize,
}

impl LongEntries {
    pub(crate) fn new(tasks: &dyn Tasks) -> Self {
        let lane = tasks.lane("long-entries");
        Self { lane, under_way: None, queue: VecDeque::new(), queued_bytes: 0 }
    }

    /// That entry, and those that wait here behind it.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &Committed> {
        self.under_way.iter().chain(&self.queue)
    }

    /// True while an entry is applied there.
    pub(crate) fn is_busy(&self) -> bool {
        self.under_way.is_some()
    }
}
