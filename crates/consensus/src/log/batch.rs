//! Defines the unit of submission to the log: a batch of entries, hard state and purge points that
//! belong to one group.

use bytes::Bytes;

use super::error::SubmitError;
use super::record::record_bytes;
use super::state::State;
use crate::id::{GroupId, Index, NodeId, Term};

/// One entry. The log knows only its index and term, not what it means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its place.
    pub index: Index,
    /// The term of the leader that proposed it.
    pub term: Term,
    /// Opaque to the log.
    pub kind: u8,
    /// Opaque to the log.
    pub data: Bytes,
}

/// What Raft must remember besides the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The node that this node voted for in that term; zero means none.
    pub vote: NodeId,
    /// The latest entry known to be committed.
    pub commit: Index,
}

/// One group's changes, in the order in which they take effect: reset, entries, hard state, purge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// The group.
    pub group: GroupId,
    /// A snapshot was installed: all entries are removed, and the log continues after this one.
    pub reset_to: Option<(Index, Term)>,
    /// Entries without gaps. If the log already has an entry at the index of the first one, that
    /// entry and all later ones are replaced.
    pub entries: Vec<LogEntry>,
    /// The new hard state.
    pub hard_state: Option<HardState>,
    /// Entries up to this one are no longer needed. The term is that of the entry at this index.
    pub purge: Option<(Index, Term)>,
    /// The end of the group's log is no longer in doubt, because all voters have reported.
    pub settle_doubt: bool,
    /// False: nobody waits for this batch, so it may be written together with the next one that
    /// somebody waits for.
    pub sync: bool,
}

impl LogBatch {
    /// The bytes that the batch takes in a segment.
    pub(super) fn bytes(&self) -> u64 {
        let plain = u64::from(self.reset_to.is_some())
            + u64::from(self.hard_state.is_some())
            + u64::from(self.purge.is_some())
            + u64::from(self.settle_doubt);
        let entries = self.entries.iter().map(|entry| record_bytes(entry.data.len() as u64));
        plain * record_bytes(0) + entries.sum::<u64>()
    }

    /// Checks that the batch continues a log in `state`.
    pub(super) fn check(&self, state: &State) -> Result<(), SubmitError> {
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
