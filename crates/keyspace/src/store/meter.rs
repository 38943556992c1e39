//! Measures the work of commands as the number of records accessed, and aborts a command that
//! exceeds a limit (`docs/design/event-loop.md`).
//!
//! An aborted command receives [`EngineError::Deferred`] from the engine. The command may already
//! have written part of its result, so limits are set only where writes can be rolled back: after a
//! savepoint or in a dry run.

mod engine;

use std::cell::Cell;
use std::ops::AddAssign;

use quorate_api::command::Cost;
use quorate_api::{Args, Spec};
use quorate_engine::{DeferReason, EngineError};

pub(crate) use self::engine::MeteredEngine;
use crate::layout::space;

/// A record counts once more for each multiple of this size.
const RECORD_BYTES: usize = 2048;
/// A command's share: the work that it may do without counting as excess, as a base plus an amount
/// per argument. That takes about as long as receiving, logging and replying to the command.
const COMMAND_SHARE: u64 = 64;
const ARGUMENT_SHARE: u64 = 16;
/// Under a limit, the most that one command, and all commands together, may spend beyond their
/// shares.
const COMMAND_EXCESS_MAX: u64 = 4 * 1024;
const ENTRY_EXCESS_MAX: u64 = 16 * 1024;
/// A command whose cost is [`Cost::ByArguments`] is never aborted. Its share is `BELIEVED_SHARE`
/// per argument, plus one record per `BELIEVED_BYTES` of arguments; the rest counts as excess.
const BELIEVED_SHARE: u64 = 512;
const BELIEVED_BYTES: usize = 8;

/// Work, in records that were read or written. A large record counts as several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkUnits {
    /// The total work.
    pub records: u64,
    /// The part that is not in proportion to the size of the requests.
    pub excess: u64,
}

impl AddAssign for WorkUnits {
    fn add_assign(&mut self, more: Self) {
        self.records += more.records;
        self.excess += more.excess;
    }
}

#[derive(Debug)]
pub(crate) struct WorkMeter {
    records: Cell<u64>,
    excess: Cell<u64>,
    /// The value of `records` beyond which the current command is aborted.
    records_max: Cell<u64>,
    /// The value of `excess` beyond which commands are aborted, or `None` if work is unlimited.
    excess_max: Cell<Option<u64>>,
    /// The cost class of the current command.
    cost: Cell<Cost>,
    exceeded: Cell<Option<DeferReason>>,
}

impl Default for WorkMeter {
    fn default() -> Self {
        Self {
            records: Cell::new(0),
            excess: Cell::new(0),
            records_max: Cell::new(u64::MAX),
            excess_max: Cell::new(None),
            cost: Cell::new(Cost::ByArguments),
            exceeded: Cell::new(None),
        }
    }
}

fn share(cost: Cost, args: Args<'_>) -> u64 {
    let (count, bytes) = (args.len() as u64, args.payload_bytes());
    if cost == Cost::ByArguments {
        BELIEVED_SHARE * count + (bytes / BELIEVED_BYTES) as u64
    } else {
        COMMAND_SHARE + ARGUMENT_SHARE * count + (bytes / RECORD_BYTES) as u64
    }
}

/// How many records `bytes` count as, besides the record itself.
pub(crate) fn records_in(bytes: usize) -> u64 {
    (bytes / RECORD_BYTES) as u64
}

/// How many records it counts as to skip `skipped` records without reading them.
pub(crate) fn records_to_skip(skipped: usize) -> u64 {
    const SKIPPED_PER_RECORD: usize = 16;
    (skipped / SKIPPED_PER_RECORD) as u64
}

impl WorkMeter {
    /// The work so far.
    pub(crate) fn spent(&self) -> WorkUnits {
        WorkUnits { records: self.records.get(), excess: self.excess.get() }
    }

    /// Returns the work so far, and resets the count. No limit may be in effect.
    pub(crate) fn take(&self) -> WorkUnits {
        WorkUnits { records: self.records.take(), excess: self.excess.take() }
    }

    /// Counts work without checking the limit.
    #[inline]
    pub(crate) fn add(&self, more: WorkUnits) {
        self.records.update(|records| records + more.records);
        self.excess.update(|excess| excess + more.excess);
    }

