//! Implements BITOP, which combines strings with a bitwise operation and stores the result.

use std::collections::BTreeMap;

use quorate_api::{Args, Kind, Reply};

use super::blocks::join;
use crate::context::applying::WriteContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::store::event::KeyspaceEvent;

/// From this cluster format on, BITOP supports DIFF, DIFF1, ANDOR and ONE.
const MORE_OPERATIONS_FORMAT: u64 = 3;

/// How the bits at the same position in each string are combined.
#[derive(Clone, Copy, PartialEq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// Set in the first string, and in no other.
    Diff,
    /// Set in another string, and not in the first.
    Diff1,
    /// Set in the first string, and in another.
    AndOr,
    /// Set in exactly one string.
    One,
}

/// A source string, and how many times the command names its key.
type Source<'a> = (&'a [u8], usize);

impl Operation {
    fn parse(text: &[u8], format: u64) -> Result<Self, EarlyExit> {
        let old = [("AND", Self::And), ("OR", Self::Or), ("XOR", Self::Xor), ("NOT", Self::Not)];
        let new = [
            ("DIFF", Self::Diff),
            ("DIFF1", Self::Diff1),
            ("ANDOR", Self::AndOr),
            ("ONE", Self::One),
        ];
        let new = new.into_iter().filter(|_| format >= MORE_OPERATIONS_FORMAT);
        let is_named = |(name, _): &(&str, Self)| text.eq_ignore_ascii_case(name.as_bytes());
        let named = old.into_iter().chain(new).find(is_named);
        named.map(|(_, operation)| operation).ok_or_else(|| Reply::syntax().into())
    }

    /// True when the operation combines the first string with the OR of all the others.
    fn singles_out_first(self) -> bool {
        matches!(self, Self::Diff | Self::Diff1 | Self::AndOr)
    }

    /// Appends the result to `out`. `length` is that of the longest of `sources`.
    fn compute(self, out: &mut Vec<u8>, length: usize, sources: &[Source<'_>]) {
        let Some(&(first, _)) = sources.first() else { return };
        let mut operands = sources.iter().enumerate().filter_map(|(nth, (bytes, times))| {
            let is_operand = match self {
                // XOR with the same string twice cancels out, so only odd counts matter.
                Self::Xor => times % 2 == 1,
                Self::One => false,
                _ => nth > 0 || *times > 1 || !self.singles_out_first(),
            };
            is_operand.then_some(*bytes)
        });
        // Start with a copy of an operand, which saves a pass over the result.
        let start = out.len();
        out.extend_from_slice(operands.next().unwrap_or_default());
        out.resize(start + length, 0);
        let result = out.get_mut(start..).unwrap_or_default();
        for next in operands {
            match self {
                Self::And => join(result, next, |one, other| one & other),
                Self::Xor => join(result, next, |one, other| one ^ other),
                _ => join(result, next, |one, other| one | other),
            }
        }
        match self {
            Self::And | Self::Or | Self::Xor => {}
            Self::Not => join(result, first, |_, first| !first),
            Self::Diff => join(result, first, |others, first| first & !others),
            Self::Diff1 => join(result, first, |others, first| others & !first),
            Self::AndOr => join(result, first, |others, first| others & first),
            Self::One => set_once(result, sources),
        }
    }
}

/// Sets the bits of `result` that exactly one of `sources` has.
fn set_once(result: &mut [u8], sources: &[Source<'_>]) {
    let mut several = vec![0; result.len()];
    for (next, times) in sources {
        let again = if *times > 1 { u8::MAX } else { 0 };
        for ((any, several), next) in result.iter_mut().zip(&mut several).zip(*next) {
            *several |= (*any | again) & next;
            *any |= next;
        }
    }
    join(result, &several, |any, several| any & !several);
}

/// BITOP <AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...].
pub(super) fn bitop(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let operation = Operation::parse(args.at(1), on.store.format())?;
    if operation == Operation::Not && args.len() != 4 {
        return Ok(Reply::err("BITOP NOT must be called with a single source key."));
    }
    if operation.singles_out_first() && args.len() == 4 {
        let name = String::from_utf8_lossy(args.at(1)).to_uppercase();
        let text = format!("BITOP {name} must be called with at least two source keys.");
        return Ok(Reply::err(text));
    }
    // Read each string once, however often its key is named. Otherwise a command that repeats one
    // key could run for a very long time.
    let mut times = BTreeMap::<&[u8], usize>::new();
    args.iter_from(3).for_each(|key| *times.entry(key).or_default() += 1);
    let named = args.iter_from(3).filter_map(|key| Some((key, times.remove(key)?)));
    // The strings are shared with the engine, not copied.
    let found = named.map(|(key, times)| -> Result<_, EarlyExit> {
        let place = on.place(key);
        Ok((on.find_string(&place)?, times))
    });
    let found = found.collect::<Result<Vec<(Option<Record<'static>>, usize)>, EarlyExit>>()?;
    let sources: Vec<Source<'_>> = (found.iter())
        .map(|(found, times)| (found.as_ref().map_or(&b""[..], Record::payload), *times))
        .collect();
    let length = sources.iter().map(|(bytes, _)| bytes.len()).max().unwrap_or_default();
    let place = on.place(args.at(2));
    let old = on.find_brief(&place)?;
    if length == 0 {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Int(0));
    }
    let head = on.store.head_for(on.string_head(Encoding::Raw, None), length);
    let new = Record::build(head, length, |out| operation.compute(out, length, &sources));
    let replaced = on.replaced(&place, old.as_ref(), Kind::String)?;
    on.write(&place, old.as_ref(), new)?;
    on.notify_replacing(&place, replaced, KeyspaceEvent::string("set"));
    Ok(Reply::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}
