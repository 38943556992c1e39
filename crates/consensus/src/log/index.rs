//! Maintains the in-memory index from each of a group's entries to its position in the log.

use std::collections::VecDeque;

use super::batch::LogBatch;
use super::reader::EntryLocation;
use super::record::{HEADER_BYTES, Position};
use super::segment::{SegmentDescriptor, Segments};
use super::state::{GroupMetadata, PossibleEntryLoss};
use crate::id::{Index, Term};

/// The in-memory entry index never shrinks its allocation below this number of entries.
const SLOTS_KEPT: usize = 1 << 20;

/// The term, size and position of one entry. Segment zero means that the entry was submitted but
/// has no position yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexedEntry {
    /// The entry's term.
    pub(super) term: Term,
    /// The total size of the group's preceding entries, counted from an arbitrary origin.
    before: u64,
    /// The id of the segment that contains the entry.
    segment: u64,
    /// The offset of the entry's record in its segment.
    offset: u32,
    /// The size of the entry's payload.
    pub(super) data_bytes: u32,
}

impl IndexedEntry {
    /// Returns the segment and offset of the entry's record.
    pub(super) fn at(&self) -> Position {
        Position { segment: self.segment, offset: self.offset }
    }

    fn bytes(&self) -> u64 {
        u64::from(HEADER_BYTES) + u64::from(self.data_bytes)
    }
}

/// The in-memory state and entry positions of one Raft group.
#[derive(Debug)]
pub(super) struct GroupEntryIndex {
    /// The group's hard state and log bounds after all submitted batches.
    pub(super) state: GroupMetadata,
    /// The group's hard state and log bounds after all batches that have been assigned a position
    /// in a segment. Batches that are still queued are not included.
    pub(super) placed: GroupMetadata,
    /// The log index of the first entry in `slots`, or of the next entry if `slots` is empty.
    first: Index,
    slots: VecDeque<IndexedEntry>,
    bytes_end: u64,
}

impl Default for GroupEntryIndex {
    fn default() -> Self {
        let (state, placed) = (GroupMetadata::default(), GroupMetadata::default());
        Self { state, placed, first: Index(1), slots: VecDeque::new(), bytes_end: 0 }
    }
}

impl GroupEntryIndex {
    /// Returns the index of the first entry, or of the next entry if there are no entries.
    pub(super) fn first(&self) -> Index {
        self.first
    }

    /// Returns the index that the next appended entry will have.
    pub(super) fn next(&self) -> Index {
        Index(self.first.0.saturating_add(self.slots.len() as u64))
    }

    /// Returns the term, size and position of the entry at `index`.
    pub(super) fn get(&self, index: Index) -> Option<&IndexedEntry> {
        self.slots.get(usize::try_from(index.0.checked_sub(self.first.0)?).ok()?)
    }

