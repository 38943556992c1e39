//! Implements the stream write commands XADD, XTRIM, XDEL and XSETID.

use quorate_api::{Args, Reply, stream_fields};

use super::editing::StreamEditor;
use super::id::{DefaultSeq, StreamId};
use super::trim::TrimOptions;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::store::event::KeyspaceEvent;

/// Emits the keyspace event `name` for the stream at `key`.
#[inline]
pub(super) fn notify(on: &mut WriteContext<'_>, key: &[u8], name: &'static str) {
    on.store.notify(on.db, key, KeyspaceEvent::stream(name));
}

/// The ID that XADD must assign to the new entry.
#[derive(Clone, Copy, Debug)]
enum RequestedId {
    /// `*`: generate an ID from the timestamp of the log entry.
    Next,
    /// `ms-*`: the next sequence number in this millisecond.
    NextOf(u64),
    /// An explicit ID.
    This(StreamId),
}

impl RequestedId {
    fn parse(text: &[u8]) -> Result<Self, EarlyExit> {
        if text == b"*" {
            return Ok(Self::Next);
        }
        let id = text.strip_suffix(b"-*").filter(|ms| !ms.contains(&b'-'));
        match id {
            Some(ms) => Ok(Self::NextOf(StreamId::parse_strict(ms, DefaultSeq::First)?.ms)),
            None => StreamId::parse_strict(text, DefaultSeq::First).map(Self::This),
        }
    }

    /// The ID after `last`, if there is one. IDs always grow, regardless of the leaders' clocks.
    fn behind(self, last: StreamId, now_ms: u64) -> Option<StreamId> {
        let id = match self {
            Self::Next if now_ms > last.ms => StreamId { ms: now_ms, seq: 0 },
            Self::Next => last.next()?,
            Self::NextOf(ms) if ms == last.ms => StreamId { ms, seq: last.seq.checked_add(1)? },
            Self::NextOf(ms) => StreamId { ms, seq: 0 },
            Self::This(id) => id,
        };
        (id > last).then_some(id)
    }
}

/// True if this XADD is valid, chooses its ID itself, and does not trim its own entry.
pub(crate) fn adds_one(args: Args<'_>) -> bool {
    let (mut trim, mut at) = (TrimOptions::default(), 2);
    while args.get(at).is_some_and(|word| word != b"*") {
        let Ok(Some(behind)) = trim.take_option(args, at) else { return false };
        at = behind;
    }
    let fields = args.len().saturating_sub(at + 1);
    fields > 0 && fields.is_multiple_of(2) && trim.check(false).is_ok() && trim.keeps_newest()
}

/// XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field
/// value ...].
pub(super) fn xadd(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (mut trim, mut creates, mut at) = (TrimOptions::in_format(on.store.format()), true, 2);
    let wanted = loop {
        if args.at(at) != b"*"
            && let Some(behind) = trim.take_option(args, at)?
        {
            at = behind;
        } else if args.at(at).eq_ignore_ascii_case(b"NOMKSTREAM") {
            creates = false;
            at += 1;
        } else {
            break RequestedId::parse(args.at(at))?;
        }
    };
    trim.check(false)?;
    let fields = args.iter_from(at + 1);
    if fields.len() == 0 || !fields.len().is_multiple_of(2) {
        return Ok(wrong_arity(on.name));
    }
    if matches!(wanted, RequestedId::This(StreamId::MIN)) {
        return Ok(Reply::err("The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = StreamEditor::open(on, args.at(1))?;
    if !stream.exists() && !creates {
        return Ok(Reply::Nil);
    }
    let last = stream.figures.last;
    if last == StreamId::MAX {
        let text = "The stream has exhausted the last possible ID, unable to add more items";
        return Ok(Reply::err(text));
    }
    let Some(id) = wanted.behind(last, on.now().wall_ms()) else {
        let text = "The ID specified in XADD is equal or smaller than the target stream top item";
        return Ok(Reply::err(text));
    };
    let mut value = Vec::with_capacity(args.payload_bytes() + 2 * fields.len());
    fields.for_each(|field| stream_fields::put(&mut value, field));
    stream.append(on, id, &value)?;
    let figures = stream.change();
    figures.added = figures.added.wrapping_add(1);
    let trimmed = trim.apply(on, &mut stream)?;
    stream.close(on)?;
    notify(on, args.at(1), "xadd");
    if trimmed > 0 {
        notify(on, args.at(1), "xtrim");
    }
    Ok(id.reply_in(on.copies))
}

/// XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count].
pub(super) fn xtrim(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (mut trim, mut at) = (TrimOptions::in_format(on.store.format()), 2);
    while at < args.len() {
        at = trim.take_option(args, at)?.ok_or_else(Reply::syntax)?;
    }
    trim.check(true)?;
    let mut stream = StreamEditor::open(on, args.at(1))?;
    let removed = trim.apply(on, &mut stream)?;
    if removed > 0 {
        stream.close(on)?;
        notify(on, args.at(1), "xtrim");
    }
    Ok(count(removed))
}

/// XDEL key id [id ...].
pub(super) fn xdel(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut stream = StreamEditor::open(on, args.at(1))?;
    if !stream.exists() {
        return Ok(Reply::Int(0));
    }
    let ids = args.iter_from(2).map(|id| StreamId::parse_strict(id, DefaultSeq::First));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let mut removed = 0;
    for id in ids {
        removed += u64::from(stream.delete(on, id)?);
    }
    stream.close(on)?;
    if removed > 0 {
        notify(on, args.at(1), "xdel");
    }
    Ok(count(removed))
}

/// XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id].
pub(super) fn xsetid(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let id = StreamId::parse_strict(args.at(2), DefaultSeq::First)?;
    let (mut added, mut deleted) = (None, StreamId::MIN);
    let mut rest = args.iter_from(3);
    while let Some(word) = rest.next() {
        let value = rest.next().ok_or_else(Reply::syntax)?;
        if word.eq_ignore_ascii_case(b"ENTRIESADDED") {
            let Ok(number) = u64::try_from(number::parse_or_error(value)?) else {
                return Ok(Reply::err("entries_added must be positive"));
            };
            added = Some(number);
        } else if word.eq_ignore_ascii_case(b"MAXDELETEDID") {
            deleted = StreamId::parse_strict(value, DefaultSeq::First)?;
            if id < deleted {
                return Ok(too_small("the provided max_deleted_entry_id"));
            }
        } else {
            return Err(Reply::syntax().into());
        }
    }
    let mut stream = StreamEditor::open(on, args.at(1))?;
    if !stream.exists() {
        return Ok(Reply::err("no such key"));
    }
    if id < stream.figures.deleted {
        return Ok(too_small("current max_deleted_entry_id"));
    }
    if stream.figures.count > 0 {
        if id < stream.view(on).last()? {
            return Ok(too_small("the target stream top item"));
        }
        if added.is_some_and(|added| added < stream.figures.count) {
            let text =
                "The entries_added specified in XSETID is smaller than the target stream length";
            return Ok(Reply::err(text));
        }
    }
    let figures = stream.change();
    figures.last = id;
    figures.added = added.unwrap_or(figures.added);
    figures.deleted = if deleted == StreamId::MIN { figures.deleted } else { deleted };
    stream.close(on)?;
    notify(on, args.at(1), "xsetid");
    Ok(Reply::Ok)
}

fn too_small(than: &str) -> Reply {
    Reply::err(format!("The ID specified in XSETID is smaller than {than}"))
}

pub(super) fn count(count: u64) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}
