//! Implements the commands that read or write part of a string: APPEND, SETRANGE, GETRANGE and
//! SUBSTR.

use quorate_api::{Args, Reply};
use quorate_engine::Patch;

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::store::KeyLocation;
use crate::store::event::KeyspaceEvent;

/// Returns the reply with a string's new length.
fn length(bytes: usize) -> Reply {
    Reply::Int(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// APPEND key value.
pub(crate) fn append(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (place, bytes, event) = (on.place(args.at(1)), args.at(2), KeyspaceEvent::string("append"));
    let Some(old) = on.find_string(&place)? else {
        WriteContext::check_length(bytes.len())?;
        let head = on.store.head_for(on.string_head(Encoding::Auto, None), bytes.len());
        on.write(&place, None, Record::new(head, bytes))?;
        on.notify(&place, event);
        return Ok(length(bytes.len()));
    };
    let added = Patch { offset: old.payload_len(), bytes };
    put_parts(on, &place, Some(old), &[added], event).map(length)
}

/// SETRANGE key offset value.
pub(crate) fn setrange(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let offset = number::parse_or_error(args.at(2))?;
    let Ok(offset) = usize::try_from(offset) else {
        return Ok(Reply::err("offset is out of range"));
    };
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    if args.at(3).is_empty() {
        return Ok(length(old.as_ref().map_or(0, Record::payload_len)));
    }
    let patch = Patch { offset, bytes: args.at(3) };
    put_parts(on, &place, old, &[patch], KeyspaceEvent::string("setrange")).map(length)
}

/// Writes `patches` into the string `old`. If `old` is shorter, zeros fill the gap. Returns the new
/// length.
pub(crate) fn put_parts(
    on: &mut WriteContext<'_>,
    place: &KeyLocation<'_>,
    mut old: Option<Record<'static>>,
    patches: &[Patch<'_>],
    event: KeyspaceEvent,
) -> Result<usize, EarlyExit> {
    let ends = patches.iter().map(|patch| patch.offset.saturating_add(patch.bytes.len()));
    let end = ends.max().unwrap_or_default();
    WriteContext::check_length(end)?;
    let total = end.max(old.as_ref().map_or(0, Record::payload_len));
    let head = on.string_head(Encoding::Raw, old.as_ref().and_then(Record::expire_ms));
    if let Some(long) = old.take_if(|old| on.store.must_splice(old, total)) {
        on.store.splice(place, long, head, patches)?;
        on.notify(place, event);
        return Ok(total);
    }
    let new = Record::build(on.store.head_for(head, total), total, |bytes| {
        let start = bytes.len();
        bytes.extend_from_slice(old.as_ref().map_or(b"".as_slice(), Record::payload));
        bytes.resize(start + total, 0);
        let payload = bytes.get_mut(start..).unwrap_or_default();
        patches.iter().for_each(|patch| patch.apply_to_part(0, payload));
    });
    on.write(place, old.as_ref().map(Record::brief), new)?;
    on.notify(place, event);
    Ok(total)
}

/// GETRANGE key start end, and its old name SUBSTR. Both offsets are inclusive, and negative ones
/// count from the end.
pub(crate) fn getrange(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let (start, end) = (number::parse_or_error(args.at(2))?, number::parse_or_error(args.at(3))?);
    let Some(record) = on.find_string(args.at(1))? else { return Ok(Reply::bulk(b"")) };
    let range = clamp(start, end, record.payload_len());
    // Copy a small range. A shared slice would keep the whole value in memory, even after the value
    // is overwritten.
    let is_small = range.len() < record.payload_len() / 2;
    Ok(if is_small {
        on.budgeted.spend_bytes(0, range.len())?;
        on.budgeted.keep(range.len())?;
        Reply::bulk(&record.part(range))
    } else {
        Reply::Bulk(record.value().slice(range))
    })
}

/// The bytes from `start` to `end`, both included, of a string of `len` bytes.
fn clamp(start: i64, end: i64, len: usize) -> std::ops::Range<usize> {
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_front = |at: i64| {
        let at = if at < 0 { at.saturating_add_unsigned(len as u64) } else { at };
        usize::try_from(at.max(0)).unwrap_or(usize::MAX)
    };
    let (start, end) = (from_front(start), from_front(end).saturating_add(1).min(len));
    if start < end { start..end } else { 0..0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_to_the_string() {
        let cases = [
            (0, 3, 0..4),
            (0, -1, 0..10),
            (-3, -1, 7..10),
            (5, 100, 5..10),
            (10, 20, 0..0),
            (3, 2, 0..0),
            (-1, -3, 0..0),
            (-100, 2, 0..3),
            (-100, -100, 0..1),
            (0, i64::MAX, 0..10),
            (i64::MIN, i64::MAX, 0..10),
        ];
        for (start, end, range) in cases {
            assert_eq!(clamp(start, end, 10), range, "{start} {end}");
        }
        assert_eq!(clamp(0, -1, 0), 0..0);
    }
}
