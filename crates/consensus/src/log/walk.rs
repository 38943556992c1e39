//! Scans the records of one segment. After the first invalid record, the scan searches for remains
//! of later records.

use super::record::{ALIGN, HEADER_BYTES, Header, Position, RecordKind, SaltedPosition};
use super::state::GroupMetadata;
use crate::planted::{self, PlantedBug};

/// The smallest unit in which a disk persists or loses the parts of a write.
pub(super) const BLOCK_BYTES: u32 = 512;

/// A valid record and its offset in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScannedRecord {
    /// The record's offset in the segment.
    pub(super) offset: u32,
    /// The record's header.
    pub(super) header: Header,
    /// The decoded group state, if the record is a [`RecordKind::State`].
    pub(super) state: Option<GroupMetadata>,
}

/// The result of scanning one segment's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentScan {
    /// The segment's id.
    pub(super) segment: u64,
    /// The consecutive valid records from the start of the segment.
    pub(super) records: Vec<ScannedRecord>,
    /// The offset at which the consecutive valid records end.
    pub(super) stop: u32,
    /// Describes the bytes after the consecutive valid records.
    pub(super) tail: TrailingBytes,
}

/// Describes the bytes after a segment's consecutive valid records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TrailingBytes {
    /// The header of the first invalid record, if only that record's data is invalid.
    pub(super) broken: Option<Header>,
    /// The valid headers that were found after the first invalid record.
    pub(super) behind: Vec<Header>,
    /// The offset after the last nonzero byte, or `None` if all remaining bytes are zero.
    pub(super) nonzero_end: Option<u32>,
    /// True if the invalid bytes contain an all-zero block, which indicates a lost write rather
    /// than a flipped bit.
    pub(super) lost_block: bool,
}

impl SegmentScan {
    /// Scans `bytes`, the content of a segment file, from `start`. `end` is the offset at which the
    /// records must end, if the segment is sealed.
    pub(super) fn new(bytes: &[u8], start: SaltedPosition, end: Option<u32>) -> Self {
        let limit = end.unwrap_or_else(|| u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        let bytes = bytes.get(..limit as usize).unwrap_or(bytes);
        let mut place = start;
        let mut records = Vec::new();
        let mut broken = None;
        while let Some(header) = header_at(bytes, place) {
            let Some(record) = whole(bytes, place.at.offset, header) else {
                broken = Some(header);
                break;
            };
            let Some(next) = header.end(place.at.offset) else { break };
            records.push(record);
            place.at.offset = next;
        }
        if planted::is(PlantedBug::TornTailAccepted)
            && let Some(header) = broken.filter(|header| is_torn_entry(bytes, place, header))
            && let Some(next) = header.end(place.at.offset)
        {
            records.push(ScannedRecord { offset: place.at.offset, header, state: None });
            place.at.offset = next;
            broken = None;
        }
        let tail = TrailingBytes { broken, ..TrailingBytes::look(bytes, place) };
        Self { segment: start.at.segment, records, stop: place.at.offset, tail }
    }

    /// Returns, for each valid header, the position up to which the log was durable when that
    /// record was written.
    pub(super) fn marks(&self) -> impl Iterator<Item = Position> {
        let records = self.records.iter().map(|record| record.header.mark);
        let tail = self.tail.behind.iter().chain(&self.tail.broken).map(|header| header.mark);
        records.chain(tail)
    }

    /// True when there is at least one valid header.
    pub(super) fn has_content(&self) -> bool {
        !self.records.is_empty() || self.tail.broken.is_some() || !self.tail.behind.is_empty()
    }
}

impl TrailingBytes {
    fn look(bytes: &[u8], stop: SaltedPosition) -> Self {
        let rest = bytes.get(stop.at.offset as usize..).unwrap_or_default();
        let Some(nonzero) = last_nonzero(rest) else { return Self::default() };
        let end = stop.at.offset + u32::try_from(nonzero).unwrap_or(u32::MAX - stop.at.offset) + 1;
        let mut behind = Vec::new();
        let mut first_behind = None;
        let mut place = stop;
        place.at.offset += ALIGN;
        while place.at.offset < end {
            let mut step = ALIGN;
            if let Some(header) = header_at(bytes, place) {
                behind.push(header);
                first_behind.get_or_insert(place.at.offset);
                if whole(bytes, place.at.offset, header).is_some() {
                    // Skips the data of a complete record: a user's bytes must not be read as
                    // headers.
                    step = header.end(place.at.offset).map_or(ALIGN, |next| next - place.at.offset);
                }
            }
            let Some(next) = place.at.offset.checked_add(step) else { break };
            place.at.offset = next;
        }
        let missing = stop.at.offset..first_behind.unwrap_or(end);
        let lost_block = lost_block(bytes, missing);
        Self { broken: None, behind, nonzero_end: Some(end), lost_block }
    }
}

/// The position of the last byte that isn't zero. Compares whole blocks first, because most of a
/// segment is zero, and going byte by byte would take seconds in a debug build.
fn last_nonzero(bytes: &[u8]) -> Option<usize> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let blocks = bytes.rchunks(ZEROS.len());
    let skipped: usize = blocks.take_while(|block| ZEROS.starts_with(block)).map(<[u8]>::len).sum();
    bytes.get(..bytes.len() - skipped)?.iter().rposition(|byte| *byte != 0)
}

