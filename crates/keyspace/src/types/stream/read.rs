//! Implements the stream read commands XLEN, XRANGE, XREVRANGE and XREAD.

use quorate_api::{Args, CommandId, Kind, Reply};

use super::OPTIONS_FORMAT;
use super::change::count;
use super::entry::replies;
use super::id::{DefaultSeq, Range, StreamId};
use super::request::XreadArgs;
use super::view::{Order, StreamView};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// XLEN key.
pub(super) fn xlen(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::Stream)?;
    let stream = record.as_ref().map(|record| StreamView::of(on.reader, record)).transpose()?;
    Ok(count(stream.map_or(0, |stream| stream.figures.count)))
}

/// XRANGE key start end [COUNT count], XREVRANGE key end start [COUNT count].
pub(super) fn xrange(on: &ReadContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let (order, first, last) = match id {
        CommandId::Xrevrange => (Order::Backwards, args.at(3), args.at(2)),
        _ => (Order::Forwards, args.at(2), args.at(3)),
    };
    let range = Range::parse(first, last)?;
    let mut count = usize::MAX;
    let mut rest = args.iter_from(4);
    while let Some(word) = rest.next() {
        let number = rest.next().filter(|_| word.eq_ignore_ascii_case(b"COUNT"));
        let number = number::parse_or_error(number.ok_or_else(Reply::syntax)?)?;
        count = usize::try_from(number).unwrap_or(0);
    }
    let Some(record) = on.find_kind(args.at(1), Kind::Stream)? else {
        return Ok(Reply::Array(Vec::new()));
    };
    if count == 0 {
        return Ok(Reply::NilArray);
    }
    on.budgeted.keep_all();
    Ok(replies(on, &StreamView::of(on.reader, &record)?, (range, order), count)?.finish())
}

/// XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...].
pub(super) fn xread(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let is_new = on.may_answer_as_in(OPTIONS_FORMAT)?;
    let request = XreadArgs::parse(args, on.name, false, is_new)?;
    let mut found = Vec::new();
    on.budgeted.keep_all();
    for (key, id) in request.keys() {
        let record = on.find_kind(key, Kind::Stream)?;
        let stream = record.as_ref().map(|record| StreamView::of(on.reader, record)).transpose()?;
        let behind = match id {
            b"$" => stream.as_ref().map_or(StreamId::MIN, |stream| stream.figures.last),
            b"+" if is_new => {
                let last = stream.as_ref().map(StreamView::last).transpose()?;
                last.and_then(StreamId::previous).unwrap_or(StreamId::MIN)
            }
            b">" => {
                let text = "The > ID can be specified only when calling XREADGROUP using the GROUP \
                    <group> <consumer> option.";
                return Err(Reply::err(text).into());
            }
            id => StreamId::parse_strict(id, DefaultSeq::First)?,
        };
        let Some(stream) = stream else { continue };
        let range = Range::behind(behind);
        let entries = replies(on, &stream, (range, Order::Forwards), request.count)?;
        if !entries.is_empty() {
            found.push(Reply::Array(vec![Reply::bulk(key), entries.finish()]));
        }
    }
    Ok(if found.is_empty() { Reply::NilArray } else { Reply::Array(found) })
}
