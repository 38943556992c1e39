//! Implements the list write commands.
//!
//! These are LPUSH, RPUSH, LPUSHX, RPUSHX, LPOP, RPOP, LSET, LINSERT, LREM, LTRIM, LMOVE, RPOPLPUSH
//! and LMPOP, and the blocking commands BLPOP, BRPOP, BLMOVE, BRPOPLPUSH and BLMPOP. A blocking
//! command that finds no element returns nil here, and the replica keeps the client waiting.

use std::ops::{ControlFlow, Range};

use quorate_api::{Args, CommandId as Id, Reply};

use super::{ListEditor, ListEnd, negatable, place_of, range_of};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::patience::BlockTimeout;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::store::event::KeyspaceEvent;
use crate::types::returns::with_former_expiry;

/// From this cluster format on, LREM closes gaps from both ends of a list, and refuses `i64::MIN`
/// as its count.
const LREM_FORMAT: u64 = 3;

fn length(count: u64) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

fn pushed(end: ListEnd) -> KeyspaceEvent {
    KeyspaceEvent::list(if end == ListEnd::Left { "lpush" } else { "rpush" })
}

fn popped(end: ListEnd) -> KeyspaceEvent {
    KeyspaceEvent::list(if end == ListEnd::Left { "lpop" } else { "rpop" })
}

/// LPUSH, RPUSH, LPUSHX, RPUSHX key element [element ...].
pub(super) fn push(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let end = if matches!(id, Id::Lpush | Id::Lpushx) { ListEnd::Left } else { ListEnd::Right };
    let list = ListEditor::open(on, args.at(1))?;
    if list.len() == 0 && matches!(id, Id::Lpushx | Id::Rpushx) {
        return Ok(Reply::Int(0));
    }
    push_all(on, list, end, args.iter_from(2))
}

fn push_all(
    on: &mut WriteContext<'_>,
    mut list: ListEditor<'_>,
    end: ListEnd,
    elements: impl Iterator<Item: AsRef<[u8]>>,
) -> CommandResult {
    for element in elements {
        list.push(on, end, element.as_ref())?;
    }
    let count = list.len();
    list.close_as(on, pushed(end))?;
    Ok(length(count))
}

/// The number of elements that a command may remove.
fn positive(text: &[u8]) -> Result<u64, EarlyExit> {
    let count = number::parse(text).and_then(|count| u64::try_from(count).ok());
    count.ok_or_else(|| Reply::err("value is out of range, must be positive").into())
}

/// LPOP, RPOP key [count].
pub(super) fn pop(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let end = if id == Id::Lpop { ListEnd::Left } else { ListEnd::Right };
    if args.len() > 3 {
        return Ok(crate::context::stop::wrong_arity(on.name));
    }
    let count = args.get(2).map(positive).transpose()?;
    let mut list = ListEditor::open(on, args.at(1))?;
    if list.len() == 0 {
        return Ok(if count.is_some() { Reply::NilArray } else { Reply::Nil });
    }
    let reply = match count {
        Some(count) => Reply::Array(list.pop_many(on, end, count)?),
        None => list.pop(on, end)?.map_or(Reply::Nil, Reply::Bulk),
    };
    list.close_as(on, popped(end))?;
    Ok(reply)
}

/// LSET key index element.
pub(super) fn lset(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut list = ListEditor::open(on, args.at(1))?;
    if list.len() == 0 {
        return Ok(Reply::err("no such key"));
    }
    let index = number::parse_or_error(args.at(2))?;
    let Some(place) = place_of(index, list.len()) else {
        return Ok(Reply::err("index out of range"));
    };
    list.set(on, place, args.at(3))?;
    list.close_as(on, KeyspaceEvent::list("lset"))?;
    Ok(Reply::Ok)
}

