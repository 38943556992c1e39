//! Implements the STAGE commands, which store a large result in pieces, so that it takes effect
//! only when it is complete (`docs/design/event-loop.md`).
//!
//! ```text
//!                    a collection                      a request
//!   first            STAGE.BEGIN                       STAGE.BEGIN
//!   for each piece   STAGE.PUT, records of elements    STAGE.APPEND, bytes
//!   last             STAGE.PUBLISH writes the key      STAGE.RUN or STAGE.EXEC decodes them
//! ```
//!
//! The pieces belong to an object that no key names, so other commands can't see them. They are
//! removed after STAGE.DROP, or if no piece arrives within a timeout. [`crate::plan::staging`]
//! computes the pieces of a collection. A request is a transaction, or the effects of a script.

mod request;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id, Kind, Reply, command};
use quorate_engine::{EngineError, FoundValue};

pub use self::request::StagedRequest;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::generic::databases;
use crate::layout::codec::Decoder;
use crate::layout::record::{Record, RecordHeader};
use crate::layout::revision::revision;
use crate::layout::space::{self, damaged};
use crate::layout::staged::StagingProgress;
use crate::layout::system_space;
use crate::store::Store;
use crate::types::stream;

/// A staged object that receives no piece for this long is assumed to have lost its writer. This
/// must be longer than the time to compute the largest result that may be staged.
const SILENCE_MS_MAX: u64 = 2 * 60 * 1000;
/// The maximum number of staged objects that one round of housekeeping drops.
const DROPPED_MAX: usize = 64;

/// The argument positions of STAGE.PUBLISH. STAGE.PUT and STAGE.APPEND also use the first two
/// positions, and the other STAGE commands only `OBJECT`.
const OBJECT: usize = 1;
const PIECES: usize = 2;
const COMMAND: usize = 3;
const DATABASE: usize = 4;
const REPLACE: usize = 5;
const RECORD: usize = 6;
const VERSIONS: usize = 7;
pub(crate) const DESTINATION: usize = 8;
pub(crate) const SOURCES: usize = 10;

fn save(progress: &StagingProgress, store: &mut Store, object: u64) -> Result<(), EngineError> {
    store.put_copy(system_space::staged_key(object).as_slice(), &progress.encode())
}

fn number_at(args: Args<'_>, at: usize) -> Result<u64, EarlyExit> {
    Ok(number::parse_u64(args.at(at)).ok_or_else(Reply::not_an_integer)?)
}

/// The object that a STAGE command names; `None` for other commands.
pub(crate) fn object_of(id: Id, args: Args<'_>) -> Option<u64> {
    let names_one = matches!(
        id,
        Id::StagePut | Id::StageAppend | Id::StagePublish | Id::StageRun | Id::StageDrop
    );
    names_one.then(|| number::parse_u64(args.get(OBJECT)?))?
}

/// The database of STAGE.PUBLISH's destination.
pub(crate) fn database_of(args: Args<'_>) -> Result<u8, EarlyExit> {
    databases::parse(args.at(DATABASE))
}

/// STAGE.BEGIN: returns the ID of a new object.
pub(crate) fn begin(on: &mut WriteContext<'_>) -> CommandResult {
    save(&StagingProgress { pieces: 0, timestamp_ms: on.now_ms, bytes: 0 }, on.store, on.revision)?;
    Ok(Reply::Int(on.revision.cast_signed()))
}

/// Returns the ID that STAGE.BEGIN gives out as the first command of the entry `index`.
pub fn staged_object(index: u64) -> u64 {
    revision(index, 0)
}

/// Adds the next piece with `write`, which returns by how many bytes a request has grown.
/// Replies OK, also for a duplicate piece. Replies nil if the object was dropped, or an earlier
/// piece is missing.
fn add_piece(
    on: &mut WriteContext<'_>,
    args: Args<'_>,
    write: impl FnOnce(&mut Store, u64, u64) -> Result<u64, EarlyExit>,
) -> CommandResult {
    let (object, number) = (number_at(args, OBJECT)?, number_at(args, PIECES)?);
    let before = match StagingProgress::load(on.store.engine(), object)? {
        Some(progress) if progress.pieces == number => progress.bytes,
        Some(progress) if progress.pieces > number => return Ok(Reply::Ok),
        _ => return Ok(Reply::Nil),
    };
    let added = write(on.store, object, number)?;
    on.store.system.staged_bytes += added;
    save(
        &StagingProgress { pieces: number + 1, timestamp_ms: on.now_ms, bytes: before + added },
        on.store,
        object,
    )?;
    Ok(Reply::Ok)
}

/// STAGE.PUT object number records.
pub(crate) fn put(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    add_piece(on, args, |store, object, _| {
        let mut records = Decoder::new(args.at(3));
        while !records.is_empty() {
            let (key, value) = records.slice().zip(records.slice()).ok_or_else(Reply::syntax)?;
            store.put_copy(space::sub(object, key).as_slice(), value)?;
        }
        Ok(0)
    })
}

/// STAGE.APPEND object number bytes.
pub(crate) fn append(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    add_piece(on, args, |store, object, number| {
        store.put_copy(space::sub(object, &number.to_be_bytes()).as_slice(), args.at(3))?;
        Ok(args.at(3).len() as u64)
    })
}

