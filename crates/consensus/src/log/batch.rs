//! Defines the unit of submission to the log: a batch of entries, hard state and compaction indexes
//! that belong to one group.

use bytes::Bytes;

use super::error::SubmitError;
use super::record::record_bytes;
use super::state::GroupMetadata;
use crate::id::{GroupId, Index, NodeId, Term};

/// A Raft log entry. The log interprets only its index and term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's index in its group's Raft log.
    pub index: Index,
    /// The term of the leader that proposed the entry.
    pub term: Term,
    /// The entry's type, which the log stores without interpreting it.
    pub kind: u8,
    /// The entry's payload, which the log stores without interpreting it.
    pub data: Bytes,
}

/// The state that Raft must persist besides the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The candidate that this node voted for in `term`, or zero if it has not voted.
    pub vote: NodeId,
    /// The latest entry known to be committed.
    pub commit: Index,
}

/// One group's changes to the log. They take effect in this order: reset to a snapshot, appended
/// entries, hard state, compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// The Raft group to which the changes apply.
    pub group: GroupId,
    /// The index and term of an installed snapshot. All entries are removed, and the log continues
    /// after this index.
    pub reset_to: Option<(Index, Term)>,
    /// Consecutive entries to append. If the log already has an entry at the first of these
    /// indexes, that entry and all later entries are replaced.
    pub entries: Vec<LogEntry>,
    /// The new hard state.
    pub hard_state: Option<HardState>,
    /// The index and term of the last entry to remove by compaction.
    pub purge: Option<(Index, Term)>,
    /// Clears the group's marker for entries that recovery may have lost, because all voters have
    /// reported their log positions.
    pub settle_doubt: bool,
    /// Whether a caller is waiting for this batch to become durable. If false, the log may defer
    /// the batch and write it together with the next batch that has `sync: true`.
    pub sync: bool,
}

impl LogBatch {
    /// Returns the number of bytes that the batch occupies in a segment.
    pub(super) fn bytes(&self) -> u64 {
        let plain = u64::from(self.reset_to.is_some())
            + u64::from(self.hard_state.is_some())
            + u64::from(self.purge.is_some())
            + u64::from(self.settle_doubt);
        let entries = self.entries.iter().map(|entry| record_bytes(entry.data.len() as u64));
        plain * record_bytes(0) + entries.sum::<u64>()
    }

    /// Checks that the batch's indexes are in sequence with a log whose current state is `state`.
    pub(super) fn check(&self, state: &GroupMetadata) -> Result<(), SubmitError> {
        let (purged, mut last) = match self.reset_to {
            Some((index, _)) => (index, index),
            None => (state.purged.0, state.last),
        };
        let out_of_order = |index| SubmitError::Order { group: self.group, index };
        for (position, entry) in self.entries.iter().enumerate() {
            let continues = entry.index == last.next();
            let replaces = position == 0 && entry.index > purged && entry.index <= last;
            if !continues && !replaces {
                return Err(out_of_order(entry.index));
            }
            last = entry.index;
        }
        match self.purge {
            Some((index, _)) if index > last => Err(out_of_order(index)),
            _ => Ok(()),
        }
    }
}
