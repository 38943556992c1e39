//! Limits how long scripts may run on the event loop. A script that exceeds the limit restarts on a
//! worker thread.

use std::time::Duration;

use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::{Clock, Mono};
use quorate_keyspace::Keyspace;
use quorate_script::StopReason;

/// The work, in records, that is charged each time Lua checks whether the script may continue.
/// `CALL_RECORDS` is charged for each command call, on top of the command's own work.
pub(crate) const QUESTION_RECORDS: u64 = 128;
pub(crate) const CALL_RECORDS: u64 = 8;

/// The work limit for one script, in records.
const SCRIPT_RECORDS_MAX: u64 = 16 * 1024;
/// The leader adds no further script to an entry once its scripts have done this much work, in
/// records.
pub(crate) const ENTRY_RECORDS: u64 = 128 * 1024;
/// The work limit for all scripts of an entry, or all read-only scripts of an event loop iteration.
pub(crate) const RECORDS_MAX: u64 = 2 * ENTRY_RECORDS;

/// The time limit for scripts on the event loop, in case they are slower than their counted work
/// suggests. It is far below the election timeout. A shorter limit would move scripts to a worker
/// thread only because the event loop had to wait for a CPU.
pub(crate) const TIME_MAX: Duration = Duration::from_millis(50);

/// The budget of one script on the event loop.
pub(crate) struct ScriptBudget<'a> {
    clock: &'a dyn Clock,
    records_max: u64,
    until: Mono,
    /// True after Lua's first check of whether the script may continue.
    was_asked: bool,
}

impl<'a> ScriptBudget<'a> {
    /// Creates the budget of a script. The first script of its entry or read batch began at
    /// `since`.
    pub(crate) fn new(keyspace: &Keyspace, (clock, since): (&'a dyn Clock, Mono)) -> Self {
        let records_max = (keyspace.spent().records + SCRIPT_RECORDS_MAX).min(RECORDS_MAX);
        Self { clock, records_max, until: since + TIME_MAX, was_asked: false }
    }

    /// Charges a command call, and halts the script if its work so far exceeds the budget.
    pub(crate) fn call(&self, keyspace: &Keyspace) -> Result<(), StopReason> {
        self.spend(keyspace, CALL_RECORDS)
    }

    /// Charges the work since Lua's last periodic check, and halts a script that is over budget.
    pub(crate) fn question(&mut self, keyspace: &Keyspace) -> Result<(), StopReason> {
        self.spend(keyspace, QUESTION_RECORDS)?;
        // Ignore the time at the first check: the script has done little by then, so any time that
        // has passed was used by other work.
        let is_late = std::mem::replace(&mut self.was_asked, true) && self.clock.now() > self.until;
        if is_late { Err(StopReason::TooLong) } else { Ok(()) }
    }

    fn spend(&self, keyspace: &Keyspace, records: u64) -> Result<(), StopReason> {
        keyspace.count_work(records);
        let is_spent = keyspace.spent().records > self.records_max;
        if is_spent && !planted::is(PlantedBug::NoBudget) {
            Err(StopReason::TooLong)
        } else {
            Ok(())
        }
    }
}
