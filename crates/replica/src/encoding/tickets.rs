//! Numbers blocked commands, so that their IDs (*tickets*) are unique in the group and ordered by
//! age (`docs/design/blocking-commands.md`).
//!
//! ```text
//!   index of an entry | 0 | position in that entry           a logged pop
//!   index of an entry | 1 | counter of that entry's leader   a pop that was rehearsed after it
//! ```

use std::ops::Range;

use quorate_api::limits::ENTRY_COMMANDS_MAX;
use quorate_consensus::Index;

/// From this cluster format on, a pop can block without a log entry. In older formats, a ticket is
/// the pop's revision.
pub(crate) const REHEARSED_FORMAT: u64 = 7;
const PER_ENTRY: u64 = ENTRY_COMMANDS_MAX as u64;

/// Returns the ID (ticket) of a blocking pop that was written to the log with this `revision`.
pub(crate) fn of_logged(revision: u64, format: u64) -> u64 {
    if format < REHEARSED_FORMAT { revision } else { revision + revision / PER_ENTRY * PER_ENTRY }
}

/// On the leader, assigns IDs (tickets) to the pops that block without a log entry.
#[derive(Debug, Default)]
pub(crate) struct BlockedPopIdAllocator {
    next: u64,
}

impl BlockedPopIdAllocator {
    /// Returns `count` new tickets, or an empty range if too few are left for the commit index
    /// `commit`. The entry at `commit` must be of this leader's own term, so that no other leader
    /// returns the same tickets.
    pub(crate) fn take(&mut self, commit: Index, count: u64) -> Range<u64> {
        let lowest = (2 * commit.0 + 1) * PER_ENTRY;
        let first = self.next.max(lowest);
        if count > lowest + PER_ENTRY - first {
            return 0..0;
        }
        self.next = first + count;
        first..self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_of_unlogged_blocked_pops_sort_between_the_ids_of_consecutive_entries() {
        let logged = |index, position| of_logged(index * PER_ENTRY + position, REHEARSED_FORMAT);
        let mut counter = BlockedPopIdAllocator::default();
        let (first, rest) = (counter.take(Index(5), 3), counter.take(Index(5), PER_ENTRY - 3));
        assert!(logged(5, PER_ENTRY - 1) < first.start && first.end == rest.start);
        assert!(rest.end <= logged(6, 0) && counter.take(Index(5), 1).is_empty());
        assert!(counter.take(Index(6), 1).start > logged(6, PER_ENTRY - 1));
        assert!(of_logged(5 * PER_ENTRY - 1, 6) < logged(5, 0));
    }
}
