//! Defines the state that the log stores for each group besides its entries, such as the vote. The
//! state is small, so every segment starts with a copy, and no old segment has to be kept just for
//! a vote.

use super::batch::{HardState, LogBatch};
use super::record::{Header, RecordKind, u64_at};
use crate::id::{GroupId, Index, NodeId, Term};

/// The payload size of a [`RecordKind::State`] record.
pub(super) const STATE_BYTES: usize = 40;

/// Records that recovery has truncated entries that may have been durable and acknowledged.
///
/// The node must vote only for candidates whose log reaches (`term`, `index`), until a leader has
/// replicated up to `index` to this node or all voters have reported their log positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PossibleEntryLoss {
    /// The highest entry that may have been lost.
    pub index: Index,
    /// The term of that entry or, if it is unknown, the highest term that the node had seen.
    pub term: Term,
}

/// The state that the log stores for one Raft group besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupMetadata {
    /// The group's current term, vote and commit index.
    pub(super) hard: HardState,
    /// The index and term of the last entry that compaction has removed, or (0, 0).
    pub(super) purged: (Index, Term),
    /// The index of the last entry, or the compaction index if there are no entries.
    pub(super) last: Index,
    /// The highest entry that recovery may have lost, until the group's log is known to be
    /// complete.
    pub(super) doubt: Option<PossibleEntryLoss>,
}

impl GroupMetadata {
    /// Applies an installed snapshot, so that the log is empty and continues after `to`.
    pub(super) fn reset(&mut self, to: (Index, Term)) {
        self.purged = to;
        self.last = to.0;
        self.hard.commit = self.hard.commit.max(to.0);
        self.passed(to.0);
    }

    /// Records an appended entry, which replaces any existing entries at or after `index`.
    pub(super) fn append(&mut self, index: Index) {
        self.last = index;
        self.passed(index);
    }

    /// Advances the compaction index to `to`, unless it is already there or higher.
    pub(super) fn purge(&mut self, to: (Index, Term)) {
        if to.0 > self.purged.0 {
            self.purged = to;
            self.last = self.last.max(to.0);
        }
    }

    /// Applies every change in `batch` to the state.
    pub(super) fn apply(&mut self, batch: &LogBatch) {
        if let Some(to) = batch.reset_to {
            self.reset(to);
        }
        for entry in &batch.entries {
            self.append(entry.index);
        }
        if let Some(hard) = batch.hard_state {
            self.hard = hard;
        }
        if let Some(to) = batch.purge {
            self.purge(to);
        }
        if batch.settle_doubt {
            self.doubt = None;
        }
    }

    /// Clears the marker for possibly lost entries if `index`, up to which a leader has replicated,
    /// reaches the highest of those entries.
    fn passed(&mut self, index: Index) {
        self.doubt = self.doubt.filter(|doubt| doubt.index > index);
    }

    /// Encodes the state as the header and payload of a state record.
    pub(super) fn record(&self, group: GroupId) -> (Header, [u8; STATE_BYTES]) {
        let doubt = self.doubt.map_or((0, 0), |doubt| (doubt.index.0, doubt.term.0));
        let numbers = [self.hard.commit.0, self.purged.0.0, self.purged.1.0, doubt.0, doubt.1];
        let mut data = [0; STATE_BYTES];
        let bytes = numbers.into_iter().flat_map(u64::to_le_bytes);
        data.iter_mut().zip(bytes).for_each(|(to, from)| *to = from);
        let mut header = Header::new(RecordKind::State, group, self.last, self.hard.term);
        header.aux = self.hard.vote.0;
        (header, data)
    }

    /// Decodes a state record that [`GroupMetadata::record`] has encoded.
    pub(super) fn decode(header: &Header, data: &[u8]) -> Option<Self> {
        if data.len() != STATE_BYTES {
            return None;
        }
        let doubt =
            PossibleEntryLoss { index: Index(u64_at(data, 24)?), term: Term(u64_at(data, 32)?) };
        Some(Self {
            hard: HardState {
                term: header.term,
                vote: NodeId(header.aux),
                commit: Index(u64_at(data, 0)?),
            },
            purged: (Index(u64_at(data, 8)?), Term(u64_at(data, 16)?)),
            last: header.index,
            doubt: (doubt.index.0 > 0).then_some(doubt),
        })
    }
}
