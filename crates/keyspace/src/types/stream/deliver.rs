//! Implements XREADGROUP, which delivers stream entries to a consumer, and XACK, which acknowledges
//! them.

use quorate_api::{Args, Reply, ReplyError};
use quorate_engine::EngineError;

use super::OPTIONS_FORMAT;
use super::change::count;
use super::editing::StreamEditor;
use super::entry::ReplyBudget;
use super::group::PendingEntry;
use super::id::{DefaultSeq, Range, StreamId};
use super::lag::LagRules;
use super::request::XreadArgs;
use super::sharing::GroupEditor;
use super::view::Order;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};

/// From this cluster format on, STREAM.RETURN does not invent a last-delivered ID with the sequence
/// number `u64::MAX`, which some clients cannot parse.
const RETURN_FORMAT: u64 = 7;

/// The ID argument with which XREADGROUP requests new entries.
const NEW: &[u8] = b">";

/// The error NOGROUP.
pub(super) fn no_group(text: impl AsRef<str>) -> EarlyExit {
    Reply::Error(ReplyError::own(format!("NOGROUP {}", text.as_ref()))).into()
}

/// The error when the key or the group does not exist.
pub(super) fn no_key_or_group(key: &[u8], group: &[u8], where_to: &str) -> EarlyExit {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    no_group(format!("No such key '{key}' or consumer group '{group}'{where_to}"))
}

/// The group of a stream that is being changed.
pub(super) fn group_of<'a>(
    on: &WriteContext<'_>,
    stream: &StreamEditor<'a>,
    name: &'a [u8],
) -> Result<Option<GroupEditor<'a>>, EngineError> {
    stream.object().map_or(Ok(None), |object| GroupEditor::open(on, (stream.key(), object), name))
}

/// XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK]
/// STREAMS key [key ...] id [id ...].
pub(super) fn xreadgroup(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is_new = on.store.format() >= OPTIONS_FORMAT;
    let request = XreadArgs::parse(args, on.name, true, is_new)?;
    let (group, consumer) = request.group.unwrap_or_default();
    // Check all keys and IDs first, so that nothing is delivered if any of them is in error.
    let mut first = None;
    for (key, id) in request.keys() {
        let stream = StreamEditor::open(on, key)?;
        let Some(sharing) = group_of(on, &stream, group)? else {
            return Err(no_key_or_group(key, group, " in XREADGROUP with GROUP option"));
        };
        // Keep only the first stream open. The others are opened again below, because a key may be
        // named twice and would then be stale.
        first.get_or_insert((stream, sharing));
        match id {
            b"$" => return Ok(meaningless('$')),
            b"+" if is_new => return Ok(meaningless('+')),
            NEW => {}
            id => drop(StreamId::parse_strict(id, DefaultSeq::First)?),
        }
    }
    let (mut found, returned) = (Vec::with_capacity(1), &mut ReplyBudget::default());
    for (key, id) in request.keys() {
        let (stream, mut sharing) = if let Some(opened) = first.take() {
            opened
        } else {
            let stream = StreamEditor::open(on, key)?;
            let Some(sharing) = group_of(on, &stream, group)? else { continue };
            (stream, sharing)
        };
        let consumer = sharing.see(on, consumer)?;
        let delivered = if id == NEW {
            let entries = match request.claim_ms {
                None => deliver(on, &stream, &mut sharing, consumer, &request, returned)?,
                Some(_) => {
                    claim_and_deliver(on, &stream, &mut sharing, consumer, &request, returned)?
                }
            };
            (!entries.is_empty()).then_some(Reply::Array(entries))
        } else {
            let behind = StreamId::parse_strict(id, DefaultSeq::First)?;
            let part = (behind, request.count);
            Some(deliver_again(on, &stream, &mut sharing, consumer, part, returned)?)
        };
        sharing.close(on)?;
        let named = |entries| Reply::Array(vec![on.copies.uncounted_reply(key), entries]);
        found.extend(delivered.map(named));
    }
    Ok(if found.is_empty() { Reply::NilArray } else { Reply::Array(found) })
}

