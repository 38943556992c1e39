//! Implements the commands that set, remove or report a key's expiry: EXPIRE, PERSIST, TTL and
//! their variants.

use quorate_api::{Args, CommandId, Reply};

use crate::context::applying::WriteContext;
use crate::context::expiry::ExpireFlags;
use crate::context::expiry::{TimeArg, TimeBase, Unit, rounded_seconds};
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT key time [NX | XX | GT | LT].
pub(crate) fn expire(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let (unit, origin) = match id {
        CommandId::Pexpire => (Unit::Milliseconds, TimeBase::Timestamp),
        CommandId::Expireat => (Unit::Seconds, TimeBase::Epoch),
        CommandId::Pexpireat => (Unit::Milliseconds, TimeBase::Epoch),
        _ => (Unit::Seconds, TimeBase::Timestamp),
    };
    let conditions = ExpireFlags::parse(args.iter_from(3))?;
    let when = TimeArg { text: args.at(2), unit, origin }.any(on.now(), on.name)?;
    let place = on.place(args.at(1));
    let Some(old) = on.find(&place)? else { return Ok(Reply::Int(0)) };
    if !conditions.hold(old.expire_ms(), when) {
        return Ok(Reply::Int(0));
    }
    on.set_expiry(&place, old, Some(when))?;
    Ok(Reply::Int(1))
}

/// PERSIST key.
pub(crate) fn persist(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let place = on.place(args.at(1));
    let Some(old) = on.find(&place)?.filter(|old| old.expire_ms().is_some()) else {
        return Ok(Reply::Int(0));
    };
    on.set_expiry(&place, old, None)?;
    Ok(Reply::Int(1))
}

/// TTL, PTTL, EXPIRETIME, PEXPIRETIME key.
pub(crate) fn ttl(on: &ReadContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Int(-2)) };
    let Some(expire_ms) = record.expire_ms() else { return Ok(Reply::Int(-1)) };
    let absolute = matches!(id, CommandId::Expiretime | CommandId::Pexpiretime);
    let origin = if absolute { TimeBase::Epoch } else { TimeBase::Timestamp };
    let ms = on.report(expire_ms, record.revision(), origin);
    let in_seconds = matches!(id, CommandId::Ttl | CommandId::Expiretime);
    Ok(Reply::Int(if in_seconds { rounded_seconds(ms) } else { ms }))
}
