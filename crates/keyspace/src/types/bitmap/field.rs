//! Implements BITFIELD and BITFIELD_RO, which access integers of a specified bit width within a
//! string.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_api::{Args, Reply};
use quorate_engine::Patch;

use super::{byte_of, in_range};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::store::event::KeyspaceEvent;
use crate::types::string::range::put_parts;

/// The bits of one number.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    /// The field's width, at most 64 bits.
    bits: u32,
    offset: u64,
}

impl Field {
    /// Parses a field's type and offset. An offset that starts with `#` counts fields of this width
    /// instead of bits.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, EarlyExit> {
        let refusal = "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                       supported but i64 is.";
        let parsed = match kind {
            [b'i', bits @ ..] => Some((true, bits, 64)),
            [b'u', bits @ ..] => Some((false, bits, 63)),
            _ => None,
        };
        let parsed = parsed.and_then(|(is_signed, bits, most)| {
            let bits = number::parse(bits).and_then(|bits| u32::try_from(bits).ok())?;
            (1..=most).contains(&bits).then_some((is_signed, bits))
        });
        let (is_signed, bits) = parsed.ok_or_else(|| EarlyExit::from(Reply::err(refusal)))?;
        let offset = match offset {
            [b'#', nth @ ..] => number::parse(nth).and_then(|nth| nth.checked_mul(bits.into())),
            offset => number::parse(offset),
        };
        Ok(Self { is_signed, bits, offset: in_range(offset)? })
    }

    /// Returns the range of bytes that the field touches.
    fn bytes(&self) -> Range<usize> {
        byte_of(self.offset)..byte_of(self.offset + u64::from(self.bits) - 1) + 1
    }

    /// How many bits follow the field's last bit within [`Field::bytes`].
    fn shift(&self) -> u32 {
        let behind = (self.offset + u64::from(self.bits)) % 8;
        u32::try_from((8 - behind) % 8).unwrap_or_default()
    }

    fn mask(&self) -> u128 {
        (1 << self.bits) - 1
    }

    /// Extracts the field's value from the bytes that it touches.
    fn get(&self, bytes: impl Iterator<Item = u8>) -> i128 {
        let all = bytes.fold(0, |all: u128, byte| all << 8 | u128::from(byte));
        self.wrapped(((all >> self.shift()) & self.mask()).cast_signed())
    }

    /// Writes the lowest bits of `number` into the field. The other bits of `bytes` are kept.
    fn set(&self, bytes: &mut [u8], number: i128) {
        let (mask, shift) = (self.mask(), self.shift());
        let mut new = (number.cast_unsigned() & mask) << shift;
        let mut kept = !(mask << shift);
        for byte in bytes.iter_mut().rev() {
            let [low, ..] = new.to_le_bytes();
            let [keeps, ..] = kept.to_le_bytes();
            *byte = (*byte & keeps) | low;
            (new, kept) = (new >> 8, kept >> 8);
        }
    }

    /// Returns the lowest and the highest number that the field can hold.
    fn bounds(&self) -> (i128, i128) {
        if self.is_signed {
            (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1)
        } else {
            (0, (1 << self.bits) - 1)
        }
    }

    /// Wraps `number` into the field's range by keeping only its lowest bits.
    fn wrapped(&self, number: i128) -> i128 {
        let bits = number & self.mask().cast_signed();
        if bits > self.bounds().1 { bits - (1 << self.bits) } else { bits }
    }
}

/// How BITFIELD handles a number that does not fit into its field.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    fn parse(text: &[u8]) -> Result<Self, EarlyExit> {
        let names = [("WRAP", Self::Wrap), ("SAT", Self::Saturate), ("FAIL", Self::Fail)];
        let named = names.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
        let refusal = || Reply::err("Invalid OVERFLOW type specified").into();
        named.map(|(_, overflow)| overflow).ok_or_else(refusal)
    }

    /// The value to store in `field` for `number`; `None` if it does not fit and the mode is FAIL.
    fn fit(self, field: &Field, number: i128) -> Option<i128> {
        let (lowest, highest) = field.bounds();
        match self {
            _ if (lowest..=highest).contains(&number) => Some(number),
            Self::Wrap => Some(field.wrapped(number)),
            Self::Saturate => Some(number.clamp(lowest, highest)),
            Self::Fail => None,
        }
    }
}

enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

struct FieldOp {
    field: Field,
    action: Action,
}

