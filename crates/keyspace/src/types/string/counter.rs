//! Implements the commands that treat a string as a number: INCR, DECR, INCRBY, DECRBY and
//! INCRBYFLOAT.

use quorate_api::{Args, CommandId, Reply};

use crate::context::applying::WriteContext;
use crate::context::long_double::LongDouble;
use crate::context::number::{self, IntegerText};
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::store::event::KeyspaceEvent;

/// INCR key, DECR key.
pub(crate) fn step(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    add(on, args.at(1), if id == CommandId::Incr { 1 } else { -1 })
}

/// INCRBY key increment.
pub(crate) fn incrby(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    add(on, args.at(1), number::parse_or_error(args.at(2))?)
}

/// DECRBY key decrement.
pub(crate) fn decrby(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(increment) = number::parse_or_error(args.at(2))?.checked_neg() else {
        return Ok(Reply::err("decrement would overflow"));
    };
    add(on, args.at(1), increment)
}

fn add(on: &mut WriteContext<'_>, key: &[u8], increment: i64) -> CommandResult {
    let place = on.place(key);
    let old = on.find_string(&place)?;
    let before = old.as_ref().map_or(Ok(0), |old| number::parse_or_error(old.payload()))?;
    let Some(sum) = before.checked_add(increment) else {
        return Ok(Reply::err("increment or decrement would overflow"));
    };
    let expire_ms = old.as_ref().and_then(Record::expire_ms);
    on.write_string(
        &place,
        old.as_ref().map(Record::brief),
        expire_ms,
        IntegerText::new(sum).as_bytes(),
    )?;
    on.notify(&place, KeyspaceEvent::string("incrby"));
    Ok(Reply::Int(sum))
}

/// INCRBYFLOAT key increment.
pub(crate) fn incrbyfloat(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let parse = |text: &[u8]| {
        LongDouble::parse(text)
            .ok_or_else(|| EarlyExit::from(Reply::err("value is not a valid float")))
    };
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    let before = old.as_ref().map_or(Ok(LongDouble::ZERO), |old| parse(old.payload()))?;
    let Some(sum) = before.add(parse(args.at(2))?) else {
        return Ok(Reply::err("increment would produce NaN or Infinity"));
    };
    let text = sum.to_decimal();
    let head = on.string_head(Encoding::Text, old.as_ref().and_then(Record::expire_ms));
    on.write_string_as(&place, old.as_ref().map(Record::brief), head, text.as_bytes())?;
    on.notify(&place, KeyspaceEvent::string("incrbyfloat"));
    Ok(Reply::Bulk(text.into_owned().into()))
}
