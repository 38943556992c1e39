//! Implements the commands that set a string: SET, SETNX, SETEX, PSETEX, GETSET, MSET, MSETNX and
//! MSETEX.

use quorate_api::{Args, CommandId, Reply};
use quorate_engine::EngineError;

use super::options::{Condition, Expiry, SetOptions};
use crate::context::applying::{StringExpiry, WriteContext};
use crate::context::expiry::{CommandTime, TimeArg, TimeBase, Unit};
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::layout::record::Record;
use crate::store::hint;

/// True when SET with these arguments never reads the old value.
pub(crate) fn is_blind(args: Args<'_>) -> bool {
    SetOptions::parse(args, 3).is_ok_and(|options| !options.wants_string())
}

/// True for a SET without a condition.
pub(crate) fn is_unconditional(args: Args<'_>) -> bool {
    SetOptions::parse(args, 3).is_ok_and(|options| matches!(options.condition, Condition::None))
}

#[inline]
fn lifetime(expiry: Expiry<'_>, now: CommandTime, name: &str) -> Result<StringExpiry, EarlyExit> {
    Ok(match expiry {
        Expiry::At(time) => StringExpiry::Until(time.positive(now, name)?),
        Expiry::Keep => StringExpiry::Kept,
        Expiry::Unsaid | Expiry::Persist => StringExpiry::Endless,
    })
}

/// SET key value [...].
pub(crate) fn set(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let options = SetOptions::parse(args, 3)?;
    if matches!(options.condition, Condition::Compared(it) if !it.is_known_in(on.store.format())) {
        return Ok(Reply::syntax());
    }
    let lifetime = lifetime(options.expiry, on.now(), "SET")?;
    let value = args.at(2);
    WriteContext::check_length(value.len())?;
    let place = on.place(args.at(1));
    // The old value is read only if the command needs it.
    let wants_string = options.wants_string();
    let record = if wants_string { on.find_string(&place)? } else { None };
    let old = match &record {
        Some(record) => Some(*record.brief()),
        None if wants_string => None,
        None => on.find_brief(&place)?,
    };
    let old = old.as_ref();
    let before = Reply::bulk_or_nil(record.as_ref().filter(|_| options.get).map(Record::value));
    let fits = match options.condition {
        Condition::None => true,
        Condition::Absent => old.is_none(),
        Condition::Present => old.is_some(),
        Condition::Compared(with) => with.holds(record.as_ref().map(Record::payload))?,
    };
    if !fits {
        return Ok(before);
    }
    on.set_string(&place, old, lifetime, value)?;
    Ok(if options.get { before } else { Reply::Ok })
}

/// Sets `key` without a condition and without an expiry.
fn overwrite(on: &mut WriteContext<'_>, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
    let place = on.place(key);
    let old = on.find_brief(&place)?;
    on.set_string(&place, old.as_ref(), StringExpiry::Endless, value)
}

/// SETNX key value.
pub(crate) fn setnx(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    WriteContext::check_length(args.at(2).len())?;
    let place = on.place(args.at(1));
    if on.find_brief(&place)?.is_some() {
        return Ok(Reply::Int(0));
    }
    on.set_string(&place, None, StringExpiry::Endless, args.at(2))?;
    Ok(Reply::Int(1))
}

/// SETEX key seconds value, PSETEX key milliseconds value.
pub(crate) fn setex(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let unit = if id == CommandId::Setex { Unit::Seconds } else { Unit::Milliseconds };
    let time = TimeArg { text: args.at(2), unit, origin: TimeBase::Timestamp };
    let expire_ms = time.positive(on.now(), on.name)?;
    WriteContext::check_length(args.at(3).len())?;
    let place = on.place(args.at(1));
    let old = on.find_brief(&place)?;
    on.set_string(&place, old.as_ref(), StringExpiry::Until(expire_ms), args.at(3))?;
    Ok(Reply::Ok)
}

/// GETSET key value.
pub(crate) fn getset(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    WriteContext::check_length(args.at(2).len())?;
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    on.set_string(&place, old.as_ref().map(Record::brief), StringExpiry::Endless, args.at(2))?;
    Ok(Reply::bulk_or_nil(old.as_ref().map(Record::value)))
}

/// The keys and values of MSET and MSETNX.
fn pairs<'a>(args: Args<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
    args.iter_from(1).step_by(2).zip(args.iter_from(2).step_by(2))
}

fn overwrite_all(on: &mut WriteContext<'_>, args: Args<'_>) -> Result<(), EarlyExit> {
    for (nth, (key, value)) in pairs(args).enumerate() {
        if hint::is_worth_it(nth, args) {
            on.store.expect(on.db, args.iter_from(1 + 2 * nth).step_by(2));
        }
        overwrite(on, key, value)?;
    }
    Ok(())
}

/// Refuses invalid arguments of MSET and MSETNX before anything is changed.
fn check_pairs(on: &WriteContext<'_>, args: Args<'_>) -> Result<(), EarlyExit> {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity(on.name).into());
    }
    pairs(args).try_for_each(|(_, value)| WriteContext::check_length(value.len()))
}

/// MSET key value [key value ...].
pub(crate) fn mset(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    check_pairs(on, args)?;
    overwrite_all(on, args)?;
    Ok(Reply::Ok)
}

/// MSETNX key value [key value ...].
pub(crate) fn msetnx(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    check_pairs(on, args)?;
    for (key, _) in pairs(args) {
        let place = on.place(key);
        if on.find_brief(&place)?.is_some() {
            return Ok(Reply::Int(0));
        }
    }
    overwrite_all(on, args)?;
    Ok(Reply::Int(1))
}

/// MSETEX numkeys key value [key value ...] [NX | XX] [EX seconds | ... | KEEPTTL].
pub(crate) fn msetex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let count = number::parse(args.at(1)).and_then(|count| i32::try_from(count).ok());
    let Some(count @ 1..) = count.and_then(|count| usize::try_from(count).ok()) else {
        return Ok(Reply::err("invalid numkeys value"));
    };
    if count > (args.len() - 2) / 2 {
        return Ok(Reply::err("wrong number of key-value pairs"));
    }
    let options = SetOptions::parse(args, 2 + 2 * count)?;
    if options.wants_string() {
        return Ok(Reply::syntax());
    }
    let lifetime = lifetime(options.expiry, on.now(), on.name)?;
    let pairs = (1..=count).map(|nth| (args.at(2 * nth), args.at(2 * nth + 1)));
    pairs.clone().try_for_each(|(_, value)| WriteContext::check_length(value.len()))?;
    for (key, _) in pairs.clone().filter(|_| options.condition != Condition::None) {
        let place = on.place(key);
        if on.find_brief(&place)?.is_some() != (options.condition == Condition::Present) {
            return Ok(Reply::Int(0));
        }
    }
    for (key, value) in pairs {
        let place = on.place(key);
        let old = on.find_brief(&place)?;
        on.set_string(&place, old.as_ref(), lifetime, value)?;
    }
    Ok(Reply::Int(1))
}
