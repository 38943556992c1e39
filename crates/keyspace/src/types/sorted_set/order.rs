//! Defines and reads the score index of a large sorted set. The index has one record per member,
//! ordered by score and then by name, and *fence* records that count members.
//!
//! ```text
//! 03 | object u64 | 01         | ordered score u64 | member  -> empty
//! 03 | object u64 | 02 + level | where a stretch begins      -> members in it u64
//! ```
//!
//! A *place* is a position in the index, expressed as the part of a record's key after the tag. It
//! consists of a score and a name, or of a prefix of those bytes, which sorts before all places
//! that start with the prefix.
//!
//! Fences divide the index into ranges called *stretches*, and each fence stores the number of
//! members in its stretch. Computing a rank therefore only requires summing fences and counting
//! within one stretch, instead of scanning all members. The first stretch begins at the empty
//! place. A set with up to [`STRETCH_MAX`] members has a single stretch and no fence.
//!
//! When a level has many fences, each fence of the next level counts several stretches together,
//! like an inner node of a B-tree. Every such fence is at the same place as a fence of the level
//! below.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, FoundValue, Reader};

use super::score;
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::store::SUMMARY_TAG;
use crate::types::dictionary::CollectionMeta;

/// The tag of the score index records, among all records of a sorted set.
const MEMBERS: u8 = 1;
/// The tag of the fences of level 0. Each higher level uses the next tag.
const FENCES: u8 = 2;
const _: () = assert!(FENCES == SUMMARY_TAG);
/// The number of bytes before the index position in a record's key.
const HEAD_BYTES: usize = 10;

/// The maximum number of members in a stretch, the range between two fences. A larger stretch is
/// divided in two.
pub(super) const STRETCH_MAX: u64 = 2048;

/// The index position before all members.
pub(super) const START: &[u8] = b"";
/// The index position after all members, because no score is as high as these bytes.
pub(super) const END: &[u8] = &[u8::MAX; 8];

/// The direction in which members are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the lowest score up.
    Up,
    /// From the highest score down.
    Down,
}

/// Returns a member's position in the score index.
pub(super) fn place(score: f64, member: &[u8]) -> Vec<u8> {
    [&score::ordered(score).to_be_bytes(), member].concat()
}

/// The reverse of [`place`].
pub(super) fn member_at(place: &[u8]) -> Option<(f64, &[u8])> {
    let (score, member) = place.split_first_chunk()?;
    Some((score::disordered(u64::from_be_bytes(*score)), member))
}

fn key(set: &CollectionMeta, tag: u8, place: &[u8]) -> KeyBuf {
    let mut key = space::sub(set.object, &[tag]);
    key.push(place);
    key
}

/// Returns the key of a member's record in the score index.
pub(super) fn member_key(set: &CollectionMeta, score: f64, member: &[u8]) -> KeyBuf {
    let mut key = key(set, MEMBERS, &score::ordered(score).to_be_bytes());
    key.push(member);
    key
}

/// The key of a fence.
pub(super) fn fence_key(set: &CollectionMeta, level: u8, place: &[u8]) -> KeyBuf {
    key(set, FENCES + level, place)
}

/// Returns the record tags of the score index, each with the number of such records in this large
/// set. The fences of upper levels are too few to matter.
pub(crate) fn records_beside(record: &Record<'_>) -> Result<[(u8, u64); 2], EngineError> {
    let set = CollectionMeta::decode(record.payload())?;
    Ok([(MEMBERS, set.count), (FENCES, set.fences.into())])
}

/// Returns the index position in the key of a member or a fence.
pub(super) fn place_in(key: &KeyBuf) -> &[u8] {
    key.as_slice().get(HEAD_BYTES..).unwrap_or_default()
}

/// The key of a fence, and the number of members between it and the next one.
pub(super) type RankFence = (KeyBuf, u64);

/// Receives index positions, each with its record's value; `Break` ends the visit.
type Visitor<'a> = &'a mut dyn FnMut(&[u8], &FoundValue<'_>) -> ControlFlow<()>;

/// A reader for the score index of one sorted set.
#[derive(Clone, Copy)]
pub(super) struct ScoreIndex<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) set: &'a CollectionMeta,
}

