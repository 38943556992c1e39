//! Implements the hash write commands HSET, HMSET, HSETNX, HDEL, HINCRBY and HINCRBYFLOAT.

use quorate_api::{Args, CommandId, Kind, Reply};

use super::expiry;
use crate::context::applying::WriteContext;
use crate::context::long_double::LongDouble;
use crate::context::number::{self, IntegerText};
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::store::event::KeyspaceEvent;
use crate::types::editing::CollectionEditor;

fn open<'k>(on: &mut WriteContext<'_>, args: Args<'k>) -> Result<CollectionEditor<'k>, EarlyExit> {
    CollectionEditor::open(on, args.at(1), Kind::Hash)
}

/// HSET key field value [field value ...], HMSET with the same arguments.
pub(crate) fn hset(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Ok(wrong_arity(on.name));
    }
    let mut hash = open(on, args)?;
    let mut added = 0;
    for (nth, at) in (2..args.len()).step_by(2).enumerate() {
        let (field, value) = (args.at(at), args.at(at + 1));
        hash.expect(on, nth, args.iter_from(at).step_by(2));
        expiry::settle(on, &mut hash, field)?;
        // Setting a field clears its expiry.
        expiry::forget(on, &mut hash, field)?;
        added += i64::from(!hash.put(on, field, value)?);
    }
    hash.close_as(on, KeyspaceEvent::hash("hset"))?;
    Ok(if id == CommandId::Hset { Reply::Int(added) } else { Reply::Ok })
}

/// HSETNX key field value.
pub(crate) fn hsetnx(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut hash = open(on, args)?;
    expiry::settle(on, &mut hash, args.at(2))?;
    if hash.get(on, args.at(2))?.is_some() {
        return Ok(Reply::Int(0));
    }
    hash.put(on, args.at(2), args.at(3))?;
    hash.close_as(on, KeyspaceEvent::hash("hset"))?;
    Ok(Reply::Int(1))
}

/// HDEL key field [field ...].
pub(crate) fn hdel(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut hash = open(on, args)?;
    let mut deleted = 0;
    for field in args.iter_from(2) {
        expiry::settle(on, &mut hash, field)?;
        expiry::forget(on, &mut hash, field)?;
        deleted += i64::from(hash.remove(on, field)?);
    }
    hash.close_with(on, &[(deleted > 0).then_some(KeyspaceEvent::hash("hdel"))])?;
    Ok(Reply::Int(deleted))
}

/// HINCRBY key field increment.
pub(crate) fn hincrby(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let increment = number::parse_or_error(args.at(3))?;
    let mut hash = open(on, args)?;
    expiry::settle(on, &mut hash, args.at(2))?;
    let before = match hash.get(on, args.at(2))? {
        None => 0,
        Some(value) => match number::parse(&value) {
            Some(number) => number,
            None => return Ok(Reply::err("hash value is not an integer")),
        },
    };
    let Some(sum) = before.checked_add(increment) else {
        return Ok(Reply::err("increment or decrement would overflow"));
    };
    hash.put(on, args.at(2), IntegerText::new(sum).as_bytes())?;
    hash.close_as(on, KeyspaceEvent::hash("hincrby"))?;
    Ok(Reply::Int(sum))
}

/// HINCRBYFLOAT key field increment.
pub(crate) fn hincrbyfloat(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(increment) = LongDouble::parse(args.at(3)) else {
        return Ok(Reply::err("value is not a valid float"));
    };
    if increment == LongDouble::Infinite {
        return Ok(Reply::err("value is NaN or Infinity"));
    }
    let mut hash = open(on, args)?;
    expiry::settle(on, &mut hash, args.at(2))?;
    let before = match hash.get(on, args.at(2))? {
        None => LongDouble::ZERO,
        Some(value) => match LongDouble::parse(&value) {
            Some(number) => number,
            None => return Ok(Reply::err("hash value is not a float")),
        },
    };
    let Some(sum) = before.add(increment) else {
        return Ok(Reply::err("increment would produce NaN or Infinity"));
    };
    let text = sum.to_decimal();
    hash.put(on, args.at(2), text.as_bytes())?;
    hash.close_as(on, KeyspaceEvent::hash("hincrbyfloat"))?;
    Ok(Reply::Bulk(text.into_owned().into()))
}
