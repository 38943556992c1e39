//! Implements the commands that move or copy a key: RENAME, RENAMENX, COPY and MOVE.

use quorate_api::{Args, CommandId, Reply};
use quorate_engine::EngineError;

use super::databases;
use crate::context::applying::WriteContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Record, RecordHeader, RecordSummary};
use crate::store::event::KeyspaceEvent;
use crate::store::{ElementCleanup, KeyLocation};

/// Puts `record` at `to`, with this command's revision, and removes it from `from`. The elements of
/// a collection stay where they are: only the key's record moves. `left` and `came` are the
/// keyspace events for `from` and `to`.
fn transfer(
    on: &mut WriteContext<'_>,
    from: &KeyLocation<'_>,
    to: &KeyLocation<'_>,
    record: Record<'static>,
    old: Option<&RecordSummary>,
    [left, came]: [&'static str; 2],
) -> Result<(), EngineError> {
    let head = RecordHeader { revision: on.revision, ..*record.head() };
    let replaced = on.replaced(to, old, record.kind())?;
    if on.store.can_replace_head(&record, &head) {
        on.store.move_long([from, to], record, old, head)?;
    } else {
        on.store.remove(from, record.brief(), ElementCleanup::Keep, on.revision)?;
        on.store.write(to, old, record.with_head(head))?;
    }
    on.notify_recreated(to, replaced);
    on.notify(from, KeyspaceEvent::generic(left));
    on.notify(to, KeyspaceEvent::generic(came));
    on.notify_overwritten(to, replaced);
    Ok(())
}

/// RENAME key newkey, RENAMENX key newkey.
pub(crate) fn rename(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let only_new = id == CommandId::Renamenx;
    let (from, to) = (on.place(args.at(1)), on.place(args.at(2)));
    let Some(record) = on.find(&from)? else { return Ok(Reply::err("no such key")) };
    if from.key == to.key {
        return Ok(if only_new { Reply::Int(0) } else { Reply::Ok });
    }
    let replaced = on.find_brief(&to)?;
    if only_new && replaced.is_some() {
        return Ok(Reply::Int(0));
    }
    transfer(on, &from, &to, record, replaced.as_ref(), ["rename_from", "rename_to"])?;
    Ok(if only_new { Reply::Int(1) } else { Reply::Ok })
}

/// The target database of MOVE.
pub(crate) fn destination_of_move(args: Args<'_>) -> Result<u8, EarlyExit> {
    databases::parse(args.at(2))
}

/// MOVE key db.
pub(crate) fn move_key(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let db = destination_of_move(args)?;
    if db == on.db {
        return Err(same_objects());
    }
    let (from, to) = (on.place(args.at(1)), on.store.place(db, args.at(1)));
    let Some(record) = on.find(&from)? else { return Ok(Reply::Int(0)) };
    if on.find_brief(&to)?.is_some() {
        return Ok(Reply::Int(0));
    }
    transfer(on, &from, &to, record, None, ["move_from", "move_to"])?;
    Ok(Reply::Int(1))
}

/// The position of the destination key among the arguments of COPY.
pub(crate) const COPY_DESTINATION: usize = 2;

/// The options of COPY, after its keys.
#[derive(Default)]
pub(crate) struct CopyOptions {
    /// The destination's database, if it is given.
    pub(crate) db: Option<u8>,
    /// The destination may exist.
    pub(crate) replace: bool,
}

impl CopyOptions {
    /// Parses the arguments of COPY.
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, EarlyExit> {
        let mut options = Self::default();
        let mut rest = args.iter_from(COPY_DESTINATION + 1);
        while let Some(word) = rest.next() {
            if word.eq_ignore_ascii_case(b"REPLACE") {
                options.replace = true;
            } else if word.eq_ignore_ascii_case(b"DB") {
                let number = rest.next().ok_or_else(Reply::syntax)?;
                options.db = Some(databases::parse(number)?);
            } else {
                return Err(Reply::syntax().into());
            }
        }
        Ok(options)
    }
}

/// COPY source destination [DB destination-db] [REPLACE].
pub(crate) fn copy(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let CopyOptions { db, replace } = CopyOptions::parse(args)?;
    let from = on.place(args.at(1));
    let to = on.store.place(db.unwrap_or(on.db), args.at(COPY_DESTINATION));
    if (from.db, from.key) == (to.db, to.key) {
        return Err(same_objects());
    }
    let Some(record) = on.find(&from)? else { return Ok(Reply::Int(0)) };
    let replaced = on.find_brief(&to)?;
    if replaced.is_some() && !replace {
        return Ok(Reply::Int(0));
    }
    let head = RecordHeader { revision: on.revision, ..*record.head() };
    let mut copy = record.with_head(head);
    if let Some(object) = record.brief().object() {
        // Two records must never have the same object id. Otherwise, removing one would remove the
        // elements of the other.
        on.store.copy_elements(object, on.revision)?;
        copy = record.with_object(head, on.revision);
    }
    let overwritten = on.replaced(&to, replaced.as_ref(), record.kind())?;
    on.store.write(&to, replaced.as_ref(), copy)?;
    on.notify_result(&to, overwritten, CommandId::Copy);
    Ok(Reply::Int(1))
}

fn same_objects() -> EarlyExit {
    Reply::err("source and destination objects are the same").into()
}