/// The part of the score index between two adjacent fences.
struct IndexSpan {
    from: Vec<u8>,
    to: Vec<u8>,
    /// The number of members before the stretch.
    rank: u64,
    /// The number of members in the stretch.
    count: u64,
}

impl ScoreIndex<'_> {
    fn visit(
        &self,
        tag: u8,
        [from, to]: [&[u8]; 2],
        direction: Direction,
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if from >= to {
            return Ok(());
        }
        let (from, to) = (key(self.set, tag, from), key(self.set, tag, to));
        let visitor: Visitor<'_> =
            &mut |key, value| visitor(key.get(HEAD_BYTES..).unwrap_or_default(), value);
        match direction {
            Direction::Up => self.reader.visit(from.as_slice(), to.as_slice(), visitor),
            Direction::Down => self.reader.visit_back(from.as_slice(), to.as_slice(), visitor),
        }
    }

    /// Visits the index positions of the members between two positions.
    pub(super) fn walk(
        &self,
        between: [&[u8]; 2],
        direction: Direction,
        visitor: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        self.visit(MEMBERS, between, direction, &mut |place, _| visitor(place))
    }

    /// Returns the number of members before the index position `place`.
    pub(super) fn rank(&self, place: &[u8]) -> Result<u64, EngineError> {
        self.count([START, place])
    }

    /// How many levels of fences there are.
    fn levels(&self) -> u8 {
        if self.set.fences == 0 { 0 } else { 1 + self.set.top_level }
    }

    /// Returns the number of members between two index positions, without reading anything outside
    /// that range.
    pub(super) fn count(&self, [from, to]: [&[u8]; 2]) -> Result<u64, EngineError> {
        if from == START && to >= END {
            return Ok(self.set.count);
        }
        self.count_below(self.levels(), [from, to], [from == START, to >= END])
    }

    /// Counts the members between two index positions, using the fences of the levels below
    /// `above`. `are_edges` tells for each position whether a stretch is known to begin or end
    /// exactly there on those levels.
    fn count_below(
        &self,
        above: u8,
        [from, to]: [&[u8]; 2],
        are_edges: [bool; 2],
    ) -> Result<u64, EngineError> {
        if from >= to {
            return Ok(0);
        }
        let Some(level) = above.checked_sub(1) else {
            let [from, to] = [from, to].map(|place| key(self.set, MEMBERS, place));
            return self.reader.count(from.as_slice(), to.as_slice(), &mut || Ok(()));
        };
        // The whole stretches of this level lie between `first` and `last`.
        let edge = |place: &[u8], is_edge, direction| {
            let mut edge = None;
            if is_edge {
                return Ok(Some(fence_key(self.set, level, place)));
            }
            self.visit(FENCES + level, [from, to], direction, &mut |fence, _| {
                edge = Some(fence_key(self.set, level, fence));
                ControlFlow::Break(())
            })?;
            Ok::<_, EngineError>(edge)
        };
        let Some(first) = edge(from, are_edges[0], Direction::Up)? else {
            return self.count_below(level, [from, to], are_edges);
        };
        let last = edge(to, are_edges[1], Direction::Down)?;
        let last = last.ok_or_else(|| damaged("fences of a sorted set"))?;
        let inside = self.reader.sum(first.as_slice(), last.as_slice(), &mut || Ok(()))?;
        let before = self.count_below(level, [from, place_in(&first)], [false, true])?;
        Ok(before + inside + self.count_below(level, [place_in(&last), to], [true, false])?)
    }

    /// Skips `skipped` of the members between two index positions, and returns the position of the
    /// next one. The cost grows with `skipped`, which should not exceed a stretch.
    pub(super) fn skip(
        &self,
        between: [&[u8]; 2],
        direction: Direction,
        skipped: u64,
    ) -> Result<Option<Vec<u8>>, EngineError> {
        if between[0] >= between[1] {
            return Ok(None);
        }
        let [from, to] = between.map(|place| key(self.set, MEMBERS, place));
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let found = match direction {
            Direction::Up => self.reader.nth(from.as_slice(), to.as_slice(), skipped)?,
            Direction::Down => self.reader.nth_back(from.as_slice(), to.as_slice(), skipped)?,
        };
        Ok(found.map(|(mut key, _)| {
            key.drain(..HEAD_BYTES.min(key.len()));
            key
        }))
    }

    /// Returns the index position of the member with this rank, which must exist.
    pub(super) fn nth(&self, rank: u64) -> Result<Vec<u8>, EngineError> {
        let all =
            IndexSpan { from: START.to_vec(), to: END.to_vec(), rank: 0, count: self.set.count };
        let narrow = |outer, level| self.stretch(level, &outer, rank);
        let stretch = (0..self.levels()).rev().try_fold(all, narrow)?;
        let between = [stretch.from.as_slice(), stretch.to.as_slice()];
        let inside = rank - stretch.rank;
        let found = if inside < stretch.count / 2 {
            self.skip(between, Direction::Up, inside)?
        } else {
            self.skip(between, Direction::Down, stretch.count.saturating_sub(inside + 1))?
        };
        found.ok_or_else(|| damaged("order of a sorted set"))
    }

    /// Returns the range between two fences of `level` that lies within `outer` and contains the
    /// member with this `rank`. The search starts at the nearer end of `outer`.
    fn stretch(&self, level: u8, outer: &IndexSpan, rank: u64) -> Result<IndexSpan, EngineError> {
        let between = [outer.from.as_slice(), outer.to.as_slice()];
        let mut found: Option<IndexSpan> = None;
        if rank < outer.rank + outer.count / 2 {
            let mut before = outer.rank;
            self.fences(level, between, Direction::Up, &mut |fence, count| {
                if let Some(found) = &mut found {
                    found.to = fence.to_vec();
                    return ControlFlow::Break(());
                }
                if rank < before + count {
                    let (from, to) = (fence.to_vec(), outer.to.clone());
                    found = Some(IndexSpan { from, to, rank: before, count });
                }
                before += count;
                ControlFlow::Continue(())
            })?;
        } else {
            let (mut before, mut to) = (outer.rank + outer.count, outer.to.clone());
            self.fences(level, between, Direction::Down, &mut |fence, count| {
                before = before.saturating_sub(count);
                let next = std::mem::replace(&mut to, fence.to_vec());
                if rank < before {
                    return ControlFlow::Continue(());
                }
                found = Some(IndexSpan { from: fence.to_vec(), to: next, rank: before, count });
                ControlFlow::Break(())
            })?;
        }
        found.ok_or_else(|| damaged("fences of a sorted set"))
    }

    /// Counts the members in the stretches between two index positions. Stops counting at `enough`.
    pub(super) fn fenced(&self, between: [&[u8]; 2], enough: u64) -> Result<u64, EngineError> {
        // The last stretch is not counted, because it may extend past the range.
        let (mut inside, mut last) = (0, 0);
        self.fences(0, between, Direction::Up, &mut |_, count| {
            inside += std::mem::replace(&mut last, count);
            if inside < enough { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(inside)
    }

    /// Visits the fences of `level` between two index positions, each with its count.
    pub(super) fn fences(
        &self,
        level: u8,
        between: [&[u8]; 2],
        direction: Direction,
        visitor: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let mut is_damaged = false;
        self.visit(FENCES + level, between, direction, &mut |fence, value| {
            let Ok(count) = <[u8; 8]>::try_from(&**value) else {
                is_damaged = true;
                return ControlFlow::Break(());
            };
            visitor(fence, u64::from_be_bytes(count))
        })?;
        if is_damaged { Err(damaged("fence")) } else { Ok(()) }
    }

    /// Returns the last fence of `level` at or before the index position `place`.
    pub(super) fn fence_of(&self, level: u8, place: &[u8]) -> Result<RankFence, EngineError> {
        let (first, mut behind) =
            (fence_key(self.set, level, START), fence_key(self.set, level, place));
        behind.push(b"\0");
        let (mut fence, mut count) = (KeyBuf::EMPTY, None);
        self.reader.visit_back(first.as_slice(), behind.as_slice(), &mut |key, value| {
            fence.push(key);
            count = <[u8; 8]>::try_from(&**value).ok().map(u64::from_be_bytes);
            ControlFlow::Break(())
        })?;
        Ok((fence, count.ok_or_else(|| damaged("fences of a sorted set"))?))
    }
}
