//! Limits the work in one event loop iteration, measured in records (`docs/design/event-loop.md`).
//!
//! Each entry, trial execution and read has its own budget, but many of them could still add up to
//! a long pause. So the iteration also has a budget, and starts no further work once that budget is
//! spent.

use quorate_keyspace::{ReadBudget, WorkUnits};

use crate::context::local::ReplicaContext;
use crate::encoding::entry::LONG_ARGS;

/// The budget of an event loop iteration. `excess` allows a few milliseconds of work that is out of
/// proportion to the request sizes, and `records` allows somewhat more work in total.
const TURN: WorkUnits = WorkUnits { records: 64 * 1024, excess: 8 * 1024 };

/// The most work that an event loop iteration can do. It is the sum of the iteration's budget, the
/// budget of one applied or speculatively executed entry, and the Pub/Sub budget. Copying one value
/// can overrun each of the first two budgets.
pub const TURN_MAX: WorkUnits = WorkUnits { records: 2 * 1024 * 1024, excess: 64 * 1024 };

/// Checking or encoding this many arguments, or estimating their memory use, takes as long as
/// reading one record.
const ARGS_PER_RECORD: usize = 4;

impl ReplicaContext {
    /// Counts the work of one step (accepting, forwarding or proposing) of a write with `args`
    /// arguments. Short writes are not counted: the limits of connections and batches keep them
    /// cheap.
    #[inline]
    pub(crate) fn count_arguments(&self, args: usize) {
        if args > LONG_ARGS {
            self.keyspace().count_work((args / ARGS_PER_RECORD) as u64);
        }
    }

    /// The work of this iteration so far, including the commands submitted before it.
    pub(crate) fn spent_in_turn(&self) -> WorkUnits {
        let mut spent = self.spent_before_swap;
        spent += self.machine.keyspace().spent();
        spent
    }

    /// True if this iteration's budget is spent, so the node should poll sockets and timers.
    pub fn is_turn_spent(&self) -> bool {
        let spent = self.spent_in_turn();
        spent.excess > TURN.excess || spent.records > TURN.records
    }

    /// The work budget for the next reads on the event loop.
    pub(crate) fn read_budget(&self) -> ReadBudget {
        if self.spent_in_turn().excess > TURN.excess {
            ReadBudget::least()
        } else {
            ReadBudget::of_a_turn()
        }
    }

    /// Moves the state machine's work count into the iteration's total. Call this before the state
    /// machine is replaced, or its count would be lost.
    pub(crate) fn note_spent(&mut self) {
        self.spent_before_swap += self.machine.keyspace_mut().take_spent();
    }
}
