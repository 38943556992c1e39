//! Dispatches the list commands and resolves their index arguments.
//!
//! Like other small collections, a small list is stored in the key's record ([`small`]). A large
//! list has separate records for long elements and for chunks of short elements ([`large`]). The
//! commands use [`ListView`] and [`ListEditor`], which hide the difference.

mod change;
mod chunk;
mod data_type;
mod editing;
mod large;
mod large_editing;
mod read;
mod small;
mod view;

use quorate_api::{Args, CommandId as Id, Reply};

pub(crate) use self::data_type::TYPE;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};

/// Executes a list write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Lpush | Id::Rpush | Id::Lpushx | Id::Rpushx => change::push(on, id, args),
        Id::Lpop | Id::Rpop => change::pop(on, id, args),
        Id::Lset => change::lset(on, args),
        Id::Linsert => change::linsert(on, args),
        Id::Lrem => change::lrem(on, args),
        Id::Ltrim => change::ltrim(on, args),
        Id::Lmove | Id::Rpoplpush => change::lmove(on, id, args),
        Id::Lmpop => change::lmpop(on, 1, args),
        Id::Blpop => change::bpop(on, ListEnd::Left, args),
        Id::Brpop => change::bpop(on, ListEnd::Right, args),
        Id::Blmove | Id::Brpoplpush => change::bmove(on, id, args),
        Id::Blmpop => change::bmpop(on, args),
        Id::ListReturn => change::return_elements(on, args),
        Id::ListUnmove => change::unmove(on, args),
        _ => return None,
    })
}

/// Executes a list read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Llen => read::llen(on, args),
        Id::Lindex => read::lindex(on, args),
        Id::Lrange => read::lrange(on, args),
        Id::Lpos => read::lpos(on, args),
        _ => return None,
    })
}

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListEnd {
    /// The end with element 0.
    Left,
    /// The end with the last element.
    Right,
}

impl ListEnd {
    fn opposite(self) -> Self {
        self.pick(Self::Right, Self::Left)
    }

    /// Returns the value that belongs to this end.
    #[inline]
    fn pick<T>(self, left: T, right: T) -> T {
        if self == Self::Left { left } else { right }
    }

    fn parse(word: &[u8]) -> Option<Self> {
        if word.eq_ignore_ascii_case(b"LEFT") {
            Some(Self::Left)
        } else if word.eq_ignore_ascii_case(b"RIGHT") {
            Some(Self::Right)
        } else {
            None
        }
    }
}

/// Parses a number whose sign selects the end of the list at which a search begins.
fn negatable(text: &[u8]) -> Result<i64, EarlyExit> {
    let (number, least, most) = (number::parse_or_error(text)?, -i64::MAX, i64::MAX);
    if number < least {
        let text = format!("value is out of range, value must between {least} and {most}");
        return Err(Reply::err(text).into());
    }
    Ok(number)
}

/// Converts an index, which counts from the end if negative, into an offset from the start. Returns
/// `None` if the index is out of range.
fn place_of(index: i64, count: u64) -> Option<u64> {
    let place = match u64::try_from(index) {
        Ok(place) => place,
        Err(_) => count.checked_sub(index.unsigned_abs())?,
    };
    (place < count).then_some(place)
}

/// Returns the first index and the number of elements from `start` to `stop`, both included, as in
/// LRANGE and LTRIM.
fn range_of(start: i64, stop: i64, count: u64) -> (u64, u64) {
    let clamp = |index: i64| match u64::try_from(index) {
        Ok(place) => Some(place),
        Err(_) => count.checked_sub(index.unsigned_abs()),
    };
    let first = clamp(start).unwrap_or(0);
    let end = clamp(stop).map_or(0, |last| last.saturating_add(1)).min(count);
    if first < end { (first, end - first) } else { (0, 0) }
}

pub(crate) use editing::ListEditor;
pub(crate) use view::ListView;

#[cfg(test)]
pub(crate) mod tests;
