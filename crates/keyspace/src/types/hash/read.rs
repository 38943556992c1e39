//! Implements the hash read commands HGET, HMGET, HEXISTS, HSTRLEN, HLEN, HGETALL, HKEYS, HVALS,
//! HSCAN and HRANDFIELD.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Kind, Reply};
use quorate_engine::FoundValue;

use super::expiry::ExpiredFields;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::list_reply::ListReplyBuilder;
use crate::layout::record::Record;
use crate::store::chance::SplitMix;
use crate::types::dictionary::{self, CollectionView, Element};
use crate::types::random;
use crate::types::scan;

/// From this cluster format on, HRANDFIELD does not read a whole hash because some fields have
/// expired.
const DRAW_FORMAT: u64 = 3;

fn find<'a>(on: &ReadContext<'a>, args: Args<'_>) -> Result<Option<Record<'a>>, EarlyExit> {
    on.find_kind(args.at(1), Kind::Hash)
}

fn length(bytes: usize) -> Reply {
    Reply::Int(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// Calls `reply` with the value of the field in argument 2. Returns `missing` if the key or the
/// field does not exist.
fn of_field(
    on: &ReadContext<'_>,
    args: Args<'_>,
    missing: Reply,
    reply: impl FnOnce(&FoundValue<'_>) -> Reply,
) -> CommandResult {
    let Some(record) = find(on, args)? else { return Ok(missing) };
    let found = CollectionView::of(on.reader, &record)?.get(args.at(2))?;
    match found {
        Some(value) if !ExpiredFields::of(on, &record).has(args.at(2))? => Ok(reply(&value)),
        _ => Ok(missing),
    }
}

/// HGET key field.
pub(crate) fn hget(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    of_field(on, args, Reply::Nil, |value| dictionary::reply(value, on.copies))
}

/// HEXISTS key field.
pub(crate) fn hexists(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    of_field(on, args, Reply::Int(0), |_| Reply::Int(1))
}

/// HSTRLEN key field.
pub(crate) fn hstrlen(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    of_field(on, args, Reply::Int(0), |value| length(value.len()))
}

/// HMGET key field [field ...].
pub(crate) fn hmget(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = find(on, args)?;
    let hash = record.as_ref().map(|record| CollectionView::of(on.reader, record)).transpose()?;
    let gone = record.as_ref().map(|record| ExpiredFields::of(on, record));
    Ok(dictionary::reply_each(hash.as_ref(), args, |field, found| {
        let is_gone = gone.as_ref().map_or(Ok(false), |gone| gone.has(field))?;
        let found = found.filter(|_| !is_gone);
        Ok(found.map_or(Reply::Nil, |value| dictionary::reply(&value, on.copies)))
    })?)
}

/// HLEN key.
pub(crate) fn hlen(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = find(on, args)? else { return Ok(Reply::Int(0)) };
    let gone = ExpiredFields::of(on, &record).all()?.len() as u64;
    let count = CollectionView::of(on.reader, &record)?.len().saturating_sub(gone);
    Ok(Reply::Int(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// Builds a reply of this shape by calling `take` for each field with its value.
fn each(
    on: &ReadContext<'_>,
    args: Args<'_>,
    shape: ReplyShape,
    take: impl Fn(&mut ListReplyBuilder<'_>, &[u8], &FoundValue<'_>),
) -> CommandResult {
    let mut list = on.list_reply(shape);
    if let Some(record) = find(on, args)? {
        let gone = ExpiredFields::of(on, &record).all()?;
        CollectionView::of(on.reader, &record)?.visit(&mut |field, value| {
            if !gone.contains(field) {
                take(&mut list, field, value);
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(list.finish())
}

/// HGETALL key.
pub(crate) fn hgetall(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    each(on, args, ReplyShape::Map, |list, field, value| {
        list.push(field);
        list.push_value(value);
    })
}

/// HKEYS key.
pub(crate) fn hkeys(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    each(on, args, ReplyShape::Array, |list, field, _| list.push(field))
}

/// HVALS key.
pub(crate) fn hvals(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    each(on, args, ReplyShape::Array, |list, _, value| list.push_value(value))
}

/// HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES].
pub(crate) fn hscan(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let gone = on.peek(args.at(1))?.map(|record| ExpiredFields::of(on, &record));
    scan::elements(on, args, Kind::Hash, |field, value, found| {
        if !gone.as_ref().map_or(Ok(false), |gone| gone.has(field))? {
            found.push(field);
            value.into_iter().for_each(|value| found.push_value(value));
        }
        Ok(())
    })
}

/// Draws `count` distinct fields of `hash` that are not in `gone`. A negative `count` draws that
/// many fields and allows repeats.
fn draw_without(
    on: &ReadContext<'_>,
    (hash, gone): (&CollectionView<'_>, &BTreeSet<Vec<u8>>),
    count: i64,
    cost: random::DrawCost,
    chance: &mut SplitMix,
) -> Result<Vec<Element>, EarlyExit> {
    let (wanted, expired) = (count.unsigned_abs(), gone.len() as u64);
    let is_left = |(field, _): &Element| !gone.contains(field);
    let are_few = wanted.saturating_add(expired) < hash.len() / 2;
    let reads_all = !are_few || !on.may_answer_as_in(DRAW_FORMAT)?;
    if reads_all || count >= 0 {
        let mut left = random::different(
            hash,
            if reads_all { hash.len() } else { wanted + expired },
            cost,
            chance,
        )?;
        left.retain(is_left);
        return random::among(left, count, chance);
    }
    // More than half of the fields have not expired, so this loop ends soon.
    let mut found = Vec::new();
    while let missing @ 1.. = wanted - found.len() as u64 {
        found.extend(random::repeated(hash, missing, cost, chance)?.into_iter().filter(is_left));
    }
    Ok(found)
}

/// HRANDFIELD key [count [WITHVALUES]].
pub(crate) fn hrandfield(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let count = args.get(2).map(number::parse_or_error).transpose()?;
    let with_values = match args.get(3) {
        None => false,
        Some(word) if args.len() == 4 && word.eq_ignore_ascii_case(b"WITHVALUES") => true,
        Some(_) => return Err(Reply::syntax().into()),
    };
    let record = find(on, args)?;
    let Some(record) = record else {
        return Ok(if count.is_some() { Reply::Array(Vec::new()) } else { Reply::Nil });
    };
    let hash = CollectionView::of(on.reader, &record)?;
    let cost = on.draw(count, hash.len())?;
    let mut chance = SplitMix::new(on.random());
    let gone = ExpiredFields::of(on, &record).all()?;
    if !gone.is_empty() {
        let mut found = draw_without(on, (&hash, &gone), count.unwrap_or(1), cost, &mut chance)?;
        return Ok(match count {
            None => found.pop().map_or(Reply::Nil, |(field, _)| Reply::Bulk(field.into())),
            Some(_) => told(found, with_values),
        });
    }
    let Some(count) = count else {
        let field = random::one(&hash, &mut chance)?;
        return Ok(field.map_or(Reply::Nil, |(field, _)| Reply::Bulk(field.into())));
    };
    let found = if count < 0 {
        random::repeated(&hash, count.unsigned_abs(), cost, &mut chance)?
    } else {
        random::different(&hash, count.unsigned_abs(), cost, &mut chance)?
    };
    Ok(told(found, with_values))
}

/// A reply with fields, and with their values if requested.
fn told(found: Vec<Element>, with_values: bool) -> Reply {
    let fields = found.into_iter();
    if with_values {
        let pair = |(field, value): Element| (Reply::Bulk(field.into()), Reply::Bulk(value));
        Reply::Map(fields.map(pair).collect())
    } else {
        Reply::Array(fields.map(|(field, _)| Reply::Bulk(field.into())).collect())
    }
}
