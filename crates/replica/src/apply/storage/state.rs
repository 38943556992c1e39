//! What is under way on the lanes of the engine.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_consensus::{Body, Committed, Configuration, Index};
use quorate_env::Mono;

use crate::apply::machine::Machine;
use crate::read::long_reads::state::LongReads;
use crate::read::reads::ReadBatch;
use crate::session::Waiter;

/// A flush, and the step of compaction that it may wait for, take seconds on a slow disk.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Default)]
pub(crate) struct Storage {
    /// The engine may wait for a device.
    blocks: bool,
    pub(crate) long_reads: LongReads,
    /// Reads on the lanes, by number.
    pub(super) cold: BTreeMap<u64, ReadBatch>,
    pub(super) next_cold: u64,
    /// A lane looks whether housekeeping is due.
    pub(super) asking_due: bool,
    /// When the last check found no housekeeping due.
    pub(super) not_due_at: Option<Mono>,
    /// The configurations after each change of members, back to the durable index.
    pub(super) configurations: VecDeque<(Index, Configuration)>,
    pub(super) durable: Index,
    /// The applied index at the last request for a flush.
    pub(super) checkpoint: Index,
    pub(super) retry_at: Mono,
    /// When the engine was last asked to tidy up.
    pub(super) tidied_at: Option<Mono>,
    /// Since when the engine has no space.
    no_space_since: Option<Mono>,
    /// That was said.
    pub(super) stall_is_told: bool,
    pub(crate) cold_reads: u64,
}

impl Storage {
    /// For the engine of `machine`.
    pub(crate) fn new(machine: &Machine) -> Self {
        let engine = machine.keyspace().engine();
        let durable = Index(engine.durable_applied());
        Self { blocks: engine.background().is_some(), durable, ..Self::default() }
    }

    /// Remembers a change of members in `entry` until the engine has made it durable.
    pub(in crate::apply) fn note_configuration(&mut self, entry: &Committed) {
        if let Body::Change { configuration, .. } = &entry.body
            && self.blocks
        {
            self.configurations.push_back((entry.index, configuration.clone()));
        }
    }

    /// The engine has space.
    pub(crate) fn note_space(&mut self) {
        (self.no_space_since, self.stall_is_told) = (None, false);
    }

    /// The engine has no space at `now`.
    pub(crate) fn note_no_space(&mut self, now: Mono) {
        self.no_space_since.get_or_insert(now);
    }

    /// How long the engine has had no space, if that is longer than flushes take.
    pub(crate) fn stalled_for(&self, now: Mono) -> Option<Duration> {
        self.no_space_since.map(|since| now.since(since)).filter(|waited| *waited >= STALLED_AFTER)
    }

    /// True when the engine may wait for a device.
    pub(crate) fn blocks(&self) -> bool {
        self.blocks
    }

    /// Takes the reads on lanes that have timed out. `overdue` gets their start, and whether they
    /// are long reads.
    pub(crate) fn take_cold(&mut self, overdue: impl Fn(Mono, bool) -> bool) -> Vec<ReadBatch> {
        let is_late = |(number, batch): &(&u64, &ReadBatch)| {
            overdue(batch.since, self.long_reads.is_under_way(**number))
        };
        let late: Vec<_> = self.cold.iter().filter(is_late).map(|(number, _)| *number).collect();
        late.iter().filter_map(|id| self.cold.remove(id)).collect()
    }

    /// True for a read on a lane whose client still waits for it.
    pub(crate) fn is_awaited(&self, number: u64) -> bool {
        let waiters = self.cold.get(&number).map(|batch| &batch.waiters);
        waiters.is_some_and(|waiters| !waiters.iter().all(Waiter::is_abandoned))
    }

    /// Bytes of reads on the lanes.
    pub(crate) fn cold_bytes(&self) -> usize {
        let on_lanes: usize = self.cold.values().map(|batch| batch.parts.len()).sum();
        on_lanes + self.long_reads.bytes()
    }
}
