//! Implements the commands that return a string or its length: GET, MGET, STRLEN, GETDEL and GETEX.

use quorate_api::{Args, Kind, Reply};

use super::options::{Expiry, parse_getex};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::store::event::KeyspaceEvent;

/// GET key.
pub(crate) fn get(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let found = on.find_string(args.at(1))?;
    Ok(found.map_or(Reply::Nil, |record| record.reply(on.copies)))
}

/// MGET key [key ...]: values of other types count as missing.
pub(crate) fn mget(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let mut values = Vec::with_capacity(args.len());
    for (nth, key) in args.iter_from(1).enumerate() {
        on.expect(nth, args);
        let found = on.find(key)?.filter(|record| record.kind() == Kind::String);
        on.budgeted.keep(found.as_ref().map_or(0, |record| record.payload_len()))?;
        values.push(found.map_or(Reply::Nil, |record| record.reply(on.copies)));
    }
    Ok(Reply::Array(values))
}

/// STRLEN key.
pub(crate) fn strlen(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let found = on.find_string(args.at(1))?;
    let length = found.map_or(0, |record| record.payload_len());
    Ok(Reply::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}

/// GETDEL key.
pub(crate) fn getdel(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let place = on.place(args.at(1));
    let Some(old) = on.find_string(&place)? else { return Ok(Reply::Nil) };
    on.remove(&place, old.brief())?;
    Ok(Reply::Bulk(old.value()))
}

/// GETEX key [EX seconds | PX milliseconds | EXAT ... | PXAT ... | PERSIST].
pub(crate) fn getex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let expiry = parse_getex(args)?;
    let place = on.place(args.at(1));
    let Some(old) = on.find_string(&place)? else { return Ok(Reply::Nil) };
    let expire_ms = match expiry {
        Expiry::Unsaid | Expiry::Keep => old.expire_ms(),
        Expiry::Persist => None,
        Expiry::At(time) => Some(time.positive(on.now(), on.name)?),
    };
    let value = old.value();
    // Without a change, the revision stays the same: a plain GETEX must not abort transactions that
    // watch the key.
    if expire_ms != old.expire_ms() {
        on.set_expiry(&place, old, expire_ms)?;
    } else if matches!(expiry, Expiry::At(_)) {
        on.notify(&place, KeyspaceEvent::EXPIRE);
    }
    Ok(Reply::Bulk(value))
}
