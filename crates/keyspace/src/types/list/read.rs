//! Implements the list read commands LLEN, LINDEX, LRANGE and LPOS.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Kind, Reply};

use super::{ListEnd, ListView, negatable, place_of, range_of};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::types::dictionary::reply;

/// LLEN key.
pub(super) fn llen(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::List)?;
    let count = record.map_or(Ok(0), |record| ListView::of(on, &record).map(|list| list.len()))?;
    Ok(Reply::Int(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// LINDEX key index.
pub(super) fn lindex(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = on.find_kind(args.at(1), Kind::List)? else { return Ok(Reply::Nil) };
    let index = number::parse_or_error(args.at(2))?;
    let list = ListView::of(on, &record)?;
    let Some(place) = place_of(index, list.len()) else { return Ok(Reply::Nil) };
    let mut found = Reply::Nil;
    list.visit(place, 1, &mut |element| {
        found = reply(element, on.copies);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// LRANGE key start stop.
pub(super) fn lrange(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let (start, stop) = (number::parse_or_error(args.at(2))?, number::parse_or_error(args.at(3))?);
    let mut elements = on.list_reply(ReplyShape::Array);
    if let Some(record) = on.find_kind(args.at(1), Kind::List)? {
        let list = ListView::of(on, &record)?;
        let (first, count) = range_of(start, stop, list.len());
        list.visit(first, count, &mut |element| {
            elements.push_value(element);
            ControlFlow::Continue(())
        })?;
    }
    Ok(elements.finish())
}

/// The options of LPOS.
struct Options {
    /// Which match to return first; negative numbers count from the end.
    rank: i64,
    /// How many matches to return; 0: all. `None`: only one, and not as a list.
    count: Option<u64>,
    /// How many elements are compared; 0: all.
    compared_max: u64,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, EarlyExit> {
        let mut options = Self { rank: 1, count: None, compared_max: 0 };
        let mut rest = args.iter_from(3);
        while let Some(word) = rest.next() {
            let number = rest.next().ok_or_else(Reply::syntax)?;
            let positive = |name: &str| {
                let number = number::parse(number).and_then(|number| u64::try_from(number).ok());
                let wrong = || EarlyExit::from(Reply::err(format!("{name} can't be negative")));
                number.ok_or_else(wrong)
            };
            if word.eq_ignore_ascii_case(b"RANK") {
                let number = negatable(number)?;
                if number == 0 {
                    let text = "RANK can't be zero: use 1 to start from the first match, 2 from \
                        the second ... or use negative to start from the end of the list";
                    return Err(Reply::err(text).into());
                }
                options.rank = number;
            } else if word.eq_ignore_ascii_case(b"COUNT") {
                options.count = Some(positive("COUNT")?);
            } else if word.eq_ignore_ascii_case(b"MAXLEN") {
                options.compared_max = positive("MAXLEN")?;
            } else {
                return Err(Reply::syntax().into());
            }
        }
        Ok(options)
    }
}

/// LPOS key element [RANK rank] [COUNT count] [MAXLEN len].
pub(super) fn lpos(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Options { rank, count, compared_max } = Options::parse(args)?;
    let skipped = usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let told = match count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
    };
    let enough = skipped.saturating_add(told);
    let mut places = Vec::new();
    if let Some(record) = on.find_kind(args.at(1), Kind::List)? {
        let end = if rank < 0 { ListEnd::Right } else { ListEnd::Left };
        let compared = if compared_max == 0 { u64::MAX } else { compared_max };
        ListView::of(on, &record)?.search((end, compared), args.at(2), &mut |place| {
            places.push(place);
            if places.len() < enough { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    let place = |place| Reply::Int(i64::try_from(place).unwrap_or(i64::MAX));
    let mut found = places.into_iter().skip(skipped).take(told).map(place);
    Ok(match count {
        None => found.next().unwrap_or(Reply::Nil),
        Some(_) => Reply::Array(found.collect()),
    })
}
