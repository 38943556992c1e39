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
//! A checksum alone can't tell a flipped bit from a torn write, but the end record can: every write
//! that was fsynced has one. One flipped bit breaks one record. If it breaks the last entry, the
//! end record is still behind it. If it breaks the end record, no entry is missing. When the power
//! fails, any subset of the *blocks* of the last write may be lost, in any order. A lost block
//! reads as zeros. But the disk may also have lost a block that was durable. Nobody can tell these
//! two cases apart, so the log reports a doubt.

use std::collections::BTreeMap;

use super::record::{HEADER_BYTES, Header, Position, RecordKind};
use super::walk::{BLOCK_BYTES, Walk};
use crate::id::{GroupId, Index, NodeId, Term};

/// Why the end of the log was cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CutReason {
    /// A write that never ended, and so was never fsynced: no acknowledged entry is lost.
    Torn,
    /// A write with missing blocks: most likely it was never fsynced, but that can't be proven.
    InDoubt,
}

/// What is known about the entries that were cut in doubt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lost {
    /// For each group with a header that is still there.
    pub(super) seen: BTreeMap<GroupId, CutEntries>,
    /// Votes whose header is still there.
    pub(super) votes: BTreeMap<GroupId, (Term, NodeId)>,
    /// Records without even a header: each group may have lost this many more than are seen.
    pub(super) missing: Missing,
}

/// How many records are missing without a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    /// The number is known from the record that ends the write.
    Counted(u64),
    /// At least this many. The end record is missing too, so most likely the write never ended.
    Some(u64),
}

impl Default for Missing {
    fn default() -> Self {
        Self::Counted(0)
    }
}

/// What headers behind the cut say about a group's entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CutEntries {
    /// The entry at which the log was cut, if its header is there.
    pub(super) first: Option<Index>,
    /// The highest entry that a header names.
    pub(super) index: Index,
    /// The highest term of an entry.
    pub(super) term: Term,
    /// How many entries.
    pub(super) entries: u64,
}

/// The state of the log's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing was cut.
    Clean,
    /// Cut without a message.
    Torn,
    /// Cut, and the node must not vote as if there had been no more entries.
    InDoubt(Lost),
}

/// Damage: where, and what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Damage {
    /// The segment and the first bad byte.
    pub(super) at: Position,
    /// What is wrong.
    pub(super) what: &'static str,
}

/// Judges the segments that are not sealed, in order. Everything before `durable` is certainly
/// durable: it is the highest of the marks and seals.
pub(super) fn classify_end(walks: &[Walk], durable: Position) -> Result<Vec<Verdict>, Damage> {
    let last = walks.iter().rposition(Walk::has_content).unwrap_or(0);
    let mut verdicts = Vec::with_capacity(walks.len());
    for (i, walk) in walks.iter().enumerate() {
        let at = Position { segment: walk.segment, offset: walk.stop };
        if at < durable && (i >= last || durable.segment == walk.segment) {
            let what = "a record that had been synced to disk is no longer valid";
            return Err(Damage { at, what });
        }
        if i < last {
            verdicts.push(followed(walk, walks.get(i + 1..).unwrap_or_default())?);
        } else {
            verdicts.push(tail(walk, at)?);
        }
    }
    Ok(verdicts)
}

/// Judges a segment with later ones: it must end exactly where the first write in the next one
/// says.
fn followed(walk: &Walk, later: &[Walk]) -> Result<Verdict, Damage> {
    let at = Position { segment: walk.segment, offset: walk.stop };
    let named =
        later.iter().flat_map(Walk::marks).filter(|mark| mark.segment == walk.segment).max();
    match named {
        Some(mark) if mark == at => Ok(Verdict::Clean),
        _ => Err(Damage { at, what: "records are missing before the next segment" }),
    }
}

fn tail(walk: &Walk, at: Position) -> Result<Verdict, Damage> {
    let tail = &walk.tail;
    let Some(nonzero_end) = tail.nonzero_end else { return Ok(Verdict::Clean) };
    let reach = match &tail.broken {
        Some(header) => header.end(at.offset),
        None => at.offset.checked_add(HEADER_BYTES),
    };
    let stops_inside = reach.is_some_and(|reach| nonzero_end <= reach);
    // If the header is all zeros, this is not a torn write: a write starts with its first byte.
    if tail.behind.is_empty() && stops_inside {
        return Ok(Verdict::Torn);
    }
    if tail.lost_block {
        return Ok(Verdict::InDoubt(lost(walk)));
    }
    let what = match tail.behind.is_empty() {
        true => "a record is not valid, and this is not a torn write",
        false => "a record is not valid, but later ones are valid",
    };
    Err(Damage { at, what })
}

fn lost(walk: &Walk) -> Lost {
    let mut lost = Lost { missing: missing(walk), ..Lost::default() };
    let broken = walk.tail.broken.iter().map(|header| (header, true));
    for (header, is_first) in broken.chain(walk.tail.behind.iter().map(|header| (header, false))) {
        lost.see(header, is_first);
    }
    lost
}

/// How many records have lost even their header. One block may contain several small ones.
fn missing(walk: &Walk) -> Missing {
    let tail = &walk.tail;
    let ends = || tail.behind.iter().filter(|header| header.kind == RecordKind::End);
    let Some(start) = ends().map(|end| end.aux).min() else {
        return Missing::Some(u64::from(tail.broken.is_none()).max(before_fragment(walk)));
    };
    let written: u64 = ends().map(|end| end.index.0).sum();
    let is_of_it = |header: &Header| header.kind != RecordKind::End;
    let records = walk.records.iter().filter(|record| u64::from(record.offset) >= start);
    let valid = records.filter(|record| is_of_it(&record.header)).count() as u64;
    let seen = tail.broken.iter().chain(&tail.behind).filter(|it| is_of_it(it)).count() as u64;
    Missing::Counted(written.saturating_sub(valid + seen))
}

/// How many records may be missing when only the last part of a header is left. It belongs to the
/// record that ended the write, and its first part was in the missing block.
fn before_fragment(walk: &Walk) -> u64 {
    let tail = &walk.tail;
    let Some(end) = tail.nonzero_end.filter(|_| tail.behind.is_empty()) else { return 0 };
    let from = match &tail.broken {
        Some(header) => header.end(walk.stop).unwrap_or(end),
        None => walk.stop,
    };
    let is_fragment = end % BLOCK_BYTES < HEADER_BYTES && from < end;
    if is_fragment { u64::from(end.saturating_sub(from) / HEADER_BYTES) } else { 0 }
}

impl Lost {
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

impl CutEntries {
    /// The highest entry that may have been lost; the log now ends at `last`.
    pub(super) fn reach(&self, last: Index, missing: Missing) -> Index {
        // The entries of one write are consecutive.
        let before = self.first.map_or(last, Index::prev);
        let follow = |count: u64| Index(before.0 + self.entries + count);
        match missing {
            // Except when a snapshot has replaced the earlier entries.
            Missing::Counted(count) if self.index > follow(count) => Index(self.index.0 + count),
            Missing::Counted(count) | Missing::Some(count) => self.index.max(follow(count)),
        }
    }
}