    /// Makes subsequent commands abort if they take too long for the event loop.
    pub(crate) fn limit_work(&self) {
        self.excess_max.set(Some(self.excess.get() + ENTRY_EXCESS_MAX));
    }

    /// Aborts the current entry if its work is limited, before a step that is known to be long.
    pub(crate) fn require_unlimited(&self) -> Result<(), EngineError> {
        self.excess_max.get().map_or(Ok(()), |_| Err(self.exceed(DeferReason::OverBudget)))
    }

    /// Lifts the limit on work.
    pub(crate) fn lift_limit(&self) {
        self.excess_max.set(None);
        self.exceeded.set(None);
    }

    pub(crate) fn exceeded(&self) -> Option<DeferReason> {
        self.exceeded.get()
    }

    /// Records that a limit was exceeded, and returns the error that aborts the current command.
    #[cold]
    pub(crate) fn exceed(&self, limit: DeferReason) -> EngineError {
        let first = self.exceeded.get().unwrap_or(limit);
        self.exceeded.set(Some(first));
        first.into()
    }

    /// Runs `command` and counts its work. Returns an error if it exceeded a limit, even if
    /// `command` swallowed that error.
    #[inline]
    pub(crate) fn run<T>(
        &self,
        spec: &Spec,
        args: Args<'_>,
        command: impl FnOnce() -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let before = self.begin(spec, args)?;
        let result = command();
        self.end(before, args).and(result)
    }

    /// The first half of [`WorkMeter::run`]; its result is for [`WorkMeter::end`].
    #[inline]
    pub(crate) fn begin(&self, spec: &Spec, args: Args<'_>) -> Result<u64, EngineError> {
        let (cost, records) = (spec.cost(), self.records.get());
        if let Some(excess_max) = self.excess_max.get().filter(|_| cost != Cost::ByArguments) {
            let left = excess_max.checked_sub(self.excess.get());
            let left = left.ok_or_else(|| self.exceed(DeferReason::OverBudget))?;
            self.records_max.set(records + share(cost, args) + left.min(COMMAND_EXCESS_MAX));
        }
        self.cost.set(cost);
        Ok(records)
    }

    /// The second half of `run`: counts the excess, and fails if the command was aborted.
    #[inline]
    pub(crate) fn end(&self, before: u64, args: Args<'_>) -> Result<(), EngineError> {
        let (cost, used) = (self.cost.replace(Cost::ByArguments), self.records.get() - before);
        self.records_max.set(u64::MAX);
        if used > COMMAND_SHARE {
            self.excess.update(|excess| excess + used.saturating_sub(share(cost, args)));
        }
        self.exceeded.get().map_or(Ok(()), |limit| Err(limit.into()))
    }

    /// How many more records the current command may spend.
    pub(crate) fn records_left(&self) -> u64 {
        self.records_max.get().saturating_sub(self.records.get())
    }

    /// Counts work that is about to be done, unless that exceeds the limit.
    #[inline]
    pub(crate) fn spend(&self, records: u64) -> Result<(), EngineError> {
        let total = self.records.get() + records;
        if total > self.records_max.get() {
            return Err(self.exceed(DeferReason::OverBudget));
        }
        self.records.set(total);
        Ok(())
    }

    /// Counts a write of `bytes`. The bytes are already copied, so their size never aborts this
    /// write, and can only cause later work to be refused.
    #[inline]
    fn spend_write(&self, bytes: usize) -> Result<(), EngineError> {
        self.spend(1)?;
        self.records.update(|records| records + records_in(bytes));
        Ok(())
    }

    /// The extra work, in records, that the current command is charged for a value of `bytes` at
    /// `key`.
    #[inline]
    pub(crate) fn weight(&self, key: &[u8], bytes: usize) -> u64 {
        match self.cost.get() {
            Cost::ByArguments => 0,
            // Such a command works on only part of a string, and its writes are counted separately.
            Cost::ByValues if key.first() == Some(&space::META) => 0,
            _ => records_in(bytes),
        }
    }
}

#[cfg(test)]
mod tests;
