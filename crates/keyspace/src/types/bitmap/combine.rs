//! BITOP: a string made of others, bit by bit.

use std::collections::BTreeMap;

use quorate_api::{Args, Reply};

use crate::applying::Applying;
use crate::events::Event;
use crate::record::{Encoding, Record};
use crate::stop::{Outcome, Stop};
use crate::types::Kind;

/// What is done with the bits at one place.
#[derive(Clone, Copy, PartialEq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

impl Operation {
    fn parse(text: &[u8]) -> Result<Self, Stop> {
        let names = [("AND", Self::And), ("OR", Self::Or), ("XOR", Self::Xor), ("NOT", Self::Not)];
        let named = names.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
        named.map(|(_, operation)| operation).ok_or_else(|| Reply::syntax().into())
    }

    /// Adds `next`, which goes on with zeros, to the longer `result`.
    fn add(self, result: &mut [u8], next: &[u8]) {
        let (both, rest) = result.split_at_mut(next.len());
        let pairs = both.iter_mut().zip(next);
        match self {
            Self::And => {
                pairs.for_each(|(byte, next)| *byte &= next);
                rest.fill(0);
            }
            Self::Or => pairs.for_each(|(byte, next)| *byte |= next),
            Self::Xor => pairs.for_each(|(byte, next)| *byte ^= next),
            Self::Not => {}
        }
    }
}

/// BITOP <AND | OR | XOR | NOT> destkey key [key ...].
pub(super) fn bitop(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let operation = Operation::parse(args.at(1))?;
    if operation == Operation::Not && args.len() != 4 {
        return Ok(Reply::err("BITOP NOT must be called with a single source key."));
    }
    // However often a key is named, its string is gone through once: a million times would take an
    // hour. For XOR, each second time takes back what the one before has done.
    let mut times = BTreeMap::<&[u8], usize>::new();
    args.iter_from(3).for_each(|key| *times.entry(key).or_default() += 1);
    let named = args.iter_from(3).filter_map(|key| Some((key, times.remove(key)?)));
    // Each is shared with the engine, not copied.
    let found = named.map(|(key, times)| -> Result<_, Stop> {
        let place = on.place(key);
        Ok((on.find_string(&place)?, operation != Operation::Xor || times % 2 == 1))
    });
    let found = found.collect::<Result<Vec<(Option<Record<'static>>, bool)>, Stop>>()?;
    let sources = found.iter().map(|(found, counts)| {
        let bytes = found.as_ref().map_or(&b""[..], Record::payload);
        (bytes, *counts)
    });
    let length = sources.clone().map(|(bytes, _)| bytes.len()).max().unwrap_or_default();
    let mut sources = sources.filter(|(_, counts)| *counts).map(|(bytes, _)| bytes);
    let place = on.place(args.at(2));
    let old = on.find_brief(&place)?;
    if length == 0 {
        old.map_or(Ok(()), |old| on.remove(&place, &old))?;
        return Ok(Reply::Int(0));
    }
    let head = on.store.head_for(on.string_head(Encoding::Raw, None), length);
    let new = Record::build(head, length, |bytes| {
        let start = bytes.len();
        bytes.extend_from_slice(sources.next().unwrap_or_default());
        bytes.resize(start + length, 0);
        let result = bytes.get_mut(start..).unwrap_or_default();
        if operation == Operation::Not {
            result.iter_mut().for_each(|byte| *byte = !*byte);
        }
        sources.for_each(|next| operation.add(result, next));
    });
    let replaced = on.replaced(&place, old.as_ref(), Kind::String)?;
    on.write(&place, old.as_ref(), new)?;
    on.notify_replacing(&place, replaced, Event::string("set"));
    Ok(Reply::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}
