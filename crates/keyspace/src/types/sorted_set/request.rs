//! Parses the arguments of ZRANGE and similar commands, and resolves them to a range of members.

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use super::order::{self, Direction, END, START};
use super::score;
use super::slice::MemberRange;
use crate::context::number;
use crate::context::stop::EarlyExit;
use crate::types::dictionary::CollectionView;

/// How members are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RangeKind {
    /// By their ranks, counted from 0.
    Rank,
    Score,
    /// By their names, if all scores are equal.
    Name,
}

/// A limit of a range of names.
#[derive(Clone, Copy, Debug)]
pub(super) enum LexBound<'a> {
    /// `-`.
    Lowest,
    /// `+`.
    Highest,
    /// The bound lies just before this name.
    Before(&'a [u8]),
    /// The bound lies just after this name.
    Behind(&'a [u8]),
}

impl LexBound<'_> {
    /// Finds the index position of the first member after this bound by binary search, for a set
    /// whose scores differ. Redis promises nothing in that case, but still treats the names as
    /// sorted, which they often are.
    fn search(self, set: &CollectionView<'_>) -> Result<Vec<u8>, EngineError> {
        let is_passed = |name: &[u8]| match self {
            Self::Lowest => false,
            Self::Highest => true,
            Self::Before(bound) => name < bound,
            Self::Behind(bound) => name <= bound,
        };
        let (mut from, mut to, mut found) = (0, set.len(), END.to_vec());
        while from < to {
            let (middle, mut member) = (from + (to - from) / 2, None);
            MemberRange::from_end(Direction::Up, middle, 1).visit(set, &mut |name, score| {
                member = (!is_passed(name)).then(|| order::place(score, name));
            })?;
            match member {
                Some(place) => (to, found) = (middle, place),
                None => from = middle + 1,
            }
        }
        Ok(found)
    }
}

/// The requested members.
#[derive(Debug)]
pub(super) enum RangeRequest<'a> {
    Ranks(i64, i64),
    /// A half-open range of scores, with both limits encoded by `score::ordered`.
    Scores([u64; 2]),
    Names([LexBound<'a>; 2]),
}

/// A limit of a range of scores: with `(` in front, the score itself is excluded.
fn score_bound(text: &[u8], is_upper: bool) -> Option<u64> {
    let (score, is_open) = match text {
        [b'(', score @ ..] => (score, true),
        score => (score, false),
    };
    let ordered = score::ordered(score::parse_bound(score)?);
    // A member is in the range if its score is at least the lower limit and below the upper one.
    Some(ordered + u64::from(is_open != is_upper))
}

fn name_bound(text: &[u8], is_upper: bool) -> Option<LexBound<'_>> {
    match text {
        b"-" => Some(LexBound::Lowest),
        b"+" => Some(LexBound::Highest),
        [b'[', name @ ..] if is_upper => Some(LexBound::Behind(name)),
        [b'[', name @ ..] => Some(LexBound::Before(name)),
        [b'(', name @ ..] if is_upper => Some(LexBound::Before(name)),
        [b'(', name @ ..] => Some(LexBound::Behind(name)),
        _ => None,
    }
}

impl<'a> RangeRequest<'a> {
    /// The range from `low` to `high`.
    pub(super) fn parse(by: RangeKind, low: &'a [u8], high: &'a [u8]) -> Result<Self, EarlyExit> {
        let pair = |low: Option<_>, high: Option<_>| Some([low?, high?]);
        match by {
            RangeKind::Rank => {
                Ok(Self::Ranks(number::parse_or_error(low)?, number::parse_or_error(high)?))
            }
            RangeKind::Score => pair(score_bound(low, false), score_bound(high, true))
                .map(Self::Scores)
                .ok_or_else(|| Reply::err("min or max is not a float").into()),
            RangeKind::Name => match (name_bound(low, false), name_bound(high, true)) {
                (Some(low), Some(high)) => Ok(Self::Names([low, high])),
                _ => Err(Reply::err("min or max not valid string range item").into()),
            },
        }
    }

    /// Returns the two index positions that enclose the requested members. For a range of ranks,
    /// the positions enclose the whole set.
    pub(super) fn between(&self, set: &CollectionView<'_>) -> Result<[Vec<u8>; 2], EngineError> {
        match self {
            Self::Ranks(..) => Ok([START.to_vec(), END.to_vec()]),
            Self::Scores(bounds) => Ok(bounds.map(|bound| bound.to_be_bytes().to_vec())),
            Self::Names(bounds) => {
                let score = |direction| {
                    let mut score = 0.0;
                    MemberRange::from_end(direction, 0, 1).visit(set, &mut |_, end| score = end)?;
                    Ok::<_, EngineError>(score)
                };
                let (score, highest) = (score(Direction::Up)?, score(Direction::Down)?);
                if score != highest {
                    let [low, high] = bounds;
                    return Ok([low.search(set)?, high.search(set)?]);
                }
                // All members have this score.
                Ok(bounds.map(|bound| match bound {
                    LexBound::Lowest => START.to_vec(),
                    LexBound::Highest => END.to_vec(),
                    LexBound::Before(name) => order::place(score, name),
                    LexBound::Behind(name) => {
                        [order::place(score, name).as_slice(), b"\0"].concat()
                    }
                }))
            }
        }
    }