fn meaningless(id: char) -> Reply {
    Reply::err(format!(
        "The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of \
         this consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID \
         would just return an empty result set."
    ))
}

/// Delivers entries that have been idle for at least the time given by CLAIM, longest idle first,
/// and then new entries. Each comes with the time since its last delivery, and with the number of
/// earlier deliveries.
fn claim_and_deliver(
    on: &mut WriteContext<'_>,
    stream: &StreamEditor<'_>,
    sharing: &mut GroupEditor<'_>,
    consumer: u32,
    request: &XreadArgs<'_>,
    returned: &mut ReplyBudget,
) -> Result<Vec<Reply>, EngineError> {
    let with = |mut entry: Reply, numbers: [u64; 2]| {
        if let Reply::Array(parts) = &mut entry {
            parts.extend(numbers.map(count));
        }
        entry
    };
    let (group, now_ms, idle_ms) =
        (sharing.group.number, on.now().wall_ms(), request.claim_ms.unwrap_or(0));
    let is_idle = |pending: &PendingEntry| pending.idle_ms(now_ms) >= idle_ms;
    let mut idle = sharing.groups(on).pending_in(group, Range::ALL, usize::MAX, is_idle)?;
    idle.sort_by_key(|(_, pending)| pending.delivered_ms);
    let mut told = Vec::new();
    for (id, old) in idle {
        if told.len() == request.count || returned.is_enough(on) {
            break;
        }
        let Some(entry) = stream.view(on).get(id, on.copies)? else { continue };
        told.push(with(returned.add(on, &entry)?, [old.idle_ms(now_ms), old.count]));
        let new =
            PendingEntry { consumer, delivered_ms: now_ms, count: old.count.saturating_add(1) };
        sharing.give(on, id, Some(old), new)?;
        sharing.consumer(on, consumer)?.active_ms = Some(now_ms);
    }
    let rest = request.with_count(request.count - told.len());
    let new = deliver(on, stream, sharing, consumer, &rest, returned)?;
    told.extend(new.into_iter().map(|entry| with(entry, [0, 0])));
    Ok(told)
}

/// Delivers new entries of a group to a consumer.
fn deliver(
    on: &mut WriteContext<'_>,
    stream: &StreamEditor<'_>,
    sharing: &mut GroupEditor<'_>,
    consumer: u32,
    request: &XreadArgs<'_>,
    returned: &mut ReplyBudget,
) -> Result<Vec<Reply>, EngineError> {
    if returned.is_enough(on) {
        return Ok(Vec::new());
    }
    let range = Range::behind(sharing.group.last);
    let entries = stream.view(on).entries(range, Order::Forwards, request.count, on.copies)?;
    let mut told = Vec::with_capacity(entries.len());
    for entry in &entries {
        if returned.is_enough(on) {
            break;
        }
        told.push(returned.add(on, entry)?);
        sharing.group.advance(&stream.figures, entry.id, LagRules::of(on.store.format()));
        if request.no_ack {
            continue;
        }
        // The entry may already be pending, because XGROUP SETID can move the group's last ID
        // backwards.
        let old = sharing.pending(on, entry.id)?;
        let new = PendingEntry { consumer, delivered_ms: on.now().wall_ms(), count: 1 };
        sharing.give(on, entry.id, old, new)?;
    }
    if !entries.is_empty() && !request.no_ack {
        sharing.consumer(on, consumer)?.active_ms = Some(on.now().wall_ms());
    }
    Ok(told)
}

