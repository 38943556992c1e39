//! Iterates over and counts a range of consecutive members in a small or large sorted set.

use std::ops::ControlFlow;

use quorate_engine::EngineError;

use super::order::{self, Direction, END, START, STRETCH_MAX, ScoreIndex};
use super::score;
use crate::layout::space::damaged;
use crate::types::dictionary::{Dictionary, Form};
use crate::types::packed;

/// The number of members at which counting stops, because that is enough to know that a slice is
/// long.
const MUCH: u64 = 32 * 1024;

/// An owned copy of a member and its score.
pub(super) type Member = (Vec<u8>, f64);

/// A range of consecutive members, and the direction in which they are visited.
#[derive(Debug)]
pub(super) struct Slice {
    /// The two index positions that enclose the members.
    pub(super) between: [Vec<u8>; 2],
    /// The direction in which the members are visited.
    pub(super) direction: Direction,
    /// The number of members to skip at the start.
    pub(super) skip: u64,
    /// The maximum number of members to visit.
    pub(super) take: u64,
}

impl Slice {
    /// Up to `take` members from one end, without the first `skip`.
    pub(super) fn from_end(direction: Direction, skip: u64, take: u64) -> Self {
        Self { between: [START.to_vec(), END.to_vec()], direction, skip, take }
    }

    /// Calls `receive` for each member with its score.
    pub(super) fn visit(
        &self,
        set: &Dictionary<'_>,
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
        set: &Dictionary<'_>,
        receive: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        if self.take == 0 {
            return Ok(());
        }
        match &set.form {
            Form::Packed { bytes, .. } => {
                let [from, to] = &self.between;
                let mut inside = small(bytes, [from, to])?;
                if self.direction == Direction::Down {
                    inside.reverse();
                }
                let bound = |number| usize::try_from(number).unwrap_or(usize::MAX);
                let wanted = inside.into_iter().skip(bound(self.skip)).take(bound(self.take));
                for (member, score) in wanted {
                    if receive(member, score).is_break() {
                        break;
                    }
                }
                Ok(())
            }
            Form::Spread(spread) => {
                self.visit_order(&ScoreIndex { reader: set.reader(), set: spread }, receive)
            }
        }
    }

    fn visit_order(
        &self,
        order: &ScoreIndex<'_>,
        receive: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let ([mut from, mut to], mut skip) = (self.between.clone(), self.skip);
        // If many members must be skipped, the fences are used.
        if skip > STRETCH_MAX {
            match self.direction {
                Direction::Up => {
                    let rank = order.rank(&from)?.saturating_add(skip);
                    if rank >= order.set.count {
                        return Ok(());
                    }
                    from = order.nth(rank)?;
                }
                Direction::Down => {
                    let behind = order.rank(&to)?;
                    if behind <= skip {
                        return Ok(());
                    }
                    to = order.nth(behind - skip)?;
                }
            }
            skip = 0;
        }
        let (mut left, mut is_damaged) = (self.take, false);
        order.walk([&from, &to], self.direction, &mut |place| {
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
    pub(super) fn reach(&self, set: &Dictionary<'_>) -> Result<u64, EngineError> {
        let Form::Spread(spread) = &set.form else { return Ok(0) };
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
    pub(super) fn members(&self, set: &Dictionary<'_>) -> Result<Vec<Member>, EngineError> {
        let mut members = Vec::new();
        self.visit(set, &mut |member, score| members.push((member.to_vec(), score)))?;
        Ok(members)
    }
}

/// The members of a small sorted set between two index positions, with their scores.
fn small<'a>(bytes: &'a [u8], [from, to]: [&[u8]; 2]) -> Result<Vec<(&'a [u8], f64)>, EngineError> {
    let mut inside = Vec::new();
    for element in packed::elements(bytes) {
        let (member, score) = (element.name, score::decode(element.value)?);
        if !is_before(member, score, from) && is_before(member, score, to) {
            inside.push((member, score));
        }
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
pub(super) fn count(set: &Dictionary<'_>, [from, to]: [&[u8]; 2]) -> Result<u64, EngineError> {
    match &set.form {
        Form::Packed { bytes, .. } => Ok(small(bytes, [from, to])?.len() as u64),
        Form::Spread(spread) => ScoreIndex { reader: set.reader(), set: spread }.count([from, to]),
    }
}
