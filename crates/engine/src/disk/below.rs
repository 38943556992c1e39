//! Supplies the on-disk records for a range scan: first the prefetched records, and then the
//! remainder from the LSM tree.

use bytes::Bytes;

use super::pin::{NextRecord, PinnedTree, Range};
use crate::engine::EngineError;
use crate::way::{Direction, above};
use crate::work::{FetchedRange, RecordBuffer};

type Record = (Vec<u8>, Bytes);

/// An iterator over the on-disk tree's records, in scan order.
pub(super) struct DiskScan<'a> {
    pin: &'a PinnedTree,
    way: Direction,
    from: Vec<u8>,
    to: Vec<u8>,
    /// The prefetched records, and the range of indexes that have not been returned yet.
    held: Option<(&'a RecordBuffer, std::ops::Range<usize>)>,
    /// The range to read from the tree once it is needed; `None`: no such range is left, or reading
    /// it has begun.
    rest: Option<(Vec<u8>, Vec<u8>)>,
    range: Option<Range<'a>>,
    /// The number of tombstones skipped.
    passed: u64,
    /// The records returned so far, or `None` unless `remember` was called.
    seen: Option<VisitedRecords>,
}

/// The records that [`DiskScan::next`] has returned.
#[derive(Default)]
struct VisitedRecords {
    records: RecordBuffer,
    /// The key up to which `records` is complete; `None`: not known for any key yet.
    until: Option<Vec<u8>>,
    /// The remaining byte budget, or `None` once the last record has exceeded it.
    bytes_left: Option<usize>,
}

impl VisitedRecords {
    /// Records that all keys up to and including `key` have been scanned.
    fn pass(&mut self, way: Direction, key: &[u8]) {
        way.set_bound(key, self.until.get_or_insert_default());
    }
}

impl<'a> DiskScan<'a> {
    /// Creates a scan of the records from `from` to `to`. `held` is a prefetched range that may
    /// contain the first records, which then need no disk read.
    pub(super) fn new(
        pin: &'a PinnedTree,
        held: Option<&'a FetchedRange>,
        way: Direction,
        (from, to): (&[u8], &[u8]),
    ) -> Self {
        let is_before_end = |key: &[u8]| to.is_empty() || key < to;
        let (held, rest) = match held {
            None => (None, Some((from.to_vec(), to.to_vec()))),
            Some(held) => {
                let records = &held.records;
                let first = records.all.partition_point(|(key, _)| records.key(key) < from);
                let end = records.all.partition_point(|(key, _)| is_before_end(records.key(key)));
                let rest = match way {
                    Direction::Up => (!held.to.is_empty() && is_before_end(&held.to))
                        .then(|| (held.to.clone(), to.to_vec())),
                    Direction::Back => {
                        (held.from.as_slice() > from).then(|| (from.to_vec(), held.from.clone()))
                    }
                };
                (Some((records, first..end)), rest)
            }
        };
        let (from, to) = (from.to_vec(), to.to_vec());
        Self { pin, way, from, to, held, rest, range: None, passed: 0, seen: None }
    }

    /// Remembers the records returned from now on, and stops after the first one that exceeds
    /// `bytes_max` in total. Without a limit, a long visit could fill the memory.
    pub(super) fn remember(&mut self, bytes_max: usize) {
        self.seen = Some(VisitedRecords { bytes_left: Some(bytes_max), ..Default::default() });
    }

    /// Returns the remembered records up to the first one that `fits` rejects, and the key range
    /// that they cover completely.
    pub(super) fn into_seen(
        self,
        mut fits: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Option<FetchedRange> {
        let VisitedRecords { mut records, until, .. } = self.seen?;
        let mut until = until?;
        let count =
            records.all.iter().take_while(|(key, value)| fits(records.key(key), value)).count();
        if let Some((left_out, _)) = records.all.get(count) {
            let left_out = records.key(left_out);
            until = if self.way == Direction::Up { left_out.to_vec() } else { above(left_out) };
        }
        records.truncate(count);
        Some(match self.way {
            Direction::Up => FetchedRange { from: self.from, to: until, records },
            Direction::Back => {
                records.all.reverse();
                FetchedRange { from: until, to: self.to, records }
            }
        })
    }

    /// True when the tree had to be read.
    pub(super) fn has_read(&self) -> bool {
        self.range.is_some()
    }

    /// Returns the number of tombstones skipped since the last call.
    pub(super) fn take_passed(&mut self) -> u64 {
        std::mem::take(&mut self.passed)
    }

    /// Returns the next record, or `None` at the end or if there is no record up to `limit`. The
    /// limit avoids skipping the tombstones beyond it.
    pub(super) fn next(&mut self, limit: Option<&[u8]>) -> Result<Option<Record>, EngineError> {
        let next = self.read(limit)?;
        if let Some(seen) = &mut self.seen
            && let Some(bytes_left) = seen.bytes_left
        {
            match (&next, limit) {
                (NextRecord::Record(record), _) => {
                    seen.pass(self.way, &record.0);
                    seen.records.push(&record.0, record.1.clone());
                    seen.bytes_left = bytes_left.checked_sub(record.0.len() + record.1.len());
                }
                (NextRecord::Passed, Some(limit)) => seen.pass(self.way, limit),
                (NextRecord::Passed, None) => {}
                (NextRecord::End, _) => {
                    let end = if self.way == Direction::Up { &self.to } else { &self.from };
                    seen.until = Some(end.clone());
                }
            }
        }
        Ok(if let NextRecord::Record(record) = next { Some(record) } else { None })
    }

    fn read(&mut self, limit: Option<&[u8]>) -> Result<NextRecord, EngineError> {
        if let Some((records, left)) = &mut self.held
            && let Some(at) = if self.way == Direction::Up { left.next() } else { left.next_back() }
            && let Some((key, value)) = records.all.get(at)
        {
            return Ok(NextRecord::Record((records.key(key).to_vec(), value.clone())));
        }
        if let Some((from, to)) = self.rest.take() {
            self.range = Some(self.pin.range(self.way, (&from, &to))?);
        }
        let Some(range) = &mut self.range else { return Ok(NextRecord::End) };
        let next = range.next(limit);
        self.passed += range.take_passed();
        next
    }
}

impl FetchedRange {
    /// True when a visit that starts at `from` begins within this range.
    pub(super) fn covers(&self, from: &[u8]) -> bool {
        from >= self.from.as_slice() && (self.to.is_empty() || from < self.to.as_slice())
    }

    /// True when a visit back from `to` (empty: from the end) begins within this range.
    pub(super) fn covers_up_to(&self, to: &[u8]) -> bool {
        let is_before_end = self.to.is_empty() || (!to.is_empty() && to <= self.to.as_slice());
        is_before_end && (to.is_empty() || self.from.as_slice() < to)
    }

    /// Adds this range to the sorted `ranges`. No range in the list contains another, so the
    /// ranges' ends are sorted too.
    pub(super) fn add_to(self, ranges: &mut Vec<Self>) {
        let at = ranges.partition_point(|known| known.from < self.from);
        if !ranges.iter().skip(at.saturating_sub(1)).take(2).any(|known| known.contains(&self)) {
            let contained = ranges.iter().skip(at).take_while(|known| self.contains(known)).count();
            ranges.splice(at..at + contained, [self]);
        }
    }

    /// True when this range contains `other`.
    fn contains(&self, other: &Self) -> bool {
        self.from <= other.from && self.end() >= other.end()
    }

    /// The range's end, for comparing: a range without an end sorts last.
    pub(super) fn end(&self) -> (bool, &[u8]) {
        (self.to.is_empty(), &self.to)
    }
}