    /// Returns the requested members as a slice that is visited in `direction`.
    pub(super) fn slice(
        &self,
        set: &CollectionView<'_>,
        direction: Direction,
    ) -> Result<MemberRange, EngineError> {
        let between = self.between(set)?;
        let Self::Ranks(first, last) = *self else {
            return Ok(MemberRange { between, direction, skip: 0, take: u64::MAX });
        };
        let count = i64::try_from(set.len()).unwrap_or(i64::MAX);
        let from_start = |rank: i64| if rank < 0 { rank.saturating_add(count) } else { rank };
        let (first, last) = (from_start(first).max(0), from_start(last).min(count - 1));
        let take = u64::try_from(last.saturating_sub(first).saturating_add(1)).unwrap_or(0);
        Ok(MemberRange { between, direction, skip: first.unsigned_abs(), take })
    }
}

/// The arguments of one command.
#[derive(Debug)]
pub(super) struct Request<'a> {
    wanted: RangeRequest<'a>,
    direction: Direction,
    offset: i64,
    limit: i64,
    pub(super) with_scores: bool,
}

/// The range options that a command's name already implies.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImpliedOptions {
    /// The argument with the start of the range.
    pub(super) at: usize,
    /// How members are selected. With `None`, an option decides, and the default is by rank.
    pub(super) by: Option<RangeKind>,
    /// The direction. With `None`, an option decides, and the default is ascending.
    pub(super) direction: Option<Direction>,
    /// Whether scores may be requested.
    pub(super) may_have_scores: bool,
}

impl<'a> Request<'a> {
    /// Parses the range and the options after it.
    pub(super) fn parse(args: Args<'a>, preset: ImpliedOptions) -> Result<Self, EarlyExit> {
        let ImpliedOptions { at, mut by, mut direction, may_have_scores } = preset;
        let (may_choose, may_turn) = (by.is_none(), direction.is_none());
        let (mut offset, mut limit, mut with_scores) = (0, -1, false);
        let mut rest = args.iter_from(at + 2);
        while let Some(word) = rest.next() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if may_have_scores && is("WITHSCORES") {
                with_scores = true;
            } else if is("LIMIT") && rest.len() >= 2 {
                offset = number::parse_or_error(rest.next().unwrap_or_default())?;
                limit = number::parse_or_error(rest.next().unwrap_or_default())?;
            } else if may_turn && direction.is_none() && is("REV") {
                direction = Some(Direction::Down);
            } else if may_choose && by.is_none() && is("BYLEX") {
                by = Some(RangeKind::Name);
            } else if may_choose && by.is_none() && is("BYSCORE") {
                by = Some(RangeKind::Score);
            } else {
                return Err(Reply::syntax().into());
            }
        }
        let (by, direction) = (by.unwrap_or(RangeKind::Rank), direction.unwrap_or(Direction::Up));
        if limit != -1 && by == RangeKind::Rank {
            let text =
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
            return Err(Reply::err(text).into());
        }
        if with_scores && by == RangeKind::Name {
            let text = "syntax error, WITHSCORES not supported in combination with BYLEX";
            return Err(Reply::err(text).into());
        }
        let (first, second) = (args.at(at), args.at(at + 1));
        // For descending scores, the highest limit comes first.
        let (low, high) = if direction == Direction::Down && by != RangeKind::Rank {
            (second, first)
        } else {
            (first, second)
        };
        let wanted = RangeRequest::parse(by, low, high)?;
        Ok(Self { wanted, direction, offset, limit, with_scores })
    }

    /// The selected members of `set`.
    pub(super) fn slice(&self, set: &CollectionView<'_>) -> Result<MemberRange, EngineError> {
        let slice = self.wanted.slice(set, self.direction)?;
        if matches!(self.wanted, RangeRequest::Ranks(..)) {
            return Ok(slice);
        }
        // A negative offset skips all members; a negative limit means no limit.
        let (skip, take) = match u64::try_from(self.offset) {
            Ok(skip) => (skip, u64::try_from(self.limit).unwrap_or(u64::MAX)),
            Err(_) => (0, 0),
        };
        Ok(MemberRange { skip, take, ..slice })
    }
}
