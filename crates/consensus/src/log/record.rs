//! Defines the on-disk format of log records. Checksums detect incomplete and corrupt records.
//!
//! ```text
//!  0       4       8       12 13 14 16      24      32      40      48      56     60   64
//!  +-------+-------+-------+--+--+--+-------+-------+-------+-------+-------+------+----+------+
//!  |header |data   |data   |ki|en|00| group | index | term  |  aux  | mark  | mark | 00 | data |
//!  |  crc  |  crc  | bytes |nd|tr|  |       |       |       |       |segment|offset|    | +pad |
//!  +-------+-------+-------+--+--+--+-------+-------+-------+-------+-------+------+----+------+
//! ```
//!
//! Integers are little-endian. The header's checksum covers the segment's id and salt, the record's
//! offset and bytes 4..64. So a record that was written for another position is never accepted, and
//! a client can't forge a record inside a value without knowing the salt. The data's checksum is in
//! the header, so it needs no salt of its own. Data is padded with zeros to a multiple of eight.

use crate::id::{GroupId, Index, Term};

/// The size of a record header.
pub(super) const HEADER_BYTES: u32 = 64;
/// Records start at multiples of this.
pub(super) const ALIGN: u32 = 8;

/// A byte position in the log, as a segment and an offset. Positions sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The segment's id; zero is before all segments.
    pub(super) segment: u64,
    /// The byte offset in the segment's file.
    pub(super) offset: u32,
}

/// A record's position and its segment's salt, both of which the header's checksum covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SaltedPosition {
    /// The record's segment and offset.
    pub(super) at: Position,
    /// The segment's salt.
    pub(super) salt: u64,
}

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum RecordKind {
    /// A Raft entry. It replaces any existing entries at the same or a higher index.
    Entry = 1,
    /// A Raft hard state. The header's `aux` field holds the vote, and `index` the commit index.
    HardState = 2,
    /// A compaction of all entries up to the header's `index`. `term` is the term of that entry.
    Purge = 3,
    /// A snapshot has replaced all entries. The log continues after the header's `index` and
    /// `term`.
    Reset = 4,
    /// A group's complete state apart from its entries, repeated at the start of each segment.
    State = 5,
    /// Marks the end of one write. The header's `index` field holds the number of records before
    /// this one in the write, and `aux` the offset at which the write starts.
    End = 6,
    /// Clears the group's marker for entries that recovery may have lost.
    Settled = 7,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Entry,
            2 => Self::HardState,
            3 => Self::Purge,
            4 => Self::Reset,
            5 => Self::State,
            6 => Self::End,
            7 => Self::Settled,
            _ => return None,
        })
    }
}

/// The fixed-size header that precedes each record's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The record's kind.
    pub(super) kind: RecordKind,
    /// The entry's type, which the log does not interpret. Zero in records that are not entries.
    pub(super) entry_kind: u8,
    /// The record's group; zero in [`RecordKind::End`].
    pub(super) group: GroupId,
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) aux: u64,
    /// The size of the record's data, without padding.
    pub(super) data_bytes: u32,
    /// The data's checksum.
    pub(super) data_crc: u32,
    /// Everything before this position was durable when the record was written.
    pub(super) mark: Position,
}

impl Header {
    /// Creates the header of a record without data. The caller sets any other fields.
    pub(super) fn new(kind: RecordKind, group: GroupId, index: Index, term: Term) -> Self {
        Self {
            kind,
            entry_kind: 0,
            group,
            index,
            term,
            aux: 0,
            data_bytes: 0,
            data_crc: 0,
            mark: Position::default(),
        }
    }

    /// Encodes the header, with a checksum that is valid only at `place`.
    pub(super) fn encode(&self, place: SaltedPosition) -> [u8; HEADER_BYTES as usize] {
        let mut out = [0; HEADER_BYTES as usize];
        let fields: [&[u8]; 14] = [
            &[0; 4],
            &self.data_crc.to_le_bytes(),
            &self.data_bytes.to_le_bytes(),
            &[self.kind as u8],
            &[self.entry_kind],
            &[0; 2],
            &self.group.0.to_le_bytes(),
            &self.index.0.to_le_bytes(),
            &self.term.0.to_le_bytes(),
            &self.aux.to_le_bytes(),
            &self.mark.segment.to_le_bytes(),
            &self.mark.offset.to_le_bytes(),
            &[0; 4],
            &[],
        ];
        let mut rest = out.as_mut_slice();
        for field in fields {
            let part;
            (part, rest) = rest.split_at_mut(field.len());
            part.copy_from_slice(field);
        }
        let crc = salted_crc(place, out.split_at(4).1);
        out.iter_mut().zip(crc.to_le_bytes()).for_each(|(to, from)| *to = from);
        out
    }

    /// Decodes the header at the start of `bytes`, if it is intact and was written for `place`.
    pub(super) fn decode(bytes: &[u8], place: SaltedPosition) -> Option<Self> {
        let bytes = bytes.get(..HEADER_BYTES as usize)?;
        // Cheap tests first: a search for headers calls this at every eighth byte of a segment.
        let kind = RecordKind::from_byte(*bytes.get(12)?)?;
        let zero = [*bytes.get(14)?, *bytes.get(15)?] == [0; 2] && u32_at(bytes, 60)? == 0;
        if !zero || u32_at(bytes, 0)? != salted_crc(place, bytes.get(4..)?) {
            return None;
        }
        let header = Self {
            kind,
            entry_kind: *bytes.get(13)?,
            group: GroupId(u64_at(bytes, 16)?),
            index: Index(u64_at(bytes, 24)?),
            term: Term(u64_at(bytes, 32)?),
            aux: u64_at(bytes, 40)?,
            data_bytes: u32_at(bytes, 8)?,
            data_crc: u32_at(bytes, 4)?,
            mark: Position { segment: u64_at(bytes, 48)?, offset: u32_at(bytes, 56)? },
        };
        (header.mark <= place.at).then_some(header)
    }

    /// Where the next record starts, if this one starts at `offset`.
    pub(super) fn end(&self, offset: u32) -> Option<u32> {
        let bytes = record_bytes(u64::from(self.data_bytes));
        u32::try_from(u64::from(offset) + bytes).ok()
    }
}

/// Returns the size of a record with `data_bytes` of data, including its header and padding.
pub(super) fn record_bytes(data_bytes: u64) -> u64 {
    let align = u64::from(ALIGN);
    u64::from(HEADER_BYTES) + data_bytes.div_ceil(align) * align
}

/// Reads the little-endian `u32` at offset `at`.
pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Reads the little-endian `u64` at offset `at`.
pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn salted_crc(place: SaltedPosition, bytes: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&place.at.segment.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &place.salt.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &place.at.offset.to_le_bytes());
    crc32c::crc32c_append(crc, bytes)
}
