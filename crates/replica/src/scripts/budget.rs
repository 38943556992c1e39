//! Limits how long scripts may run on the event loop. A script that exceeds the limit restarts on a
//! worker thread.

use std::time::Duration;

use quorate_consensus::planted::{self, Planted};
use quorate_env::{Clock, Mono};
use quorate_keyspace::Keyspace;
use quorate_script::Halt;

/// The work, in records, that is charged each time Lua asks whether it may go on. `CALL_RECORDS` is
/// charged for each call, on top of its command's work.
pub(crate) const QUESTION_RECORDS: u64 = 128;
pub(crate) const CALL_RECORDS: u64 = 8;

/// One script may spend this much.
const SCRIPT_RECORDS_MAX: u64 = 16 * 1024;
/// An entry takes no more scripts once they have spent this much.
pub(crate) const ENTRY_RECORDS: u64 = 128 * 1024;
/// All scripts of an entry, or all reading scripts of a turn, may spend this much.
pub(crate) const RECORDS_MAX: u64 = 2 * ENTRY_RECORDS;

/// A time limit, for work that is slower than its count of records suggests. It is far below the
/// time after which other members miss the leader. A shorter limit would move scripts to a lane
/// only because the thread had to wait for a processor.
pub(crate) const TIME_MAX: Duration = Duration::from_millis(50);

/// The budget of one script on the loop.
pub(crate) struct ScriptBudget<'a> {
    clock: &'a dyn Clock,
    records_max: u64,
    until: Mono,
    /// Lua has already asked once whether the script may go on.
    was_asked: bool,
}

impl<'a> ScriptBudget<'a> {
    /// For a script that begins now. The first one of its entry or its reads began at `since`.
    pub(crate) fn new(keyspace: &Keyspace, (clock, since): (&'a dyn Clock, Mono)) -> Self {
        let records_max = (keyspace.spent().records + SCRIPT_RECORDS_MAX).min(RECORDS_MAX);
        Self { clock, records_max, until: since + TIME_MAX, was_asked: false }
    }

    /// Counts a call, and the commands before it.
    pub(crate) fn call(&self, keyspace: &Keyspace) -> Result<(), Halt> {
        self.spend(keyspace, CALL_RECORDS)
    }

    /// Charges the work since Lua last asked whether it may go on, and halts a script over budget.
    pub(crate) fn question(&mut self, keyspace: &Keyspace) -> Result<(), Halt> {
        self.spend(keyspace, QUESTION_RECORDS)?;
        // Skip the time check at the first question: the script has done little by then, so any
        // time that has passed was used by others.
        let is_late = std::mem::replace(&mut self.was_asked, true) && self.clock.now() > self.until;
        if is_late { Err(Halt::TooLong) } else { Ok(()) }
    }

    fn spend(&self, keyspace: &Keyspace, records: u64) -> Result<(), Halt> {
        keyspace.count_work(records);
        let is_spent = keyspace.spent().records > self.records_max;
        if is_spent && !planted::is(Planted::NoBudget) { Err(Halt::TooLong) } else { Ok(()) }
    }
}
