//! The work of one turn of the loop, counted in records (`docs/decisions/0031`).
//!
//! Entries, trials and reads each have a budget. So that many of them don't add up, a turn begins
//! no more of them once it has spent its own.

use quorate_keyspace::{Budget, Spent};

use crate::entry::LONG_ARGS;
use crate::local::Local;

/// A turn ends after this much: a few milliseconds of work that nobody expected, or some more of
/// work that clients have sent.
const TURN: Spent = Spent { records: 64 * 1024, excess: 8 * 1024 };

/// The most that a turn can have spent when it ends. It has its own budget and that of an entry or
/// a trial, and each may be overdrawn by the copy of one value. Pub/sub has its own, too.
pub const TURN_MAX: Spent = Spent { records: 2 * 1024 * 1024, excess: 64 * 1024 };

/// Checking, encoding or bounding so many arguments takes as long as reading a record.
const ARGS_PER_RECORD: usize = 4;

impl Local {
    /// Counts a step of a write with so many `args` on its way into an entry: it is taken in,
    /// forwarded, or proposed. The limits of connections and batches keep shorter writes cheap.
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

    /// The machine is about to be replaced by another, which has counted its own work.
    pub(crate) fn note_spent(&mut self) {
        self.spent_before_swap += self.machine.keyspace_mut().take_spent();
    }
}
