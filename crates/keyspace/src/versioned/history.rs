//! Reads watch events from the history of the versioned keys, compacts that history, and removes
//! the compacted records during housekeeping.

use quorate_api::versioned::{
    Changes, ChangesResponse, Compact, Event, EventKind, Header, KeyValue, Refusal, Response as _,
};
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, FoundValue};

use super::layout::{self, Change, ChangeKind, KeyHeader};
use super::view::{Order, View, continue_if, visit};
use super::writer::Writer;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::space::damaged;
use crate::store::Store;

/// VKV.CHANGES stops at the end of a revision once it has examined this many changes, or has
/// collected `KEPT_BYTES_MAX` bytes of keys and values. These limits fit the budget of a read on
/// the event loop.
const LOOKED_AT_MAX: usize = 512;
const KEPT_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of changes that one VKV.HISTORY examines.
const OLDEST_MAX: usize = 16 * 1024;

/// Executes VKV.CHANGES without blocking. The replica implements the waiting.
pub(super) fn changes(view: &View<'_>, request: &Changes) -> CommandResult {
    let revision = view.state.revision;
    let start = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
    if start < view.state.compacted {
        return Err(view.compacted().into());
    }
    let limit = usize::try_from(request.limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
    let (mut events, mut looked_at, mut kept_bytes) = (Vec::new(), 0, 0);
    let (mut next_revision, mut number) = (start, 0);
    while next_revision <= revision {
        // There may be no record: the first revision of a new or recovered cluster has no changes.
        let record = view.reader.get(layout::change(next_revision, number).as_slice())?;
        let change = record.as_deref().map(Change::decode).transpose()?;
        if let Some(change) = change.filter(|change| request.range.contains(change.key)) {
            let event = event(view, next_revision, &change, request.prev_kv)?;
            for kv in std::iter::once(&event.kv).chain(&event.prev_kv) {
                view.keep_key(kv)?;
                kept_bytes += kv.key.len() + kv.value.len();
            }
            events.push(event);
        }
        (looked_at, number) = (looked_at + 1, number + 1);
        if change.is_none_or(|change| change.is_last) {
            (next_revision, number) = (next_revision + 1, 0);
            if looked_at >= LOOKED_AT_MAX || kept_bytes >= KEPT_BYTES_MAX || events.len() >= limit {
                break;
            }
        }
    }
    Ok(ChangesResponse { revision, next_revision, events }.into_reply())
}

fn event(
    view: &View<'_>,
    revision: i64,
    change: &Change<'_>,
    with_previous: bool,
) -> Result<Event, EngineError> {
    let key = change.key;
    let (kind, kv) = if change.action == ChangeKind::Deleted {
        let head = KeyHeader { mod_revision: revision, ..KeyHeader::default() };
        (EventKind::Delete, head.key_value(key, bytes::Bytes::new()))
    } else if change.record.is_empty() {
        let record = view.get(key, revision)?.ok_or_else(|| damaged("history of a key"))?;
        (EventKind::Put, layout::key_value(key, &record)?)
    } else {
        (EventKind::Put, layout::key_value(key, &FoundValue::Small(change.record))?)
    };
    let has_previous = with_previous && change.action != ChangeKind::Created;
    let prev_kv = if has_previous { replaced(view, key, revision)? } else { None };
    Ok(Event { kind, kv, prev_kv })
}

/// The state of `key` just before `revision` changed it; `None` if it did not exist.
fn replaced(view: &View<'_>, key: &[u8], revision: i64) -> Result<Option<KeyValue>, EngineError> {
    let record = view.reader.get(layout::past(key, revision).as_slice())?;
    let record = record.ok_or_else(|| damaged("history of a key"))?;
    (!record.is_empty()).then(|| layout::key_value(key, &record)).transpose()
}

/// VKV.COMPACT. It only updates the compacted revision; [`clean`] removes the records.
pub(super) fn compact(writer: &mut Writer<'_>, Compact { revision }: Compact) -> CommandResult {
    if revision <= writer.state.compacted {
        return Err(writer.look(|view| view.compacted()).into());
    }
    if revision > writer.state.revision {
        return Err(Refusal::FutureRevision.into());
    }
    writer.state.compacted = revision;
    Ok(Header { revision: writer.state.revision }.into_reply())
}

/// VKV.FORGET: a compaction that also drops the changes of `revision` itself. After one large
/// deletion in a full store, this is the only way to free memory, because no put can succeed and
/// create a later revision to compact to.
pub(super) fn forget(writer: &mut Writer<'_>, Compact { revision }: Compact) -> CommandResult {
    if revision > writer.state.revision {
        return Err(Refusal::FutureRevision.into());
    }
    writer.state.compacted = writer.state.compacted.max(revision + 1);
    Ok(Header { revision: writer.state.revision }.into_reply())
}

/// VKV.HISTORY `timestamp` `bytes`: the revision to compact to. That is the revision that was
/// current at `timestamp`, or a later one if needed to free `bytes`. Age alone is not enough: a
/// revision made long ago may have been current until now, and clients still list or resume at it.
///
/// One call examines a limited number of changes, so it may have to be repeated.
pub(super) fn oldest(view: &View<'_>, args: Args<'_>) -> CommandResult {
    let numbers = number::parse_u64(args.at(1)).zip(number::parse_u64(args.at(2)));
    let (before_ms, bytes) = numbers.ok_or_else(Reply::not_an_integer)?;
    let (mut target, mut freed, mut looked_at) = (view.state.compacted.max(0), 0, 0);
    // Skip the changes of the compacted revision unless bytes must be freed: they matter only for
    // their size, and there may be very many.
    let (first, current) = (target + i64::from(bytes == 0), view.state.revision);
    let [from, to] = [first, current + 1].map(|revision| layout::change(revision, 0));
    visit(view.reader, [from.as_slice(), to.as_slice()], Order::Ascending, &mut |key, record| {
        let (change, [revision]) = (Change::decode(record)?, layout::numbers_of_key(key)?);
        let is_needed = freed < bytes && revision < current;
        let goes = change.timestamp_ms < before_ms || is_needed;
        if goes {
            target = target.max(revision + i64::from(is_needed));
            (freed, looked_at) = (freed + change.bytes, looked_at + 1);
        }
        Ok(continue_if(goes && looked_at < OLDEST_MAX))
    })?;
    Ok(Reply::Int(target))
}

/// Removes up to `budget` records of the compacted history, and returns their number. The changes
/// of the compacted revision itself stay, because a watch may start there.
pub(crate) fn clean(store: &mut Store, budget: usize) -> Result<usize, EngineError> {
    let (mut state, changes_max) = (store.system.versioned, budget.div_ceil(2));
    if !state.is_cleaning() || changes_max == 0 {
        return Ok(0);
    }
    let [from, to] = [state.cleaned, state.compacted].map(|revision| layout::change(revision, 0));
    let mut records = Vec::new();
    let bounds = [from.as_slice(), to.as_slice()];
    let visited = visit(store.metered(), bounds, Order::Ascending, &mut |key, record| {
        let (change, [revision]) = (Change::decode(record)?, layout::numbers_of_key(key)?);
        records.push((key.to_vec(), layout::past(change.key, revision)));
        state.cleaned = revision;
        state.history_bytes -= change.bytes.cast_signed();
        Ok(continue_if(records.len() < changes_max))
    });
    match visited {
        Err(EarlyExit::Engine(error)) => return Err(error),
        Ok(false) => state.cleaned = state.compacted,
        _ => {}
    }
    let changes: Vec<&[u8]> = records.iter().map(|(change, _)| change.as_slice()).collect();
    store.delete_all(&changes)?;
    records.iter().try_for_each(|(_, past)| store.delete(past.as_slice()))?;
    store.set_versioned(state)?;
    Ok(2 * records.len())
}