/// Parses the GET, SET and INCRBY steps after the key.
fn parse(args: Args<'_>) -> Result<Vec<FieldOp>, EarlyExit> {
    let (mut steps, mut overflow, mut at) = (Vec::new(), Overflow::Wrap, 2);
    while at < args.len() {
        let is = |name: &str, behind: usize| {
            args.at(at).eq_ignore_ascii_case(name.as_bytes()) && at + behind < args.len()
        };
        if is("OVERFLOW", 1) {
            overflow = Overflow::parse(args.at(at + 1))?;
            at += 2;
            continue;
        }
        let (is_get, is_set) = (is("GET", 2), is("SET", 3));
        if !(is_get || is_set || is("INCRBY", 3)) {
            return Err(Reply::syntax().into());
        }
        let field = Field::parse(args.at(at + 1), args.at(at + 2))?;
        at += 3;
        let action = if is_get {
            Action::Get
        } else {
            let number = number::parse_or_error(args.at(at))?;
            at += 1;
            if is_set { Action::Set(number, overflow) } else { Action::Add(number, overflow) }
        };
        steps.push(FieldOp { field, action });
    }
    Ok(steps)
}

/// The bytes that each step may write.
fn written(steps: &[FieldOp]) -> impl Iterator<Item = Range<usize>> {
    steps.iter().filter(|step| !matches!(step.action, Action::Get)).map(|step| step.field.bytes())
}

/// The bytes of `old` in `range`, padded with zeros past the end of the string.
fn part(old: Option<&Record<'_>>, range: Range<usize>) -> impl Iterator<Item = u8> {
    let stored = old.map(|old| old.part(range.clone())).unwrap_or_default();
    (0..range.len()).map(move |at| stored.get(at).copied().unwrap_or_default())
}

fn reply(number: i128) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// BITFIELD key [GET type offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET type offset value | INCRBY
/// type offset increment> ...].
pub(super) fn bitfield(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let steps = parse(args)?;
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    let end = written(&steps).map(|bytes| bytes.end).max().unwrap_or_default();
    WriteContext::check_length(end)?;
    // The bytes that differ from the stored ones, by offset.
    let mut changed = BTreeMap::<usize, u8>::new();
    let mut answers = Vec::with_capacity(steps.len());
    for FieldOp { field, action } in &steps {
        let stored = || field.bytes().zip(part(old.as_ref(), field.bytes()));
        let mut bytes: Vec<_> =
            stored().map(|(at, byte)| *changed.get(&at).unwrap_or(&byte)).collect();
        let present = field.get(bytes.iter().copied());
        let (number, overflow) = match *action {
            Action::Get => {
                answers.push(reply(present));
                continue;
            }
            Action::Set(number, overflow) if field.is_signed => (number.into(), overflow),
            // Like Redis, an unsigned field reads a negative number as a large positive one.
            Action::Set(number, overflow) => (number.cast_unsigned().into(), overflow),
            Action::Add(number, overflow) => (present + i128::from(number), overflow),
        };
        let Some(new) = overflow.fit(field, number) else {
            answers.push(Reply::Nil);
            continue;
        };
        field.set(&mut bytes, new);
        for ((at, stored), byte) in stored().zip(bytes) {
            if byte == stored {
                changed.remove(&at)
            } else {
                changed.insert(at, byte)
            };
        }
        answers.push(reply(if matches!(action, Action::Set(..)) { present } else { new }));
    }
    // The string grows to the end of the last field, even if no bit is set there.
    if end > old.as_ref().map_or(0, Record::payload_len) {
        changed.entry(end - 1).or_default();
    }
    // If nothing changed, don't write: a new revision would abort transactions that watch the key.
    if !changed.is_empty() {
        let patch = |(offset, byte): (&usize, _)| Patch {
            offset: *offset,
            bytes: std::slice::from_ref(byte),
        };
        let patches: Vec<_> = changed.iter().map(patch).collect();
        put_parts(on, &place, old, &patches, KeyspaceEvent::string("setbit"))?;
    }
    Ok(Reply::Array(answers))
}

/// BITFIELD_RO key [GET type offset ...].
pub(super) fn bitfield_ro(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let steps = parse(args)?;
    let found = on.find_string(args.at(1))?;
    if steps.iter().any(|step| !matches!(step.action, Action::Get)) {
        return Ok(Reply::err("BITFIELD_RO only supports the GET subcommand"));
    }
    let get = |step: &FieldOp| reply(step.field.get(part(found.as_ref(), step.field.bytes())));
    Ok(Reply::Array(steps.iter().map(get).collect()))
}
