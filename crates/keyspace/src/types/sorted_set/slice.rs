//! Iterates over and counts a range of consecutive members in a small or large sorted set.

use std::ops::{ControlFlow, Range};

use quorate_engine::EngineError;

use super::order::{self, Direction, END, START, STRETCH_MAX, ScoreIndex};
use super::score;
use crate::layout::space::damaged;
use crate::types::dictionary::{CollectionView, Storage};
use crate::types::packed;

/// The number of members at which counting stops, because that is enough to know that a slice is
/// long.
const MUCH: u64 = 32 * 1024;

/// Up to this many members are skipped by visiting them, which is faster than a second seek.
const VISITED_SKIP_MAX: u64 = 16;

/// An owned copy of a member and its score.
pub(super) type Member = (Vec<u8>, f64);

/// A range of consecutive members, and the direction in which they are visited.
#[derive(Debug)]
pub(super) struct MemberRange {
    /// The two index positions that enclose the members.
    pub(super) between: [Vec<u8>; 2],
    /// The direction in which the members are visited.
    pub(super) direction: Direction,
    /// The number of members to skip at the start.
    pub(super) skip: u64,
    /// The maximum number of members to visit.
    pub(super) take: u64,
}

impl MemberRange {
    /// Up to `take` members from one end, without the first `skip`.
    pub(super) fn from_end(direction: Direction, skip: u64, take: u64) -> Self {
        Self { between: [START.to_vec(), END.to_vec()], direction, skip, take }
    }

    /// Calls `receive` for each member with its score.
    pub(super) fn visit(
        &self,
        set: &CollectionView<'_>,
        receive: &mut dyn FnMut(&[u8], f64),
    ) -> Result<(), EngineError> {
        self.visit_until(set, &mut |member, score| {
            receive(member, score);
            ControlFlow::Continue(())
        })
    }

    /// Like `visit`, but stops when `receive` returns `Break`.
    pub(super) fn visit_until(
        &self,
        set: &CollectionView<'_>,
        receive: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        if self.take == 0 {
            return Ok(());
        }
        match &set.form {
            Storage::Packed { bytes, count } => self.visit_small(bytes, *count, receive),
            Storage::Spread(spread) => {
                self.visit_order(&ScoreIndex { reader: set.reader(), set: spread }, receive)
            }
        }
    }

    fn visit_small(
        &self,
        bytes: &[u8],
        count: u64,
        receive: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let [from, to] = &self.between;
        let inside = ranks_in_small(bytes, count, [from, to])?;
        let bound = |number| usize::try_from(number).unwrap_or(usize::MAX);
        let skip = bound(self.skip).min(inside.len());
        let take = bound(self.take).min(inside.len() - skip);
        let (mut up, mut down);
        let wanted: &mut dyn Iterator<Item = _> = if self.direction == Direction::Up {
            up = packed::elements(bytes).skip(inside.start + skip).take(take);
            &mut up
        } else {
            let mut ascending = Vec::with_capacity(take);
            ascending.extend(packed::elements(bytes).skip(inside.end - skip - take).take(take));
            down = ascending.into_iter().rev();
            &mut down
        };
        for element in wanted {
            if receive(element.name, score::decode(element.value)?).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the index position that becomes the slice's bound once `skip` members are skipped,
    /// or `None` if the set ends before that.
    fn bound_after_skip(&self, order: &ScoreIndex<'_>) -> Result<Option<Vec<u8>>, EngineError> {
        let [from, to] = &self.between;
        // The upper bound is exclusive, so it becomes the last member that is skipped.
        match (self.direction, self.skip) {
            (Direction::Up, ..=STRETCH_MAX) => order.skip([from, to], Direction::Up, self.skip),
            (Direction::Down, ..=STRETCH_MAX) => {
                order.skip([from, to], Direction::Down, self.skip - 1)
            }
            (Direction::Up, _) => {
                let rank = order.rank(from)?.saturating_add(self.skip);
                (rank < order.set.count).then(|| order.nth(rank)).transpose()
            }
            (Direction::Down, _) => {
                order.rank(to)?.checked_sub(self.skip).map(|rank| order.nth(rank)).transpose()
            }
        }
    }

    fn visit_order(
        &self,
        order: &ScoreIndex<'_>,
        receive: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let ([mut from, mut to], mut skip) = (self.between.each_ref(), self.skip);
        let bound;
        if skip > VISITED_SKIP_MAX {
            let Some(found) = self.bound_after_skip(order)? else { return Ok(()) };
            bound = found;
            match self.direction {
                Direction::Up => from = &bound,
                Direction::Down => to = &bound,
            }
            skip = 0;
        }
        let (mut left, mut is_damaged) = (self.take, false);
        order.walk([from, to], self.direction, &mut |place| {
            if skip > 0 {
                skip -= 1;
                return ControlFlow::Continue(());
            }
            let Some((score, member)) = order::member_at(place) else {
                is_damaged = true;
                return ControlFlow::Break(());
            };
            receive(member, score)?;
            left -= 1;
            if left > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if is_damaged { Err(damaged("order of a sorted set")) } else { Ok(()) }
    }

    /// Estimates the number of members in the slice. The result is exact only to the nearest
    /// fences, and counting stops at [`MUCH`].
    pub(super) fn reach(&self, set: &CollectionView<'_>) -> Result<u64, EngineError> {
        let Storage::Spread(spread) = &set.form else { return Ok(0) };
        let [from, to] = &self.between;
        let inside = if from.as_slice() == START && to.as_slice() == END {
            spread.count
        } else {
            let order = ScoreIndex { reader: set.reader(), set: spread };
            order.fenced([from, to], self.skip.saturating_add(MUCH))?
        };
        Ok(inside.saturating_sub(self.skip).min(self.take))
    }

    /// Owned copies of the members, with their scores.
    pub(super) fn members(&self, set: &CollectionView<'_>) -> Result<Vec<Member>, EngineError> {
        let mut members = Vec::new();
        self.visit(set, &mut |member, score| members.push((member.to_vec(), score)))?;
        Ok(members)
    }
}

/// The ranks of the members between two index positions, in a small sorted set of `count` members.
fn ranks_in_small(
    bytes: &[u8],
    count: u64,
    [from, to]: [&[u8]; 2],
) -> Result<Range<usize>, EngineError> {
    if from == START && to == END {
        return Ok(0..usize::try_from(count).unwrap_or(usize::MAX));
    }
    let mut inside = 0..0;
    for element in packed::elements(bytes) {
        let (member, score) = (element.name, score::decode(element.value)?);
        if !is_before(member, score, to) {
            break;
        }
        inside.start += usize::from(is_before(member, score, from));
        inside.end += 1;
    }
    Ok(inside)
}

/// True when a member comes before `place`.
fn is_before(member: &[u8], score: f64, place: &[u8]) -> bool {
    place.split_first_chunk().is_some_and(|(bound, name)| {
        (score::ordered(score), member) < (u64::from_be_bytes(*bound), name)
    })
}

/// Returns the number of members between two index positions.
pub(super) fn count(set: &CollectionView<'_>, [from, to]: [&[u8]; 2]) -> Result<u64, EngineError> {
    match &set.form {
        Storage::Packed { bytes, count } => {
            Ok(ranks_in_small(bytes, *count, [from, to])?.len() as u64)
        }
        Storage::Spread(spread) => {
            ScoreIndex { reader: set.reader(), set: spread }.count([from, to])
        }
    }
}
