//! Implements the commands that set, remove or report the expiry of hash fields: HEXPIRE, HPEXPIRE,
//! HEXPIREAT, HPEXPIREAT, HPERSIST, HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME.

use std::ops::Range;

use quorate_api::{Args, CommandId, Kind, Reply};

use super::expiry::{self, ExpiredFields};
use crate::context::applying::WriteContext;
use crate::context::expiry::ExpireFlags;
use crate::context::expiry::{TimeArg, TimeBase, Unit, rounded_seconds};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::store::event::KeyspaceEvent;
use crate::types::dictionary::CollectionView;
use crate::types::editing::CollectionEditor;

/// The reply for a field that does not exist.
const NO_FIELD: i64 = -2;
/// The reply for a field that does not expire.
const NO_TIME: i64 = -1;
/// The reply for a field that was removed because its new expiry time has already passed.
const REMOVED: i64 = 2;

/// From this cluster format on, the condition of HEXPIRE may also come last.
const ANY_ORDER_FORMAT: u64 = 3;
const NO_FIELDS: &str = "Parameter `numFields` should be greater than 0";

/// Parses `FIELDS numfields field [field ...]`, from argument `at` to the end of the command.
/// `none` is the error text for a `numfields` below 1.
pub(super) fn fields<'a>(
    args: Args<'a>,
    at: usize,
    none: &'static str,
) -> Result<impl Iterator<Item = &'a [u8]>, EarlyExit> {
    fields_before(args, at..args.len(), none)
}

/// Like `fields`, but parses only the given range of the arguments.
fn fields_before<'a>(
    args: Args<'a>,
    Range { start: at, end }: Range<usize>,
    none: &'static str,
) -> Result<impl Iterator<Item = &'a [u8]>, EarlyExit> {
    if !args.at(at).eq_ignore_ascii_case(b"FIELDS") {
        let text = "Mandatory argument FIELDS is missing or not at the right position";
        return Err(Reply::err(text).into());
    }
    let count = number::parse(args.at(at + 1)).and_then(|count| usize::try_from(count).ok());
    let given = end.saturating_sub(at + 2);
    match count {
        Some(count @ 1..) if count == given => Ok(args.iter_from(at + 2).take(count)),
        Some(1..) => {
            Err(Reply::err("The `numfields` parameter must match the number of arguments").into())
        }
        _ => Err(Reply::err(none).into()),
    }
}

/// The event called `name`, if any field had this `outcome`.
fn event_for(replies: &[Reply], outcome: i64, name: &'static str) -> Option<KeyspaceEvent> {
    replies.contains(&Reply::Int(outcome)).then_some(KeyspaceEvent::hash(name))
}

/// The time at which fields are to expire. It may be in the past.
pub(super) fn deadline(on: &WriteContext<'_>, time: TimeArg<'_>) -> Result<u64, EarlyExit> {
    if number::parse(time.text).is_some_and(|number| number < 0) {
        return Err(Reply::err("invalid expire time, must be >= 0").into());
    }
    time.any(on.now(), on.name)
}

/// HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT key time [NX | XX | GT | LT] FIELDS numfields field
/// [field ...].
pub(crate) fn hexpire(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let (unit, origin) = match id {
        CommandId::Hpexpire => (Unit::Milliseconds, TimeBase::Timestamp),
        CommandId::Hexpireat => (Unit::Seconds, TimeBase::Epoch),
        CommandId::Hpexpireat => (Unit::Milliseconds, TimeBase::Epoch),
        _ => (Unit::Seconds, TimeBase::Timestamp),
    };
    let last = args.len() - 1;
    let has_one_more = number::parse(args.at(4)) == i64::try_from(last - 5).ok();
    let (condition, named) = if !args.at(3).eq_ignore_ascii_case(b"FIELDS") {
        (args.get(3), 4..args.len())
    } else if has_one_more && last > 5 && on.store.format() >= ANY_ORDER_FORMAT {
        (args.get(last), 3..last)
    } else {
        (None, 3..args.len())
    };
    let conditions = ExpireFlags::parse(condition.into_iter())?;
    let fields = fields_before(args, named, NO_FIELDS)?;
    let expire_ms = deadline(on, TimeArg { text: args.at(2), unit, origin })?;
    let mut hash = CollectionEditor::open(on, args.at(1), Kind::Hash)?;
    let mut replies = Vec::new();
    for field in fields {
        expiry::settle(on, &mut hash, field)?;
        let outcome = if hash.get(on, field)?.is_none() {
            NO_FIELD
        } else if !conditions.hold(expiry::time_in(on, &hash, field)?, expire_ms) {
            0
        } else if expire_ms <= on.expiry_clock() {
            expiry::forget(on, &mut hash, field)?;
            hash.remove(on, field)?;
            REMOVED
        } else {
            expiry::set(on, &mut hash, field, expire_ms)?;
            1
        };
        replies.push(Reply::Int(outcome));
    }
    let events = [event_for(&replies, REMOVED, "hdel"), event_for(&replies, 1, "hexpire")];
    hash.close_with(on, &events)?;
    Ok(Reply::Array(replies))
}

/// HPERSIST key FIELDS numfields field [field ...].
pub(crate) fn hpersist(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let fields = fields(args, 2, NO_FIELDS)?;
    let mut hash = CollectionEditor::open(on, args.at(1), Kind::Hash)?;
    let mut replies = Vec::new();
    for field in fields {
        expiry::settle(on, &mut hash, field)?;
        let outcome = if hash.get(on, field)?.is_none() {
            NO_FIELD
        } else if expiry::forget(on, &mut hash, field)? {
            1
        } else {
            NO_TIME
        };
        replies.push(Reply::Int(outcome));
    }
    hash.close_with(on, &[event_for(&replies, 1, "hpersist")])?;
    Ok(Reply::Array(replies))
}

/// HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME key FIELDS numfields field [field ...].
pub(crate) fn httl(on: &ReadContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let fields = fields(args, 2, NO_FIELDS)?;
    let Some(record) = on.find_kind(args.at(1), Kind::Hash)? else {
        return Ok(Reply::Array(fields.map(|_| Reply::Int(NO_FIELD)).collect()));
    };
    let (hash, gone) = (CollectionView::of(on.reader, &record)?, ExpiredFields::of(on, &record));
    let is_absolute = matches!(id, CommandId::Hexpiretime | CommandId::Hpexpiretime);
    let origin = if is_absolute { TimeBase::Epoch } else { TimeBase::Timestamp };
    let in_seconds = matches!(id, CommandId::Httl | CommandId::Hexpiretime);
    let mut replies = Vec::new();
    for field in fields {
        let time = if hash.get(field)?.is_none() || gone.has(field)? {
            NO_FIELD
        } else if let Some(expire_ms) = expiry::time_at(on, &record, field)? {
            let ms = on.report(expire_ms, record.revision(), origin);
            if in_seconds { rounded_seconds(ms) } else { ms }
        } else {
            NO_TIME
        };
        replies.push(Reply::Int(time));
    }
    Ok(Reply::Array(replies))
}
