//! Implements the set read commands SISMEMBER, SMISMEMBER, SCARD, SMEMBERS, SRANDMEMBER and SSCAN.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Kind, Reply};

use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::store::chance::SplitMix;
use crate::types::dictionary::{self, CollectionView};
use crate::types::random;
use crate::types::scan;

/// SMISMEMBER key member [member ...].
pub(super) fn smismember(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::Set)?;
    let set = record.as_ref().map(|record| CollectionView::of(on.reader, record)).transpose()?;
    Ok(dictionary::reply_each(set.as_ref(), args, |_, found| {
        Ok(Reply::Int(found.is_some().into()))
    })?)
}

/// SISMEMBER key member.
pub(super) fn sismember(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = on.find_kind(args.at(1), Kind::Set)? else { return Ok(Reply::Int(0)) };
    let found = CollectionView::of(on.reader, &record)?.get(args.at(2))?;
    Ok(Reply::Int(found.is_some().into()))
}

/// SCARD key.
pub(super) fn scard(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::Set)?;
    let count =
        record.map_or(Ok(0), |record| CollectionView::of(on.reader, &record).map(|set| set.len()));
    Ok(Reply::Int(i64::try_from(count?).unwrap_or(i64::MAX)))
}

/// SMEMBERS key.
pub(super) fn smembers(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let mut members = on.list_reply(ReplyShape::Set);
    if let Some(record) = on.find_kind(args.at(1), Kind::Set)? {
        CollectionView::of(on.reader, &record)?.visit(&mut |member, _| {
            members.push(member);
            ControlFlow::Continue(())
        })?;
    }
    Ok(members.finish())
}

/// SRANDMEMBER key [count].
pub(super) fn srandmember(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let count = args.get(2).map(number::parse_or_error).transpose()?;
    if args.len() > 3 {
        return Err(Reply::syntax().into());
    }
    let Some(record) = on.find_kind(args.at(1), Kind::Set)? else {
        return Ok(if count.is_some() { Reply::Array(Vec::new()) } else { Reply::Nil });
    };
    let set = CollectionView::of(on.reader, &record)?;
    let cost = on.draw(count, set.len())?;
    let mut chance = SplitMix::new(on.random());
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
    Ok(Reply::Array(found.into_iter().map(|(member, _)| Reply::Bulk(member.into())).collect()))
}

/// SSCAN key cursor [MATCH pattern] [COUNT count].
pub(super) fn sscan(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    scan::elements(on, args, Kind::Set, |member, _, found| {
        found.push(member);
        Ok(())
    })
}
