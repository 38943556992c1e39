//! Limits the work in one event loop iteration, measured in records (`docs/design/event-loop.md`).
//!
//! Each entry, trial execution and read has its own budget, but many of them could still add up to
//! a long pause. So the iteration also has a budget, and starts no further work once that budget is
//! spent.

use quorate_keyspace::{Budget, Spent};

use crate::entry::LONG_ARGS;
use crate::local::Local;

/// The budget of a turn. `excess` allows a few milliseconds of work that is out of proportion to
/// the size of the requests, and `records` allows somewhat more work in total.
const TURN: Spent = Spent { records: 64 * 1024, excess: 8 * 1024 };

/// The most that a turn can have spent when it ends: its own budget plus that of one entry or
/// trial, each overdrawn by the copy of one value, plus the budget of pub/sub.
pub const TURN_MAX: Spent = Spent { records: 2 * 1024 * 1024, excess: 64 * 1024 };

/// Checking, encoding or bounding so many arguments takes as long as reading a record.
const ARGS_PER_RECORD: usize = 4;

impl Local {
    /// Counts the work of one step (taking in, forwarding or proposing) of a write with `args`
    /// arguments. Short writes are not counted: the limits of connections and batches keep them
    /// cheap.
    #[inline]
    pub(crate) fn count_arguments(&self, args: usize) {
        if args > LONG_ARGS {
            self.keyspace().count_work((args / ARGS_PER_RECORD) as u64);
        }
    }

    /// The work of this turn so far, and of what connections have handed in before it.
    pub(crate) fn spent_in_turn(&self) -> Spent {
        let mut spent = self.spent_before_swap;
        spent += self.machine.keyspace().spent();
        spent
    }

    /// True when the node should look at its sockets and timers before it goes on.
    pub fn is_turn_spent(&self) -> bool {
        let spent = self.spent_in_turn();
        spent.excess > TURN.excess || spent.records > TURN.records
    }

    /// The budget of the next reads on the loop.
    pub(crate) fn read_budget(&self) -> Budget {
        if self.spent_in_turn().excess > TURN.excess {
            Budget::least()
        } else {
            Budget::of_a_turn()
        }
    }

    /// Moves the machine's count of work into the turn's total. Call this before the machine is
    /// replaced, or its count would be missing from the turn.
    pub(crate) fn note_spent(&mut self) {
        self.spent_before_swap += self.machine.keyspace_mut().take_spent();
    }
}
