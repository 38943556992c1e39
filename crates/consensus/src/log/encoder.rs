//! Encodes one log write as an ordered list of buffers, without copying entry data.

use std::io::IoSlice;

use bytes::Bytes;

use super::batch::{LogBatch, LogEntry};
use super::record::{Header, Position, RecordKind, SaltedPosition, record_bytes};
use super::state::GroupMetadata;
use crate::id::{GroupId, Index, Term};

/// The size of the [`RecordKind::End`] record that closes every write.
pub(super) const END_BYTES: u64 = super::record::HEADER_BYTES as u64;

/// Encodes the records of one log write.
#[derive(Debug)]
pub(super) struct Encoder {
    /// Headers, padding and small data, in order.
    arena: Vec<u8>,
    /// The entries' payloads, each with the offset in `arena` at which it belongs in the output.
    data: Vec<(usize, Bytes)>,
    start: SaltedPosition,
    mark: Position,
    bytes: u64,
    records: u64,
}

impl Encoder {
    /// Begins encoding a write at `start`. Everything before `mark` must already be durable.
    pub(super) fn new(start: SaltedPosition, mark: Position) -> Self {
        Self { arena: Vec::new(), data: Vec::new(), start, mark, bytes: 0, records: 0 }
    }

    /// Returns the position at which the next record will be written.
    ///
    /// # Panics
    /// If the offset exceeds 4 GiB. [`super::SEGMENT_BYTES_MAX`] is far below that.
    pub(super) fn place(&self) -> SaltedPosition {
        let offset = u64::from(self.start.at.offset) + self.bytes;
        let offset = u32::try_from(offset).expect("a segment is smaller than 4 GiB");
        SaltedPosition {
            at: Position { segment: self.start.at.segment, offset },
            salt: self.start.salt,
        }
    }

    /// Returns the number of bytes encoded so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a record with a group's hard state and log bounds. Each segment starts with one per
    /// group.
    pub(super) fn state(&mut self, group: GroupId, state: &GroupMetadata) {
        let (header, data) = state.record(group);
        self.push(header, &data);
    }

    /// Adds an entry.
    pub(super) fn entry(&mut self, group: GroupId, entry: &LogEntry) {
        let mut header = Header::new(RecordKind::Entry, group, entry.index, entry.term);
        header.entry_kind = entry.kind;
        header.data_bytes = u32::try_from(entry.data.len()).expect("checked by submit");
        header.data_crc = crc32c::crc32c(&entry.data);
        self.header(header);
        if !entry.data.is_empty() {
            self.data.push((self.arena.len(), entry.data.clone()));
        }
        self.pad(entry.data.len());
    }

    /// Adds all records of a batch, in the order in which they take effect.
    pub(super) fn batch(&mut self, batch: &LogBatch) {
        let group = batch.group;
        if let Some((index, term)) = batch.reset_to {
            self.push(Header::new(RecordKind::Reset, group, index, term), &[]);
        }
        for entry in &batch.entries {
            self.entry(group, entry);
        }
        // Write the hard state after the entries, so that recovery never finds a commit index
        // without its entry.
        if let Some(hard) = batch.hard_state {
            let mut header = Header::new(RecordKind::HardState, group, hard.commit, hard.term);
            header.aux = hard.vote.0;
            self.push(header, &[]);
        }
        if let Some((index, term)) = batch.purge {
            self.push(Header::new(RecordKind::Purge, group, index, term), &[]);
        }
        if batch.settle_doubt {
            self.push(Header::new(RecordKind::Settled, group, Index(0), Term(0)), &[]);
        }
    }

    /// Adds the end record, by which recovery distinguishes a complete write from a torn write.
    pub(super) fn finish(&mut self) {
        let mut header = Header::new(RecordKind::End, GroupId(0), Index(self.records), Term(0));
        header.aux = u64::from(self.start.at.offset);
        self.push(header, &[]);
    }

    /// Returns the buffers for a vectored write, in order.
    pub(super) fn parts(&self) -> Vec<IoSlice<'_>> {
        let mut parts = Vec::with_capacity(2 * self.data.len() + 1);
        let mut from = 0;
        for (to, data) in &self.data {
            parts.extend(self.arena.get(from..*to).map(IoSlice::new));
            parts.push(IoSlice::new(data));
            from = *to;
        }
        parts.extend(self.arena.get(from..).map(IoSlice::new));
        parts
    }

    fn push(&mut self, mut header: Header, data: &[u8]) {
        header.data_bytes = u32::try_from(data.len()).expect("a few bytes");
        header.data_crc = crc32c::crc32c(data);
        self.header(header);
        self.arena.extend_from_slice(data);
        self.pad(data.len());
    }

    fn header(&mut self, mut header: Header) {
        header.mark = self.mark;
        let bytes = header.encode(self.place());
        self.arena.extend_from_slice(&bytes);
        self.bytes += record_bytes(u64::from(header.data_bytes));
        self.records += 1;
    }

    fn pad(&mut self, data_bytes: usize) {
        let padding = data_bytes.next_multiple_of(super::record::ALIGN as usize) - data_bytes;
        self.arena.resize(self.arena.len() + padding, 0);
    }
}