/// The pending entries of a consumer after an ID. Deleted entries have no fields.
fn deliver_again(
    on: &mut WriteContext<'_>,
    stream: &StreamEditor<'_>,
    sharing: &mut GroupEditor<'_>,
    consumer: u32,
    (behind, count): (StreamId, usize),
    returned: &mut ReplyBudget,
) -> Result<Reply, EngineError> {
    let (group, range) = (sharing.group.number, Range::behind(behind));
    let pending = sharing.groups(on).pending_of(group, consumer, range, count, |_| true)?;
    let mut told = Vec::new();
    for (id, old) in pending {
        // An empty reply would tell the consumer that nothing is pending in this stream.
        if returned.is_enough(on) && !told.is_empty() {
            break;
        }
        let Some(entry) = stream.view(on).get(id, on.copies)? else {
            told.push(Reply::Array(vec![id.reply(), Reply::NilArray]));
            continue;
        };
        told.push(returned.add(on, &entry)?);
        let new = PendingEntry {
            delivered_ms: on.now().wall_ms(),
            count: old.count.saturating_add(1),
            ..old
        };
        sharing.give(on, id, Some(old), new)?;
    }
    Ok(Reply::Array(told))
}

/// STREAM.RETURN key first last count group consumer ACK | NOACK: undoes a read of new entries that
/// no client received. Does nothing if that could deliver an entry twice: if the group has read
/// later entries, or if one of the entries was claimed, read again or acknowledged.
pub(super) fn return_entries(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let range = Range::parse(args.at(2), args.at(3))?;
    let entries = number::parse_or_error(args.at(4))?.unsigned_abs();
    let mut stream = StreamEditor::open(on, args.at(1))?;
    let sharing = group_of(on, &stream, args.at(5))?.filter(|it| it.group.last == range.last);
    let Some(mut sharing) = sharing else { return Ok(Reply::Int(0)) };
    if args.at(7) != b"NOACK" {
        let consumer = sharing.find(on, args.at(6))?.map(|consumer| consumer.number);
        let is_untouched = |it: &PendingEntry| Some(it.consumer) == consumer && it.count == 1;
        let group = sharing.group.number;
        let pending = sharing.groups(on).pending_in(group, range, usize::MAX, is_untouched)?;
        if pending.len() as u64 != entries {
            return Ok(Reply::Int(0));
        }
        for (id, pending) in pending {
            sharing.forget(on, id, pending)?;
        }
    }
    sharing.group.last = position_before(on, &stream, range.first)?;
    sharing.group.read = sharing.group.read.and_then(|read| read.checked_sub(entries));
    sharing.close(on)?;
    // Rewriting the key's record wakes the clients that are blocked on this group.
    stream.change();
    stream.close(on)?;
    Ok(count(entries))
}

/// Returns a last-delivered ID with which a group next reads the entry `first`.
fn position_before(
    on: &WriteContext<'_>,
    stream: &StreamEditor<'_>,
    first: StreamId,
) -> Result<StreamId, EngineError> {
    let previous = first.previous().unwrap_or(StreamId::MIN);
    // The ID before `ms-0` has the sequence number `u64::MAX`. Clients such as Jedis parse that as
    // a signed integer and fail, so use the ID of the preceding entry instead.
    if first.seq > 0 || on.store.format() < RETURN_FORMAT {
        return Ok(previous);
    }
    stream.view(on).last_in(Range { first: StreamId::MIN, last: previous })
}

/// XACK key group id [id ...].
pub(super) fn xack(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let stream = StreamEditor::open(on, args.at(1))?;
    let Some(mut sharing) = group_of(on, &stream, args.at(2))? else { return Ok(Reply::Int(0)) };
    let ids = args.iter_from(3).map(|id| StreamId::parse_strict(id, DefaultSeq::First));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let mut acknowledged = 0;
    for id in ids {
        if let Some(pending) = sharing.pending(on, id)? {
            sharing.forget(on, id, pending)?;
            acknowledged += 1;
        }
    }
    if acknowledged > 0 {
        sharing.close(on)?;
    }
    Ok(count(acknowledged))
}
