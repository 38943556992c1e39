//! Classifies the end of the log as clean, torn, in doubt (acknowledged entries may be lost) or
//! damaged. The analysis is a pure function.
//!
//! It relies on four facts: only one write is in progress at a time, each write is fsynced before
//! the next starts, each write ends with an [`RecordKind::End`] record, and the file was initially
//! filled with zeros. Let `p` be the first position without a valid record:
//!
//! | at and behind `p` | verdict |
//! |---|---|
//! | a record says that the log was durable beyond `p` | damage |
//! | zeros only | clean end |
//! | the write stops inside the record at `p`, zeros from there on | torn: it never ended, so it was never fsynced; cut silently |
//! | anything else, and a whole block of it is missing | in doubt |
//! | anything else | damage |
//!
//! A checksum alone can't distinguish a flipped bit from a torn write, but the end record can,
//! because every fsynced write has one. One flipped bit corrupts one record. If that record is the
//! last entry, the end record still follows it. If it is the end record, no entry is missing. When
//! the power fails, any subset of the *blocks* of the last write may be lost, in any order. A lost
//! block reads as zeros. But the disk may also have lost a block that was durable. Recovery can't
//! distinguish these two cases, so it reports the end of the log as in doubt.

use std::collections::BTreeMap;

use super::record::{HEADER_BYTES, Header, Position, RecordKind};
use super::walk::{BLOCK_BYTES, SegmentScan};
use crate::id::{GroupId, Index, NodeId, Term};

/// Why recovery has truncated the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TruncationReason {
    /// The last write is incomplete, so it was never fsynced and no acknowledged entry is lost.
    Torn,
    /// Blocks of the last write are missing. The write was probably never fsynced, but if it was,
    /// acknowledged entries are lost.
    InDoubt,
}

/// Describes the truncated records of a write that may have been acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LostRecords {
    /// The truncated entries of each group for which at least one record header has survived.
    pub(super) seen: BTreeMap<GroupId, TruncatedEntries>,
    /// Each group's highest term and vote in the truncated records whose headers have survived.
    pub(super) votes: BTreeMap<GroupId, (Term, NodeId)>,
    /// The number of records whose headers are lost. Any group may have lost this many entries in
    /// addition to those in `seen`.
    pub(super) missing: LostRecordCount,
}

/// How many records of a torn write are missing entirely, including their headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LostRecordCount {
    /// The exact number of lost records, computed from the record count in the write's end record.
    Counted(u64),
    /// A lower bound for the number of lost records. The write's end record is missing too, so the
    /// write probably never completed.
    Some(u64),
}

impl Default for LostRecordCount {
    fn default() -> Self {
        Self::Counted(0)
    }
}

/// Summarizes one group's truncated entries, based on the record headers that have survived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TruncatedEntries {
    /// The index of the entry at the truncation point, if that entry's header has survived.
    pub(super) first: Option<Index>,
    /// The highest entry index in any surviving header.
    pub(super) index: Index,
    /// The highest term of a truncated entry or snapshot reset.
    pub(super) term: Term,
    /// The number of truncated entries whose headers have survived.
    pub(super) entries: u64,
}

/// The classification of the end of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SegmentTailStatus {
    /// The segment ends with a valid record, so nothing is truncated.
    Clean,
    /// An incomplete write is truncated. It was never fsynced, so no acknowledged entry is lost.
    Torn,
    /// A write that may have been acknowledged is truncated. The node must vote as if it still had
    /// the lost entries.
    InDoubt(LostRecords),
}

/// The position and description of corruption that prevents recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogCorruption {
    /// The segment and the first bad byte.
    pub(super) at: Position,
    /// A description of the corruption.
    pub(super) what: &'static str,
}

/// Classifies the end of each unsealed segment, in order. `durable` is the highest position up to
/// which a record header or a sealed segment proves that the log was durable.
pub(super) fn classify_end(
    walks: &[SegmentScan],
    durable: Position,
) -> Result<Vec<SegmentTailStatus>, LogCorruption> {
    let last = walks.iter().rposition(SegmentScan::has_content).unwrap_or(0);
    let mut verdicts = Vec::with_capacity(walks.len());
    for (i, walk) in walks.iter().enumerate() {
        let at = Position { segment: walk.segment, offset: walk.stop };
        if at < durable && (i >= last || durable.segment == walk.segment) {
            let what = "a record that had been synced to disk is no longer valid";
            return Err(LogCorruption { at, what });
        }
        if i < last {
            verdicts.push(followed(walk, walks.get(i + 1..).unwrap_or_default())?);
        } else {
            verdicts.push(tail(walk, at)?);
        }
    }
    Ok(verdicts)
}

/// Classifies a segment that is followed by segments with records. The segment must end exactly at
/// the position that the first write in the next segment recorded as durable.
fn followed(walk: &SegmentScan, later: &[SegmentScan]) -> Result<SegmentTailStatus, LogCorruption> {
    let at = Position { segment: walk.segment, offset: walk.stop };
    let named =
        later.iter().flat_map(SegmentScan::marks).filter(|mark| mark.segment == walk.segment).max();
    match named {
        Some(mark) if mark == at => Ok(SegmentTailStatus::Clean),
        _ => Err(LogCorruption { at, what: "records are missing before the next segment" }),
    }
}

