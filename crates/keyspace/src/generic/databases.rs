//! Implements the commands that operate on entire databases: DBSIZE, FLUSHDB, FLUSHALL and SWAPDB.

use quorate_api::limits::DATABASES;
use quorate_api::{Args, CommandId, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::store::changes::{Change, FlushEvent};

/// DBSIZE: as in Redis, expired keys count until they are removed.
pub(crate) fn dbsize(on: &ReadContext<'_>) -> Reply {
    Reply::Int(i64::try_from(on.row().keys).unwrap_or(i64::MAX))
}

/// FLUSHDB [ASYNC | SYNC], FLUSHALL [ASYNC | SYNC]: both are O(1), and the records are removed
/// later.
pub(crate) fn flush(on: &mut WriteContext<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    let known =
        |word: &[u8]| word.eq_ignore_ascii_case(b"ASYNC") || word.eq_ignore_ascii_case(b"SYNC");
    if args.len() > 2 || !args.get(1).is_none_or(known) {
        return Ok(Reply::syntax());
    }
    let flushed = if id == CommandId::Flushall { 0..DATABASES } else { on.db..on.db + 1 };
    note(on, id, flushed.clone());
    for db in flushed {
        on.store.flush(db, on.revision)?;
    }
    Ok(Reply::Ok)
}

/// Records that `command` is about to empty or exchange the databases `dbs`.
fn note(on: &mut WriteContext<'_>, command: CommandId, dbs: impl IntoIterator<Item = u8>) {
    let rows = on.store.system.databases.get();
    let all = dbs.into_iter().map(|db| (db, rows.row(db).keys));
    let databases = all.filter(|(_, keys)| *keys > 0 || command != CommandId::Flushall).collect();
    on.store.changes.flushes.push(FlushEvent { command, databases });
}

/// SWAPDB index1 index2.
pub(crate) fn swap(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let first = integer(args.at(1)).ok_or_else(|| Reply::err("invalid first DB index"))?;
    let second = integer(args.at(2)).ok_or_else(|| Reply::err("invalid second DB index"))?;
    let (first, second) = (in_range(first)?, in_range(second)?);
    if first != second {
        let databases = on.store.system.databases.get();
        if let Some(db) = [first, second].into_iter().find(|db| !databases.can_swap(*db)) {
            return Ok(Reply::err(format!("database {db} can't be swapped during a split")));
        }
        let mut indexed = databases.indexes.all().iter().map(|index| index.schema.db);
        if let Some(db) = indexed.find(|db| [first, second].contains(db)) {
            return Ok(Reply::err(format!(
                "database {db} can't be swapped while it has search indexes; drop the indexes first"
            )));
        }
        note(on, CommandId::Swapdb, [first, second]);
        on.store.system.databases.change().swap(first, second, on.revision);
        on.store.changes.any_key(Change::Swap { revision: on.revision, dbs: [first, second] });
    }
    Ok(Reply::Ok)
}

/// A number that fits into C's `int`, which Redis uses for databases.
fn integer(text: &[u8]) -> Option<i32> {
    number::parse(text).and_then(|number| i32::try_from(number).ok())
}

fn in_range(number: i32) -> Result<u8, EarlyExit> {
    let db = u8::try_from(number).ok().filter(|db| *db < DATABASES);
    db.ok_or_else(|| Reply::err("DB index is out of range").into())
}

/// The database that `text` names, for COPY and MOVE.
pub(crate) fn parse(text: &[u8]) -> Result<u8, EarlyExit> {
    let number = i32::try_from(number::parse_or_error(text)?).map_err(|_| {
        let (low, high) = (i32::MIN, i32::MAX);
        Reply::err(format!("value is out of range, value must between {low} and {high}"))
    })?;
    in_range(number)
}
