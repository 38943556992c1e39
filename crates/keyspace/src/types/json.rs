//! Implements the `JSON.*` commands on top of `quorate-json` (`docs/design/documents.md`).
//!
//! A document is the payload of its key's record, in binary form. Replies have their RESP2 shape,
//! which [`quorate_api::Spec::resp3`] converts.

mod arguments;
mod data_type;
mod edit;
mod get;
mod inspect;
mod memory;
mod replies;
mod set;
mod stored;
#[cfg(test)]
mod tests;
pub(crate) mod work;

use quorate_api::{Args, CommandId as Id};

pub(crate) use self::data_type::TYPE;
pub(crate) use self::memory::memory_bound;
pub(crate) use self::stored::root;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// Executes a write of the JSON family.
#[inline(never)]
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    work::in_write(on, |on, budget| match id {
        Id::JsonSet => set::set(on, args, budget),
        Id::JsonMset => set::mset(on, args, budget),
        Id::JsonMerge => set::merge(on, args, budget),
        _ => edit::edit(on, id, args, budget),
    })
}

/// Executes a read of the JSON family.
#[inline(never)]
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    work::in_read(on, |budget| match id {
        Id::JsonGet => get::get(on, args, budget),
        Id::JsonMget => get::mget(on, args, budget),
        Id::JsonDebug => inspect::debug(on, args, budget),
        _ => inspect::inspect(on, id, args, budget),
    })
}