fn tail(walk: &SegmentScan, at: Position) -> Result<SegmentTailStatus, LogCorruption> {
    let tail = &walk.tail;
    let Some(nonzero_end) = tail.nonzero_end else { return Ok(SegmentTailStatus::Clean) };
    let reach = match &tail.broken {
        Some(header) => header.end(at.offset),
        None => at.offset.checked_add(HEADER_BYTES),
    };
    let stops_inside = reach.is_some_and(|reach| nonzero_end <= reach);
    // The write is torn only if nothing follows the invalid record. An all-zero header with data
    // after it is not a torn write, because a write starts with its first byte.
    if tail.behind.is_empty() && stops_inside {
        return Ok(SegmentTailStatus::Torn);
    }
    if tail.lost_block {
        return Ok(SegmentTailStatus::InDoubt(lost(walk)));
    }
    let what = match tail.behind.is_empty() {
        true => "a record is not valid, and this is not a torn write",
        false => "a record is not valid, but later ones are valid",
    };
    Err(LogCorruption { at, what })
}

fn lost(walk: &SegmentScan) -> LostRecords {
    let mut lost = LostRecords { missing: missing(walk), ..LostRecords::default() };
    let broken = walk.tail.broken.iter().map(|header| (header, true));
    for (header, is_first) in broken.chain(walk.tail.behind.iter().map(|header| (header, false))) {
        lost.see(header, is_first);
    }
    lost
}

/// Counts the records whose headers are lost too. One lost block may contain several small records.
fn missing(walk: &SegmentScan) -> LostRecordCount {
    let tail = &walk.tail;
    let ends = || tail.behind.iter().filter(|header| header.kind == RecordKind::End);
    let Some(start) = ends().map(|end| end.aux).min() else {
        return LostRecordCount::Some(u64::from(tail.broken.is_none()).max(before_fragment(walk)));
    };
    let written: u64 = ends().map(|end| end.index.0).sum();
    let is_of_it = |header: &Header| header.kind != RecordKind::End;
    let records = walk.records.iter().filter(|record| u64::from(record.offset) >= start);
    let valid = records.filter(|record| is_of_it(&record.header)).count() as u64;
    let seen = tail.broken.iter().chain(&tail.behind).filter(|it| is_of_it(it)).count() as u64;
    LostRecordCount::Counted(written.saturating_sub(valid + seen))
}

/// Estimates the number of lost records if only the last part of a header has survived. That header
/// belongs to the write's end record, and its first part was in the lost block.
fn before_fragment(walk: &SegmentScan) -> u64 {
    let tail = &walk.tail;
    let Some(end) = tail.nonzero_end.filter(|_| tail.behind.is_empty()) else { return 0 };
    let from = match &tail.broken {
        Some(header) => header.end(walk.stop).unwrap_or(end),
        None => walk.stop,
    };
    let is_fragment = end % BLOCK_BYTES < HEADER_BYTES && from < end;
    if is_fragment { u64::from(end.saturating_sub(from) / HEADER_BYTES) } else { 0 }
}

impl LostRecords {
    fn see(&mut self, header: &Header, is_first: bool) {
        let seen = match header.kind {
            RecordKind::Entry | RecordKind::State | RecordKind::Reset | RecordKind::HardState => {
                let seen = self.seen.entry(header.group).or_default();
                seen.index = seen.index.max(header.index);
                seen
            }
            RecordKind::Purge | RecordKind::Settled => self.seen.entry(header.group).or_default(),
            RecordKind::End => return,
        };
        if matches!(header.kind, RecordKind::Entry | RecordKind::Reset) {
            seen.term = seen.term.max(header.term);
        }
        if header.kind == RecordKind::Entry {
            seen.first = seen.first.or(is_first.then_some(header.index));
            seen.entries += 1;
        }
        if matches!(header.kind, RecordKind::HardState | RecordKind::State) {
            let vote = self.votes.entry(header.group).or_default();
            *vote = (*vote).max((header.term, NodeId(header.aux)));
        }
    }
}

impl TruncatedEntries {
    /// Returns the highest index that may have been lost. `last` is the last index after
    /// truncation.
    pub(super) fn reach(&self, last: Index, missing: LostRecordCount) -> Index {
        // The entries of one write are consecutive.
        let before = self.first.map_or(last, Index::prev);
        let follow = |count: u64| Index(before.0 + self.entries + count);
        match missing {
            // The indexes jump ahead if a snapshot has replaced the earlier entries.
            LostRecordCount::Counted(count) if self.index > follow(count) => {
                Index(self.index.0 + count)
            }
            LostRecordCount::Counted(count) | LostRecordCount::Some(count) => {
                self.index.max(follow(count))
            }
        }
    }
}
