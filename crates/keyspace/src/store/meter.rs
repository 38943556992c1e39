//! Counts the work of commands, in records, and ends a command that exceeds a limit
//! (`docs/decisions/0031`).
//!
//! A command that is ended gets [`EngineError::Deferred`] from the engine. It may have written a
//! part of its result, so limits are set only where that can be taken back: after a savepoint, or
//! in a dry run.

mod engine;

use std::cell::Cell;
use std::ops::AddAssign;

use quorate_api::command::Cost;
use quorate_api::{Args, Spec};
use quorate_engine::{Deferral, EngineError};

pub(crate) use self::engine::Metered;
use crate::layout::space;

/// Bytes of a record that count as one more.
const RECORD_BYTES: usize = 2048;
/// What each command may spend, and what it may spend more for each of its arguments. That takes
/// about as long as receiving, logging and answering it.
const COMMAND_SHARE: u64 = 64;
const ARGUMENT_SHARE: u64 = 16;
/// Under a limit, one command may spend this much beyond its share, and all commands together that
/// much.
const COMMAND_EXCESS_MAX: u64 = 4 * 1024;
const ENTRY_EXCESS_MAX: u64 = 16 * 1024;
/// A command whose cost is [`Cost::ByArguments`] is never ended. It counts as excess if it spends
/// more than this for each argument, or more than a record for so many bytes of them.
const BELIEVED_SHARE: u64 = 512;
const BELIEVED_BYTES: usize = 8;

/// Work, in records that were read or written. A large record counts as several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    /// All of it.
    pub records: u64,
    /// The part that is not in proportion to the size of the requests.
    pub excess: u64,
}

impl AddAssign for Spent {
    fn add_assign(&mut self, more: Self) {
        self.records += more.records;
        self.excess += more.excess;
    }
}

#[derive(Debug)]
pub(crate) struct Meter {
    records: Cell<u64>,
    excess: Cell<u64>,
    /// The value of `records` beyond which the present command is ended.
    records_max: Cell<u64>,
    /// The value of `excess` beyond which commands are ended; `None`: work has no limit.
    excess_max: Cell<Option<u64>>,
    /// Of the present command.
    cost: Cell<Cost>,
    exceeded: Cell<Option<Deferral>>,
}

impl Default for Meter {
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

impl Meter {
    /// The work so far.
    pub(crate) fn spent(&self) -> Spent {
        Spent { records: self.records.get(), excess: self.excess.get() }
    }

    /// The same; counting begins again. No limit may be in force.
    pub(crate) fn take(&self) -> Spent {
        Spent { records: self.records.take(), excess: self.excess.take() }
    }

    /// Counts work that no command is ended for.
    #[inline]
    pub(crate) fn add(&self, more: Spent) {
        self.records.update(|records| records + more.records);
        self.excess.update(|excess| excess + more.excess);
    }

    /// From now on, commands are ended that take too long for the loop.
    pub(crate) fn limit_work(&self) {
        self.excess_max.set(Some(self.excess.get() + ENTRY_EXCESS_MAX));
    }

    /// No command is ended for its work any more.
    pub(crate) fn lift_limit(&self) {
        self.excess_max.set(None);
        self.exceeded.set(None);
    }

    pub(crate) fn exceeded(&self) -> Option<Deferral> {
        self.exceeded.get()
    }

    /// Ends the present command.
    #[cold]
    pub(crate) fn exceed(&self, limit: Deferral) -> EngineError {
        let first = self.exceeded.get().unwrap_or(limit);
        self.exceeded.set(Some(first));
        first.into()
    }

    /// Counts `command`. Its result is an error if it was ended, whatever it has made of that.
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

    /// The first half of [`Meter::run`]; its result is for [`Meter::end`].
    #[inline]
    pub(crate) fn begin(&self, spec: &Spec, args: Args<'_>) -> Result<u64, EngineError> {
        let (cost, records) = (spec.cost(), self.records.get());
        if let Some(excess_max) = self.excess_max.get().filter(|_| cost != Cost::ByArguments) {
            let left = excess_max.checked_sub(self.excess.get());
            let left = left.ok_or_else(|| self.exceed(Deferral::OverBudget))?;
            self.records_max.set(records + share(cost, args) + left.min(COMMAND_EXCESS_MAX));
        }
        self.cost.set(cost);
        Ok(records)
    }

    /// The second half.
    #[inline]
    pub(crate) fn end(&self, before: u64, args: Args<'_>) -> Result<(), EngineError> {
        let (cost, used) = (self.cost.replace(Cost::ByArguments), self.records.get() - before);
        self.records_max.set(u64::MAX);
        if used > COMMAND_SHARE {
            self.excess.update(|excess| excess + used.saturating_sub(share(cost, args)));
        }
        self.exceeded.get().map_or(Ok(()), |limit| Err(limit.into()))
    }

    /// Counts work that is about to be done, unless that exceeds the limit.
    #[inline]
    pub(crate) fn spend(&self, records: u64) -> Result<(), EngineError> {
        let total = self.records.get() + records;
        if total > self.records_max.get() {
            return Err(self.exceed(Deferral::OverBudget));
        }
        self.records.set(total);
        Ok(())
    }

    /// Counts the write of `bytes`. They are copied already, so only later work is refused for
    /// them.
    #[inline]
    fn spend_write(&self, bytes: usize) -> Result<(), EngineError> {
        self.spend(1)?;
        self.records.update(|records| records + records_in(bytes));
        Ok(())
    }

    /// What the present command may do with the `bytes` that it has found at `key`, in records.
    #[inline]
    pub(crate) fn weight(&self, key: &[u8], bytes: usize) -> u64 {
        match self.cost.get() {
            Cost::ByArguments => 0,
            // It works on a part of a string, and what it writes is counted.
            Cost::ByValues if key.first() == Some(&space::META) => 0,
            _ => records_in(bytes),
        }
    }
}

#[cfg(test)]
mod tests;
