//! The state of long entries that are applied off the loop.

use std::collections::VecDeque;

use quorate_consensus::Committed;

use crate::apply::error::ApplyError;
use crate::apply::machine::{Machine, Owner, Told};

/// The machine, and the result of the entry.
pub(crate) struct Returned {
    pub(super) machine: Machine,
    pub(super) entry: Committed,
    pub(super) answers: Vec<(Owner, Told)>,
    pub(super) applied: Result<(), ApplyError>,
}

/// The entry on the lane, and those that wait for it.
#[derive(Default)]
pub(crate) struct LongEntries {
    /// The entry on the lane. It changes or is cleared if the machine is replaced meanwhile.
    pub(super) under_way: Option<Committed>,
    pub(super) queue: VecDeque<Committed>,
    pub(super) queued_bytes: usize,
}

impl LongEntries {
    /// That entry, and those that wait here behind it.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &Committed> {
        self.under_way.iter().chain(&self.queue)
    }

    /// True while an entry is applied there.
    pub(crate) fn is_busy(&self) -> bool {
        self.under_way.is_some()
    }
}
