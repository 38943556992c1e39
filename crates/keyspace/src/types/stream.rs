//! Dispatches the commands of the stream type. A stream contains entries with strictly increasing
//! IDs, and can have consumer groups.
//!
//! A small stream without consumer groups is stored entirely in the key's record. Any other stream
//! stores each entry in a separate record. The stream's metadata is always in the key's record, so
//! a stream continues to exist when it has no entries.
//!
//! ```text
//! small   payload    last ID | highest deleted ID | entries added u64 | { length | ID | length | fields } ...
//! large   payload    object u64 | count u64 | last ID | highest deleted ID | entries added u64 | first ID
//!         03 | object u64 | 00 | ID -> fields
//! ```
//!
//! The `group` module describes the records of consumer groups. Consumer group commands do not
//! modify the key's record, so a consumer's reads do not affect clients that watch the stream or
//! wait for new entries.

mod change;
mod claim;
mod content;
mod cursor;
mod data_type;
mod deliver;
mod editing;
mod entry;
mod group;
mod id;
mod info;
mod lag;
mod manage;
mod pending;
mod reach;
mod read;
mod references;
mod release;
mod request;
mod sharing;
mod trim;
mod view;
mod wait;

use quorate_api::{Args, CommandId as Id};

pub(crate) use self::change::adds_one;
pub(crate) use self::cursor::Cursor;
pub(crate) use self::data_type::TYPE;
pub(crate) use self::group::has_had_groups;
pub(crate) use self::wait::{awaits, first_delivery_ms, supply};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// From this cluster format on, streams support the options that came with Redis 7.4 and 8:
/// KEEPREF, DELREF, ACKED, CLAIM, and the ID `+`.
const OPTIONS_FORMAT: u64 = 3;

/// Executes a stream write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Xadd => change::xadd(on, args),
        Id::Xtrim => change::xtrim(on, args),
        Id::Xdel => change::xdel(on, args),
        Id::Xsetid => change::xsetid(on, args),
        Id::Xgroup => manage::xgroup(on, args),
        Id::Xreadgroup => deliver::xreadgroup(on, args),
        Id::Xack => deliver::xack(on, args),
        Id::StreamReturn => deliver::return_entries(on, args),
        Id::Xdelex => references::xdelex(on, args),
        Id::Xackdel => references::xackdel(on, args),
        Id::Xnack => release::xnack(on, args),
        Id::Xclaim => claim::xclaim(on, args),
        Id::Xautoclaim => claim::xautoclaim(on, args),
        _ => return None,
    })
}

/// Executes a stream read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Xlen => read::xlen(on, args),
        Id::Xrange | Id::Xrevrange => read::xrange(on, id, args),
        Id::Xread => read::xread(on, args),
        Id::Xpending => pending::xpending(on, args),
        Id::Xinfo => info::xinfo(on, args),
        _ => return None,
    })
}

pub(crate) use editing::StreamEditor;
pub(crate) use reach::entries_asked;
pub(crate) use view::StreamView;

#[cfg(test)]
mod tests;
