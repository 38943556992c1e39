//! Implements the commands that set, read, count and find bits: SETBIT, GETBIT, BITCOUNT and
//! BITPOS.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use quorate_api::{Args, Reply};
use quorate_engine::Patch;

use super::{blocks, byte_of, offset};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::store::event::KeyspaceEvent;
use crate::types::string::range::put_parts;

/// From this cluster format on, BITCOUNT and BITPOS refuse an invalid range whatever the key holds.
const RANGE_FIRST_FORMAT: u64 = 3;

/// The mask of the bit `offset` within its byte.
fn mask(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// The byte at `at`, if the string is that long.
fn byte(string: &Record<'_>, at: usize) -> Option<u8> {
    string.part(at..at.saturating_add(1)).first().copied()
}

/// SETBIT key offset value.
pub(super) fn setbit(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let offset = offset(args.at(2))?;
    let is_set = match number::parse(args.at(3)) {
        Some(bit @ (0 | 1)) => bit == 1,
        _ => return Ok(Reply::err("bit is not an integer or out of range")),
    };
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    let (at, mask) = (byte_of(offset), mask(offset));
    let before = old.as_ref().and_then(|old| byte(old, at));
    let was_set = before.unwrap_or(0) & mask != 0;
    // Write only if something changes: a new revision would abort transactions that watch the key.
    if before.is_none() || was_set != is_set {
        let rest = before.unwrap_or(0) & !mask;
        let bytes = &[if is_set { rest | mask } else { rest }];
        put_parts(
            on,
            &place,
            old,
            &[Patch { offset: at, bytes }],
            KeyspaceEvent::string("setbit"),
        )?;
    }
    Ok(Reply::Int(was_set.into()))
}

/// GETBIT key offset.
pub(super) fn getbit(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let offset = offset(args.at(2))?;
    let found = on.find_string(args.at(1))?;
    let byte = found.as_ref().and_then(|record| byte(record, byte_of(offset)));
    Ok(Reply::Int(byte.is_some_and(|byte| byte & mask(offset) != 0).into()))
}

/// The unit of a range's bounds.
#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Bytes,
    Bits,
}

impl Unit {
    fn parse(text: Option<&[u8]>) -> Result<Self, EarlyExit> {
        match text {
            None => Ok(Self::Bytes),
            Some(text) if text.eq_ignore_ascii_case(b"BYTE") => Ok(Self::Bytes),
            Some(text) if text.eq_ignore_ascii_case(b"BIT") => Ok(Self::Bits),
            Some(_) => Err(Reply::syntax().into()),
        }
    }
}

/// The bits from `start` to `end` inclusive, in a string of `len` bytes; `None` if there are none.
/// Negative bounds count from the end.
fn range(start: i64, end: i64, unit: Unit, len: usize) -> Option<RangeInclusive<usize>> {
    let bits = if unit == Unit::Bits { 1 } else { 8 };
    let total = i64::try_from(len * 8 / bits).unwrap_or(i64::MAX);
    let from_front = |at: i64| if at < 0 { at.saturating_add(total).max(0) } else { at };
    let (start, end) = (from_front(start), from_front(end).min(total - 1));
    let (start, end) = (usize::try_from(start).ok()?, usize::try_from(end).ok()?);
    (start <= end).then(|| start * bits..=end * bits + bits - 1)
}

/// The bytes of `string` that hold the bits of `range`, and that range relative to these bytes.
fn cut<'a>(
    string: &'a Record<'_>,
    range: &RangeInclusive<usize>,
) -> (Cow<'a, [u8]>, RangeInclusive<usize>) {
    let (first, last) = (range.start() / 8, range.end() / 8);
    (string.part(first..last + 1), range.start() - 8 * first..=range.end() - 8 * first)
}

/// How many bits are set in `range`, which must lie within `bytes`.
fn count(bytes: &[u8], range: &RangeInclusive<usize>) -> u64 {
    let (first, last) = (range.start() / 8, range.end() / 8);
    let whole = bytes.get(first..=last).unwrap_or_default();
    let ones = blocks::count_ones(whole);
    let before = whole.first().map_or(0, |byte| *byte & !(0xff >> (range.start() % 8)));
    let behind = whole.last().map_or(0, |byte| *byte & (0x7f >> (range.end() % 8)));
    ones - u64::from(before.count_ones()) - u64::from(behind.count_ones())
}