/// Returns true if the range `missing` overlaps an all-zero block. In the first block, only the
/// bytes from the start of the range are checked.
fn lost_block(bytes: &[u8], missing: std::ops::Range<u32>) -> bool {
    let mut from = missing.start;
    while from < missing.end {
        let to = (from / BLOCK_BYTES + 1).saturating_mul(BLOCK_BYTES);
        let to = to.min(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        match bytes.get(from as usize..to as usize) {
            Some(block) if !block.is_empty() && block.iter().all(|byte| *byte == 0) => return true,
            Some(block) if !block.is_empty() => from = to,
            _ => return false,
        }
    }
    false
}

fn header_at(bytes: &[u8], place: SaltedPosition) -> Option<Header> {
    Header::decode(bytes.get(place.at.offset as usize..)?, place)
}

/// Returns true if only zeros follow the entry at `place`. Used only by a bug that tests inject.
fn is_torn_entry(bytes: &[u8], place: SaltedPosition, header: &Header) -> bool {
    let end = TrailingBytes::look(bytes, place).nonzero_end.unwrap_or(0);
    let last =
        header.end(place.at.offset).is_some_and(|it| end <= it && it as usize <= bytes.len());
    last && header.kind == RecordKind::Entry
}

/// Returns the record that `header` begins, if the record's data is complete and valid too.
fn whole(bytes: &[u8], offset: u32, header: Header) -> Option<ScannedRecord> {
    let data = bytes.get((offset + HEADER_BYTES) as usize..)?;
    let data = data.get(..header.data_bytes as usize)?;
    if header.end(offset)? as usize > bytes.len() || crc32c::crc32c(data) != header.data_crc {
        return None;
    }
    let state = match header.kind {
        RecordKind::State => Some(GroupMetadata::decode(&header, data)?),
        RecordKind::Entry => None,
        RecordKind::HardState
        | RecordKind::Purge
        | RecordKind::Reset
        | RecordKind::End
        | RecordKind::Settled => data.is_empty().then_some(None)?,
    };
    Some(ScannedRecord { offset, header, state })
}

#[cfg(test)]
mod tests {
    use super::last_nonzero;

    #[test]
    fn the_last_byte_that_is_not_zero_is_found_wherever_the_blocks_begin() {
        for len in [0, 1, 4095, 4096, 4097, 8192, 10_000] {
            let mut bytes = vec![0; len];
            assert_eq!(last_nonzero(&bytes), None, "{len}");
            for at in [0, 1, 4095, 4096, 5903, 5904, 9_999].into_iter().filter(|at| *at < len) {
                bytes[at] = 1;
                assert_eq!(last_nonzero(&bytes), Some(at), "{len}");
            }
        }
    }
}