/// Returns the indexes of the `most` elements nearest to `end` that equal `wanted`, in ascending
/// order.
fn places(
    on: &WriteContext<'_>,
    list: &ListEditor<'_>,
    end: ListEnd,
    wanted: &[u8],
    most: u64,
) -> Result<Vec<u64>, EarlyExit> {
    let mut places = Vec::new();
    list.view(on).search((end, u64::MAX), wanted, &mut |place| {
        places.push(place);
        if (places.len() as u64) < most {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    places.sort_unstable();
    Ok(places)
}

/// The runs of elements before, between and after the indexes `places`, in a list of `count`
/// elements.
fn runs(places: &[u64], count: u64) -> impl Iterator<Item = Range<u64>> {
    let starts = [0].into_iter().chain(places.iter().map(|place| place + 1));
    starts.zip(places.iter().copied().chain([count])).map(|(start, end)| start..end)
}

/// LINSERT key BEFORE | AFTER pivot element.
pub(super) fn linsert(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is = |word: &str| args.at(2).eq_ignore_ascii_case(word.as_bytes());
    let behind = match (is("BEFORE"), is("AFTER")) {
        (true, _) => 0,
        (_, true) => 1,
        _ => return Err(Reply::syntax().into()),
    };
    let mut list = ListEditor::open(on, args.at(1))?;
    if list.len() == 0 {
        return Ok(Reply::Int(0));
    }
    let Some(pivot) = places(on, &list, ListEnd::Left, args.at(3), 1)?.pop() else {
        return Ok(Reply::Int(-1));
    };
    list.insert(on, pivot + behind, args.at(4))?;
    let count = list.len();
    list.close_as(on, KeyspaceEvent::list("linsert"))?;
    Ok(length(count))
}

/// LREM key count element: a negative count begins at the end, 0 means all.
pub(super) fn lrem(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is_new = on.store.format() >= LREM_FORMAT;
    let count = if is_new { negatable(args.at(2))? } else { number::parse_or_error(args.at(2))? };
    let end = if count < 0 { ListEnd::Right } else { ListEnd::Left };
    let most = if count == 0 { u64::MAX } else { count.unsigned_abs() };
    remove(on, args.at(1), end, args.at(3), most).map(length)
}

/// Removes the `most` elements nearest to `end` that equal `wanted`, and returns their number.
fn remove(
    on: &mut WriteContext<'_>,
    key: &[u8],
    end: ListEnd,
    wanted: &[u8],
    most: u64,
) -> Result<u64, EarlyExit> {
    let mut list = ListEditor::open(on, key)?;
    let (removed, len) = (places(on, &list, end, wanted, most)?, list.len());
    if removed.is_empty() {
        return Ok(0);
    }
    // The longest run stays where it is, so no more elements are moved than were searched.
    let choices = if on.store.format() >= LREM_FORMAT { usize::MAX } else { 1 };
    let stays = runs(&removed, len).take(choices).max_by_key(|run| run.end - run.start);
    list.remove_at(on, &removed, &stays.unwrap_or_default())?;
    list.close_as(on, KeyspaceEvent::list("lrem"))?;
    Ok(removed.len() as u64)
}

/// LTRIM key start stop.
pub(super) fn ltrim(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (start, stop) = (number::parse_or_error(args.at(2))?, number::parse_or_error(args.at(3))?);
    let mut list = ListEditor::open(on, args.at(1))?;
    let (first, count) = range_of(start, stop, list.len());
    if count < list.len() {
        list.keep(on, first, count)?;
        list.close_as(on, KeyspaceEvent::list("ltrim"))?;
    } else if count > 0 {
        on.store.notify(on.db, args.at(1), KeyspaceEvent::list("ltrim"));
    }
    Ok(Reply::Ok)
}

/// LMOVE source destination LEFT | RIGHT LEFT | RIGHT, RPOPLPUSH source destination.
pub(super) fn lmove(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let (from, to) = if matches!(id, Id::Lmove | Id::Blmove) {
        let end = |at| ListEnd::parse(args.at(at)).ok_or_else(Reply::syntax);
        (end(3)?, end(4)?)
    } else {
        (ListEnd::Right, ListEnd::Left)
    };
    let mut source = ListEditor::open(on, args.at(1))?;
    if source.len() == 0 {
        return Ok(Reply::Nil);
    }
    if args.at(1) == args.at(2) {
        let moved = source.pop(on, from)?.unwrap_or_default();
        source.push(on, to, &moved)?;
        source.close_with(on, &[pushed(to), popped(from)])?;
        return Ok(Reply::Bulk(moved));
    }
    // If the destination has another type, nothing is moved.
    let mut destination = ListEditor::open(on, args.at(2))?;
    let moved = source.pop(on, from)?.unwrap_or_default();
    destination.push(on, to, &moved)?;
    // The digest depends on the source being written first. Redis emits the destination's event
    // first, so the events are swapped afterwards.
    let of_source = on.store.changes.mark();
    source.close_as(on, popped(from))?;
    let of_destination = on.store.changes.mark();
    destination.close_as(on, pushed(to))?;
    on.store.changes.exchange(of_source, of_destination);
    Ok(Reply::Bulk(moved))
}

/// BLPOP, BRPOP key [key ...] timeout.
pub(super) fn bpop(on: &mut WriteContext<'_>, end: ListEnd, args: Args<'_>) -> CommandResult {
    let keys = args.len() - 2;
    BlockTimeout::of_seconds(args.at(keys + 1))?;
    for key in args.iter_from(1).take(keys) {
        let mut list = ListEditor::open(on, key)?;
        if let Some(element) = list.pop(on, end)? {
            list.close_as(on, popped(end))?;
            return Ok(Reply::Array(vec![Reply::bulk(key), Reply::Bulk(element)]));
        }
    }
    Ok(Reply::NilArray)
}

/// BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout, BRPOPLPUSH source destination
/// timeout.
pub(super) fn bmove(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    if id == Id::Blmove && [3, 4].iter().any(|at| ListEnd::parse(args.at(*at)).is_none()) {
        return Err(Reply::syntax().into());
    }
    BlockTimeout::of_seconds(args.at(args.len() - 1))?;
    lmove(on, id, args)
}

/// BLMPOP timeout numkeys key [key ...] LEFT | RIGHT [COUNT count].
pub(super) fn bmpop(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let patience = BlockTimeout::of_seconds(args.at(1));
    // Errors in the other arguments are reported before an invalid timeout.
    if patience.is_err() {
        PopArgs::parse(2, args)?;
    }
    patience?;
    lmpop(on, 2, args)
}

/// LIST.RETURN key LEFT | RIGHT element [element ...]: undoes a pop that no client received.
pub(super) fn return_elements(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let end = ListEnd::parse(args.at(2)).ok_or_else(Reply::syntax)?;
    with_former_expiry(on, args.at(1), |on| {
        let list = ListEditor::open(on, args.at(1))?;
        push_all(on, list, end, args.iter_from(3))
    })
}

/// LIST.UNMOVE source destination LEFT | RIGHT LEFT | RIGHT element: undoes a move that no client
/// received. Does nothing if another client has taken the element from the destination.
pub(super) fn unmove(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let end = |at| ListEnd::parse(args.at(at)).ok_or_else(Reply::syntax);
    let (from, to) = (end(3)?, end(4)?);
    // Check the source's type first, so that an error leaves the element in the destination.
    ListEditor::open(on, args.at(1))?;
    if remove(on, args.at(2), to, args.at(5), 1)? == 0 {
        return Ok(Reply::Int(0));
    }
    with_former_expiry(on, args.at(1), |on| {
        let source = ListEditor::open(on, args.at(1))?;
        push_all(on, source, from, args.iter_from(5))
    })
}

/// The arguments of LMPOP.
struct PopArgs {
    keys: usize,
    end: ListEnd,
    count: u64,
}

impl PopArgs {
    /// Parses the arguments from `first` on, which is the number of keys.
    fn parse(first: usize, args: Args<'_>) -> Result<Self, EarlyExit> {
        let keys = number::parse(args.at(first)).and_then(|count| usize::try_from(count).ok());
        let Some(keys @ 1..) = keys else {
            return Err(Reply::err("numkeys should be greater than 0").into());
        };
        let behind = keys.saturating_add(first + 1);
        let end = args.get(behind).and_then(ListEnd::parse).ok_or_else(Reply::syntax)?;
        let count = match (args.get(behind + 1), args.get(behind + 2)) {
            (None, _) => 1,
            (Some(word), Some(count))
                if word.eq_ignore_ascii_case(b"COUNT") && args.len() == behind + 3 =>
            {
                let count = number::parse(count).and_then(|count| u64::try_from(count).ok());
                let Some(count @ 1..) = count else {
                    return Err(Reply::err("count should be greater than 0").into());
                };
                count
            }
            _ => return Err(Reply::syntax().into()),
        };
        Ok(Self { keys, end, count })
    }
}

/// LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]; `first` is the index of numkeys.
pub(super) fn lmpop(on: &mut WriteContext<'_>, first: usize, args: Args<'_>) -> CommandResult {
    let PopArgs { keys, end, count } = PopArgs::parse(first, args)?;
    for key in args.iter_from(first + 1).take(keys) {
        let mut list = ListEditor::open(on, key)?;
        if list.len() > 0 {
            let taken = list.pop_many(on, end, count)?;
            list.close_as(on, popped(end))?;
            return Ok(Reply::Array(vec![Reply::bulk(key), Reply::Array(taken)]));
        }
    }
    Ok(Reply::NilArray)
}