/// Implements [`crate::Keyspace::take_staged`].
pub(crate) fn take(store: &mut Store, args: Args<'_>) -> Result<StagedRequest, EngineError> {
    store.meter().require_unlimited()?;
    let dropped = StagedRequest::default();
    let Some(object) = number::parse_u64(args.at(OBJECT)) else { return Ok(dropped) };
    let progress = StagingProgress::load(store.engine(), object)?;
    let Some(progress) = progress.filter(|it| it.bytes > 0) else { return Ok(dropped) };
    let piece = |number: u64| {
        let piece = store.engine().get(space::sub(object, &number.to_be_bytes()).as_slice())?;
        piece.map(FoundValue::into_bytes).ok_or_else(|| damaged("staged request"))
    };
    let request = (0..progress.pieces).map(piece).collect::<Result<_, _>>()?;
    give_up(store, object)?;
    Ok(request)
}

/// STAGE.PUBLISH object pieces command db replace record versions destination numkeys source
/// [source ...]: replies OK. If the original command would now have a different result, replies nil
/// and changes no key. An empty `record` removes the destination.
pub(crate) fn publish(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (object, pieces) = (number_at(args, OBJECT)?, number_at(args, PIECES)?);
    let place = on.store.place(database_of(args)?, args.at(DESTINATION));
    let record = Some(args.at(RECORD)).filter(|bytes| !bytes.is_empty());
    let record = record.map(|bytes| Record::decode(FoundValue::Small(bytes))).transpose();
    let record = record.map_err(|_| Reply::syntax())?;
    let is_complete =
        StagingProgress::load(on.store.engine(), object)?.is_some_and(|it| it.pieces == pieces);
    let found = versions(on.store, on.db, on.now_ms, args.iter_from(SOURCES))?;
    if !is_complete || found.as_deref() != Some(args.at(VERSIONS)) {
        return Ok(Reply::Nil);
    }
    let old = on.find_brief(&place)?;
    if old.is_some() && args.at(REPLACE).is_empty() {
        return Ok(Reply::Nil);
    }
    on.store.delete(system_space::staged_key(object).as_slice())?;
    let Some(record) = record else {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Ok);
    };
    let head = RecordHeader { revision: on.revision, ..*record.head() };
    let new =
        if head.is_spread { record.with_object(head, object) } else { record.with_head(head) };
    let replaced = on.replaced(&place, old.as_ref(), head.kind)?;
    on.store.write(&place, old.as_ref(), new)?;
    if let Some(sent) = command::lookup(args.at(COMMAND)) {
        on.notify_result(&place, replaced, sent.id);
    }
    Ok(Reply::Ok)
}

/// STAGE.DROP object. An object that was published stays as it is.
pub(crate) fn drop_object(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    give_up(on.store, number_at(args, OBJECT)?)?;
    Ok(Reply::Ok)
}

fn give_up(store: &mut Store, object: u64) -> Result<(), EngineError> {
    let Some(StagingProgress { pieces, bytes, .. }) =
        StagingProgress::load(store.engine(), object)?
    else {
        return Ok(());
    };
    store.delete(system_space::staged_key(object).as_slice())?;
    if bytes == 0 {
        return store.abandon(object);
    }
    // Delete a request's pieces at once, because they are few and large. While waiting for
    // housekeeping, they would count against the memory limit.
    store.system.staged_bytes -= bytes;
    (0..pieces).try_for_each(|it| store.delete(space::sub(object, &it.to_be_bytes()).as_slice()))
}

/// The physical database, and the revision of each key, 0 if it does not exist. While these stay
/// the same, so does the content of the keys. `None` if a key can change without a new revision.
pub(crate) fn versions(
    store: &Store,
    db: u8,
    now_ms: u64,
    keys: impl Iterator<Item: AsRef<[u8]>>,
) -> Result<Option<Vec<u8>>, EngineError> {
    let mut versions = store.system.databases.get().row(db).physical.to_be_bytes().to_vec();
    for key in keys {
        let record = store.record(&store.place(db, key.as_ref()))?;
        let record = record
            .filter(|record| !record.expired_at(store.system.databases.get().expiry_clock(now_ms)));
        // The consumer groups of a stream change without giving it a new revision.
        if let Some(record) = record.as_ref().filter(|record| record.kind() == Kind::Stream)
            && let Some(object) = record.brief().object()
            && stream::has_had_groups(store.engine(), object)?
        {
            return Ok(None);
        }
        versions.extend(record.map_or(0, |record| record.revision()).to_be_bytes());
    }
    Ok(Some(versions))
}

/// Returns the staged objects that have received no piece for too long at `now_ms`.
pub(crate) fn forsaken(store: &Store, now_ms: u64) -> Result<Vec<u64>, EngineError> {
    let (all, mut found) = (system_space::staged_prefix(), Vec::new());
    store.engine().visit(all.as_slice(), &all.end(), &mut |key, value| {
        match StagingProgress::decode(value) {
            Ok(progress) if now_ms.saturating_sub(progress.timestamp_ms) < SILENCE_MS_MAX => {}
            decoded => found.push(decoded.and_then(|_| system_space::object_of_staged_key(key))),
        }
        if found.len() < DROPPED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    found.into_iter().collect()
}

/// Drops the staged objects whose writers have stopped sending pieces. Housekeeping clears their
/// elements.
pub(crate) fn drop_forsaken(store: &mut Store, now_ms: u64) -> Result<(), EngineError> {
    forsaken(store, now_ms)?.into_iter().try_for_each(|object| give_up(store, object))
}
