//! Implements the internal commands KV.RESTORE, KV.LOAD and RESTORE-PIECE, which build a collection
//! from its elements for RESTORE and for imports.
//!
//! All three commands accept a type name followed by the elements, in the argument format that
//! `quorate_rdb::words` describes.

use quorate_api::{Args, CommandId as Id, Reply, Span, stream_fields};

use crate::context::applying::WriteContext;
use crate::context::events::OldValue;
use crate::context::expiry::{TimeBase, invalid};
use crate::context::number;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::RecordSummary;
use crate::types::data_type::TypeOps;
use crate::types::restoring::{ReplaceMode, TargetKey, ValueArgs, has_passed};

/// Given in place of REPLACE, this word marks the list as the result of SORT. That only changes
/// which keyspace event is published.
pub(crate) const FOR_SORT: &[u8] = b"SORT";
/// The position of the type in KV.RESTORE, and of the first piece in KV.LOAD.
const VALUE: usize = 5;

/// Converts `ttl` into a deadline. A `ttl` of 0 means no expiry.
fn deadline(
    on: &WriteContext<'_>,
    ttl: &[u8],
    is_absolute: bool,
) -> Result<Option<u64>, EarlyExit> {
    let origin = if is_absolute { TimeBase::Epoch } else { TimeBase::Timestamp };
    let deadline = match number::parse_u64(ttl) {
        Some(0) => return Ok(None),
        ttl => ttl.and_then(|ttl| on.now().deadline(ttl, origin)),
    };
    Ok(Some(deadline.ok_or_else(|| invalid(on.name))?))
}

/// KV.RESTORE key ttl replace absolute type element [element ...]: OK, or nil if the key exists.
/// Arguments that do not apply are empty.
///
/// KV.LOAD is the same for more elements than a command has arguments. In place of the type it has
/// pieces, each a type and its elements, which are packed like the fields of a stream's entry.
pub(crate) fn restore(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let expire_ms = deadline(on, args.at(2), !args.at(4).is_empty())?;
    let (key, place) = (args.at(1), on.place(args.at(1)));
    let old = on.find_brief(&place)?;
    if old.is_some() && args.at(3).is_empty() {
        return Ok(Reply::Nil);
    }
    if has_passed(on, expire_ms) {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    }
    let replaced = if id == Id::KvLoad {
        load(on, (key, old, expire_ms), args)?
    } else {
        let elements = ValueArgs::of(args, VALUE, on.store.format()).ok_or_else(wrong_type)?;
        fill(on, (key, ReplaceMode::Replaced(old), expire_ms), elements)?
    };
    notify(on, key, replaced, if args.at(3) == FOR_SORT { Id::Sort } else { Id::Restore })
}

/// Writes the pieces of KV.LOAD. They must come from one valid value, or an error halfway would
/// leave part of it stored.
fn load(
    on: &mut WriteContext<'_>,
    (key, old, expire_ms): (&[u8], Option<RecordSummary>, Option<u64>),
    args: Args<'_>,
) -> Result<OldValue, EarlyExit> {
    let mut first = None;
    for piece in args.iter_from(VALUE) {
        let place = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        let spans =
            stream_fields::read(piece, |at| Span { start: place(at.start), end: place(at.end) });
        let words = spans.as_ref().and_then(|spans| Args::new(piece, spans));
        let elements = words
            .and_then(|words| ValueArgs::of(words, 0, on.store.format()))
            .ok_or_else(Reply::syntax)?;
        let old = if first.is_none() { ReplaceMode::Replaced(old) } else { ReplaceMode::Kept };
        first.get_or_insert(fill(on, (key, old, expire_ms), elements)?);
    }
    Ok(first.unwrap_or(OldValue::Nothing))
}

/// RESTORE-PIECE key deadline <REPLACE | APPEND> type element [element ...].
pub(crate) fn restore_piece(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let expire_ms = deadline(on, args.at(2), true)?;
    let is = |word: &str| args.at(3).eq_ignore_ascii_case(word.as_bytes());
    let elements = ValueArgs::of(args, 4, on.store.format())
        .filter(|it| (is("REPLACE") || is("APPEND")) && (TypeOps::of(it.kind).are_valid)(*it));
    let elements = elements.ok_or_else(Reply::syntax)?;
    let (key, place) = (args.at(1), on.place(args.at(1)));
    let old = on.find_brief(&place)?;
    // Every piece checks the deadline, or the later pieces of an expired key would be left behind.
    if has_passed(on, expire_ms) {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    }
    let old = if is("APPEND") { ReplaceMode::Kept } else { ReplaceMode::Replaced(old) };
    let replaced = fill(on, (key, old, expire_ms), elements)?;
    notify(on, key, replaced, Id::Restore)
}

fn notify(on: &mut WriteContext<'_>, key: &[u8], replaced: OldValue, id: Id) -> CommandResult {
    let place = on.place(key);
    // If all fields of a hash have expired, there is no new value.
    if on.store.tells_any() && on.store.brief(&place)?.is_some() {
        on.notify_result(&place, replaced, id);
    }
    Ok(Reply::Ok)
}

/// Writes the elements and the deadline of the collection at `key`.
fn fill(
    on: &mut WriteContext<'_>,
    (key, old, expire_ms): (&[u8], ReplaceMode, Option<u64>),
    elements: ValueArgs<'_>,
) -> Result<OldValue, EarlyExit> {
    let (kind, place) = (elements.kind, on.place(key));
    let replaced = match old {
        ReplaceMode::Replaced(old) => on.replaced(&place, old.as_ref(), kind)?,
        ReplaceMode::Kept => OldValue::Nothing,
    };
    (TypeOps::of(kind).restore)(on, TargetKey { place, old, expire_ms }, elements)?;
    Ok(replaced)
}

#[cfg(test)]
mod tests;
