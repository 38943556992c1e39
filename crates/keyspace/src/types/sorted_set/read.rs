//! Implements the sorted set read commands ZSCORE, ZMSCORE, ZCARD, ZRANK, ZREVRANK, ZCOUNT,
//! ZLEXCOUNT, ZRANDMEMBER, ZSCAN, and ZRANGE with its variants.

use std::ops::ControlFlow;

use quorate_api::double::DoubleText;
use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, CommandId as Id, Kind, Reply};
use quorate_engine::EngineError;

use super::order::{self, Direction};
use super::request::{ImpliedOptions, RangeKind, RangeRequest, Request};
use super::slice::{self, MemberRange};
use super::{change, score};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::layout::record::Record;
use crate::store::chance::SplitMix;
use crate::types::dictionary::{self, CollectionView};
use crate::types::random;
use crate::types::scan;

fn find<'a>(on: &ReadContext<'a>, args: Args<'_>) -> Result<Option<Record<'a>>, EarlyExit> {
    on.find_kind(args.at(1), Kind::Zset)
}

fn int(number: u64) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

fn score_of(set: &CollectionView<'_>, member: &[u8]) -> Result<Option<f64>, EngineError> {
    set.get(member)?.map(|value| score::decode(&value)).transpose()
}

/// ZSCORE key member.
pub(super) fn zscore(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = find(on, args)? else { return Ok(Reply::Nil) };
    let score = score_of(&CollectionView::of(on.reader, &record)?, args.at(2))?;
    Ok(score.map_or(Reply::Nil, Reply::Double))
}

/// ZMSCORE key member [member ...].
pub(super) fn zmscore(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = find(on, args)?;
    let set = record.as_ref().map(|record| CollectionView::of(on.reader, record)).transpose()?;
    Ok(dictionary::reply_each(set.as_ref(), args, |_, found| {
        found.map_or(Ok(Reply::Nil), |value| score::decode(&value).map(Reply::Double))
    })?)
}

/// ZCARD key.
pub(super) fn zcard(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = find(on, args)? else { return Ok(Reply::Int(0)) };
    Ok(int(CollectionView::of(on.reader, &record)?.len()))
}

/// ZRANK key member [WITHSCORE], ZREVRANK with the same arguments.
pub(super) fn zrank(on: &ReadContext<'_>, direction: Direction, args: Args<'_>) -> CommandResult {
    let with_score = match args.get(3) {
        None => false,
        Some(_) if args.len() > 4 => return Ok(wrong_arity(on.name)),
        Some(word) if word.eq_ignore_ascii_case(b"WITHSCORE") => true,
        Some(_) => return Err(Reply::syntax().into()),
    };
    let missing = || if with_score { Reply::NilArray } else { Reply::Nil };
    let Some(record) = find(on, args)? else { return Ok(missing()) };
    let set = CollectionView::of(on.reader, &record)?;
    let Some(score) = score_of(&set, args.at(2))? else { return Ok(missing()) };
    let place = order::place(score, args.at(2));
    let rank = int(match direction {
        Direction::Up => slice::count(&set, [order::START, &place])?,
        Direction::Down => slice::count(&set, [&place, order::END])?.saturating_sub(1),
    });
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank })
}

/// ZCOUNT key min max, ZLEXCOUNT key min max.
pub(super) fn zcount(on: &ReadContext<'_>, by: RangeKind, args: Args<'_>) -> CommandResult {
    let wanted = RangeRequest::parse(by, args.at(2), args.at(3))?;
    let Some(record) = find(on, args)? else { return Ok(Reply::Int(0)) };
    let set = CollectionView::of(on.reader, &record)?;
    let [from, to] = wanted.between(&set)?;
    Ok(int(slice::count(&set, [&from, &to])?))
}

/// ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES], and the
/// commands whose names stand for some of its options.
pub(super) fn zrange(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let (by, direction) = match id {
        Id::Zrevrange => (Some(RangeKind::Rank), Some(Direction::Down)),
        Id::Zrangebyscore => (Some(RangeKind::Score), Some(Direction::Up)),
        Id::Zrevrangebyscore => (Some(RangeKind::Score), Some(Direction::Down)),
        Id::Zrangebylex => (Some(RangeKind::Name), Some(Direction::Up)),
        Id::Zrevrangebylex => (Some(RangeKind::Name), Some(Direction::Down)),
        _ => (None, None),
    };
    let request =
        Request::parse(args, ImpliedOptions { at: 2, by, direction, may_have_scores: true })?;
    let mut list =
        on.list_reply(if request.with_scores { ReplyShape::Scored } else { ReplyShape::Array });
    if let Some(record) = find(on, args)? {
        let set = CollectionView::of(on.reader, &record)?;
        request.slice(&set)?.visit_until(&set, &mut |member, score| {
            list.push(member);
            if request.with_scores {
                on.copies.count_element(0);
                list.push_score(score);
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(list.finish())
}

/// ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES].
pub(super) fn zscan(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    scan::elements(on, args, Kind::Zset, |member, value, found| {
        found.push(member);
        if let Some(value) = value {
            // The score is a bulk string even in RESP3.
            found.push_uncounted(DoubleText::new(score::decode(value)?).as_bytes());
        }
        Ok(())
    })
}

/// ZRANDMEMBER key [count [WITHSCORES]].
pub(super) fn zrandmember(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let count = args.get(2).map(number::parse_or_error).transpose()?;
    let with_scores = match args.get(3) {
        None => false,
        Some(word) if args.len() == 4 && word.eq_ignore_ascii_case(b"WITHSCORES") => true,
        Some(_) => return Err(Reply::syntax().into()),
    };
    let Some(record) = find(on, args)? else {
        return Ok(if count.is_some() { Reply::Array(Vec::new()) } else { Reply::Nil });
    };
    let (set, mut chance) = (CollectionView::of(on.reader, &record)?, SplitMix::new(on.random()));
    let cost = on.draw(count, set.len())?;
    let found = match count {
        None => {
            let member = random::one(&set, &mut chance)?;
            return Ok(member.map_or(Reply::Nil, |(member, _)| Reply::Bulk(member.into())));
        }
        Some(count) if count < 0 => {
            random::repeated(&set, count.unsigned_abs(), cost, &mut chance)?
        }
        Some(count) => random::different(&set, count.unsigned_abs(), cost, &mut chance)?,
    };
    if !with_scores {
        let members = found.into_iter().map(|(member, _)| Reply::Bulk(member.into()));
        return Ok(Reply::Array(members.collect()));
    }
    let scored = found.into_iter().map(|(member, value)| Ok((member, score::decode(&value)?)));
    Ok(change::pairs(scored.collect::<Result<_, EngineError>>()?))
}

/// All members with their scores, in the form of KV.CONTENT.
pub(crate) fn content(set: &CollectionView<'_>) -> CommandResult {
    Ok(change::pairs(MemberRange::from_end(Direction::Up, 0, u64::MAX).members(set)?))
}

/// Calls `take` for up to `count` members, in ascending or descending order, without the first
/// `skip`.
pub(crate) fn members_in_order(
    set: &CollectionView<'_>,
    is_reversed: bool,
    [skip, count]: [u64; 2],
    take: &mut dyn FnMut(&[u8]),
) -> Result<(), EngineError> {
    let direction = if is_reversed { Direction::Down } else { Direction::Up };
    MemberRange::from_end(direction, skip, count).visit(set, &mut |member, _| take(member))
}
