//! Implements the set read commands SISMEMBER, SMISMEMBER, SCARD, SMEMBERS, SRANDMEMBER and SSCAN.

use std::ops::ControlFlow;

use quorate_api::{Args, Kind, Reply};

use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::Outcome;
use crate::store::chance::SplitMix;
use crate::types::dictionary::Dictionary;
use crate::types::random;
use crate::types::scan;

/// SMISMEMBER key member [member ...].
pub(super) fn smismember(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    let record = on.find_kind(args.at(1), Kind::Set)?;
    let set = record.as_ref().map(|record| Dictionary::of(on.reader, record)).transpose()?;
    let has = |member| {
        let found = set.as_ref().map_or(Ok(None), |set| set.get(member))?;
        Ok(Reply::Int(i64::from(found.is_some())))
    };
    args.iter_from(2).map(has).collect::<Result<_, _>>().map(Reply::Array)
}

/// SISMEMBER key member.
pub(super) fn sismember(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    Ok(match smismember(on, args)? {
        Reply::Array(mut found) => found.pop().unwrap_or(Reply::Int(0)),
        other => other,
    })
}

/// SCARD key.
pub(super) fn scard(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    let record = on.find_kind(args.at(1), Kind::Set)?;
    let count =
        record.map_or(Ok(0), |record| Dictionary::of(on.reader, &record).map(|set| set.len()));
    Ok(Reply::Int(i64::try_from(count?).unwrap_or(i64::MAX)))
}

/// SMEMBERS key.
pub(super) fn smembers(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    let mut members = Vec::new();
    if let Some(record) = on.find_kind(args.at(1), Kind::Set)? {
        Dictionary::of(on.reader, &record)?.visit(&mut |member, _| {
            members.push(on.copies.reply(member));
            ControlFlow::Continue(())
        })?;
    }
    Ok(Reply::Set(members))
}

/// SRANDMEMBER key [count].
pub(super) fn srandmember(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    let count = args.get(2).map(number::parse_or_error).transpose()?;
    if args.len() > 3 {
        return Err(Reply::syntax().into());
    }
    let Some(record) = on.find_kind(args.at(1), Kind::Set)? else {
        return Ok(if count.is_some() { Reply::Array(Vec::new()) } else { Reply::Nil });
    };
    let set = Dictionary::of(on.reader, &record)?;
    on.draw(count, set.len())?;
    let mut chance = SplitMix::new(on.random());
    let found = match count {
        None => {
            let member = random::one(&set, &mut chance)?;
            return Ok(member.map_or(Reply::Nil, |(member, _)| Reply::Bulk(member.into())));
        }
        Some(count) if count < 0 => random::repeated(&set, count.unsigned_abs(), &mut chance)?,
        Some(count) => random::different(&set, count.unsigned_abs(), &mut chance)?,
    };
    Ok(Reply::Array(found.into_iter().map(|(member, _)| Reply::Bulk(member.into())).collect()))
}

/// SSCAN key cursor [MATCH pattern] [COUNT count].
pub(super) fn sscan(on: &ReadContext<'_>, args: Args<'_>) -> Outcome {
    scan::elements(on, args, Kind::Set, &mut |member, _, found| found.push(on.copies.reply(member)))
}