    /// Returns the term at `index`, which must be a stored entry or the compaction index.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        if index == self.state.purged.0 {
            return Some(self.state.purged.1);
        }
        self.get(index).map(|slot| slot.term)
    }

    /// Returns the total size of the entries after `index`, including their record headers.
    pub(super) fn bytes_since(&self, index: Index) -> u64 {
        if index < self.first {
            return self.bytes_end - self.slots.front().map_or(self.bytes_end, |slot| slot.before);
        }
        self.get(index).map_or(0, |slot| self.bytes_end - slot.before - slot.bytes())
    }

    /// Returns the disk locations of the entries that are stored at or after position `from`.
    pub(super) fn at_or_behind(
        &self,
        from: Position,
        name: impl Fn(u64) -> Option<SegmentDescriptor>,
    ) -> Vec<EntryLocation> {
        // Later entries have later positions.
        let skip = self.slots.partition_point(|slot| slot.at() < from);
        let low = Index(self.first.0.saturating_add(skip as u64));
        self.wanted(low, self.next(), u64::MAX, name)
    }

    /// Returns the disk locations of the entries in `low..high`, up to `bytes_max` of data but at
    /// least one entry. Stops at the first entry whose segment is unknown.
    pub(super) fn wanted(
        &self,
        low: Index,
        high: Index,
        bytes_max: u64,
        name: impl Fn(u64) -> Option<SegmentDescriptor>,
    ) -> Vec<EntryLocation> {
        let mut wanted = Vec::new();
        let mut left = bytes_max;
        let mut index = low;
        while let Some(slot) = self.get(index).filter(|_| index < high) {
            let data_bytes = slot.data_bytes;
            if !wanted.is_empty() && u64::from(data_bytes) > left {
                break;
            }
            let Some(name) = name(slot.segment) else { break };
            left = left.saturating_sub(u64::from(data_bytes));
            let (term, place) = (slot.term, name.place(slot.offset));
            wanted.push(EntryLocation { index, term, place, data_bytes });
            index = index.next();
        }
        wanted
    }

    /// Adds an entry at `index`. The log's entries from `index` on are removed.
    pub(super) fn append(
        &mut self,
        index: Index,
        term: Term,
        data_bytes: u32,
        at: Position,
        sink: &mut LiveEntryCounter<'_>,
    ) {
        self.truncate(index, sink);
        if self.slots.is_empty() {
            self.first = index;
        }
        let Position { segment, offset } = at;
        let slot = IndexedEntry { term, before: self.bytes_end, segment, offset, data_bytes };
        sink.segments.retain(segment);
        self.bytes_end = self.bytes_end.saturating_add(slot.bytes());
        self.slots.push_back(slot);
    }

    /// Applies a validated batch to the index. The batch's entries have no position yet.
    pub(super) fn submitted(&mut self, batch: &LogBatch, sink: &mut LiveEntryCounter<'_>) {
        if let Some((index, _)) = batch.reset_to {
            self.reset(index, sink);
        }
        for entry in &batch.entries {
            let bytes = u32::try_from(entry.data.len()).unwrap_or(u32::MAX);
            self.append(entry.index, entry.term, bytes, Position::default(), sink);
        }
        self.state.apply(batch);
        self.purge(self.state.purged.0, sink);
    }

    /// Records the disk position of the entry with `index` and `term`, unless the entry has been
    /// replaced in the meantime.
    pub(super) fn place(
        &mut self,
        index: Index,
        term: Term,
        at: Position,
        sink: &mut LiveEntryCounter<'_>,
    ) {
        let slot = index.0.checked_sub(self.first.0).and_then(|i| usize::try_from(i).ok());
        let slot = slot.and_then(|i| self.slots.get_mut(i));
        if let Some(slot) = slot.filter(|slot| slot.term == term) {
            sink.segments.release(slot.segment, sink.batch);
            sink.segments.retain(at.segment);
            (slot.segment, slot.offset) = (at.segment, at.offset);
        }
    }

    /// Removes all entries from `index` on.
    pub(super) fn truncate(&mut self, index: Index, sink: &mut LiveEntryCounter<'_>) {
        while self.next() > index {
            let Some(slot) = self.slots.pop_back() else { break };
            self.bytes_end = slot.before;
            sink.segments.release(slot.segment, sink.batch);
        }
    }

    /// Removes all entries up to `index`.
    pub(super) fn purge(&mut self, index: Index, sink: &mut LiveEntryCounter<'_>) {
        while self.first <= index {
            let Some(slot) = self.slots.pop_front() else {
                self.first = index.next();
                break;
            };
            self.first = self.first.next();
            sink.segments.release(slot.segment, sink.batch);
        }
        // Release memory, because a log that was retained for a lagging member may have been huge.
        if self.slots.capacity() > SLOTS_KEPT.max(8 * self.slots.len()) {
            self.slots.shrink_to(SLOTS_KEPT.max(2 * self.slots.len()));
        }
    }

    /// Removes all entries. The next entry will have the index after `index`.
    pub(super) fn reset(&mut self, index: Index, sink: &mut LiveEntryCounter<'_>) {
        self.truncate(Index(0), sink);
        self.first = index.next();
    }

    /// Records that entries up to `doubt` may have been lost. If a possible loss is already
    /// recorded, the higher index and the higher term are kept.
    pub(super) fn raise_doubt(&mut self, doubt: PossibleEntryLoss) {
        let known = self.state.doubt.unwrap_or(doubt);
        self.state.doubt = Some(PossibleEntryLoss {
            index: known.index.max(doubt.index),
            term: known.term.max(doubt.term),
        });
    }

    /// Applies a state record from the start of a segment, and drops the entries outside that
    /// state's range. Entries in the range that replay has not seen were in segments since removed.
    pub(super) fn adopt(&mut self, state: GroupMetadata, sink: &mut LiveEntryCounter<'_>) {
        self.purge(state.purged.0, sink);
        self.truncate(state.last.next(), sink);
        if self.slots.is_empty() {
            self.first = state.last.next();
        }
        self.state = state;
    }
}

/// The context with which changes to the index update each segment's count of live entries.
#[derive(Debug)]
pub(super) struct LiveEntryCounter<'a> {
    /// The segments whose counts of live entries are updated.
    pub(super) segments: &'a mut Segments,
    /// The `LogWriteId` of the batch that caused the change, or zero during recovery.
    pub(super) batch: u64,
}