/// The first bit in `range` that equals `is_set`. The range must lie within `bytes`.
fn find(bytes: &[u8], is_set: bool, range: &RangeInclusive<usize>) -> Option<usize> {
    let wanted = |byte: u8| if is_set { byte } else { !byte };
    let (first, last) = (range.start() / 8, range.end() / 8);
    let head = wanted(*bytes.get(first)?) & (0xff >> (range.start() % 8));
    let (at, byte) = if head == 0 {
        let at = first + 1 + blocks::find_other(bytes.get(first + 1..=last)?, wanted(0))?;
        (at, wanted(*bytes.get(at)?))
    } else {
        (first, head)
    };
    let found = at * 8 + byte.leading_zeros() as usize;
    range.contains(&found).then_some(found)
}

fn reply(number: usize) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// The start, the end and the unit of a range, if the arguments are valid.
type Bounds<End> = Result<(i64, End, Unit), EarlyExit>;

/// The command's string and its `bounds`; `None` if the key does not exist. The cluster format
/// decides whether invalid bounds are reported before the key is looked up.
fn string_and<'a, T>(
    on: &ReadContext<'a>,
    args: Args<'_>,
    bounds: Result<T, EarlyExit>,
) -> Result<Option<(Record<'a>, T)>, EarlyExit> {
    if bounds.is_err() && on.may_answer_as_in(RANGE_FIRST_FORMAT)? {
        return bounds.map(|_| None);
    }
    on.find_string(args.at(1))?.map(|string| Ok((string, bounds?))).transpose()
}

/// Parses the range arguments of BITCOUNT.
fn counted(on: &ReadContext<'_>, args: Args<'_>) -> Bounds<i64> {
    match args.len() {
        2 => return Ok((0, -1, Unit::Bytes)),
        4 | 5 => {}
        _ => return Err(Reply::syntax().into()),
    }
    let (start, end) = (number::parse_or_error(args.at(2))?, number::parse_or_error(args.at(3))?);
    let unit = Unit::parse(args.get(4));
    // A backwards range is empty, even if both ends lie before the string and clamping would make
    // them equal.
    let is_backwards = end < start && start < 0;
    if is_backwards && (unit.is_ok() || !on.may_answer_as_in(RANGE_FIRST_FORMAT)?) {
        return Ok((1, 0, Unit::Bytes));
    }
    Ok((start, end, unit?))
}

/// BITCOUNT key [start end [BYTE | BIT]].
pub(super) fn bitcount(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some((record, (start, end, unit))) = string_and(on, args, counted(on, args))? else {
        return Ok(Reply::Int(0));
    };
    let part = range(start, end, unit, record.payload_len()).map(|range| cut(&record, &range));
    let ones = part.map_or(0, |(bytes, range)| count(&bytes, &range));
    Ok(Reply::Int(i64::try_from(ones).unwrap_or(i64::MAX)))
}

/// Parses the range arguments of BITPOS.
fn searched(args: Args<'_>) -> Bounds<Option<i64>> {
    if args.len() > 6 {
        return Err(Reply::syntax().into());
    }
    let start = args.get(3).map_or(Ok(0), number::parse_or_error)?;
    let unit = Unit::parse(args.get(5))?;
    Ok((start, args.get(4).map(number::parse_or_error).transpose()?, unit))
}

/// BITPOS key bit [start [end [BYTE | BIT]]].
pub(super) fn bitpos(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let is_set = match number::parse_or_error(args.at(2))? {
        bit @ (0 | 1) => bit == 1,
        _ => return Ok(Reply::err("The bit argument must be 1 or 0.")),
    };
    let Some((record, (start, end, unit))) = string_and(on, args, searched(args))? else {
        return Ok(Reply::Int(if is_set { -1 } else { 0 }));
    };
    let Some(range) = range(start, end.unwrap_or(-1), unit, record.payload_len()) else {
        return Ok(Reply::Int(-1));
    };
    let (bytes, inside) = cut(&record, &range);
    Ok(match find(&bytes, is_set, &inside) {
        Some(at) => reply(at + (range.start() - inside.start())),
        // If no end is given, the string counts as padded with zeros, as in Redis.
        None if !is_set && end.is_none() => reply(record.payload_len() * 8),
        None => Reply::Int(-1),
    })
}
