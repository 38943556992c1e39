//! Implements the search commands, and maintains the postings of their indexes
//! (`docs/design/documents.md`).
//!
//! A search tests each candidate against its current value. The candidates are the keys in the
//! query's postings, plus the queued keys whose postings are outdated. Background indexing
//! therefore affects the speed of a search, but never which documents match.
//!
//! The memory estimate of a write omits its queue records and postings, which is why only a few
//! indexes may cover one key. Only the replica knows an index's prefixes, so the replica checks the
//! permissions for the index's keys.

mod candidates;
mod content;
mod document;
mod drop_step;
mod indexing;
mod info;
mod listing;
mod manage;
mod query;
mod statistics;
#[cfg(test)]
mod tests;
mod traversal;

use quorate_api::reply::ReplyCause;
use quorate_api::search::Request;
use quorate_api::{Args, CommandId as Id, Reply};

pub use self::drop_step::DropCursor;
pub use self::indexing::IndexingLimits;
pub(crate) use self::indexing::{has_work, update};
pub(crate) use self::listing::postings_bytes;
pub use self::query::search_timeout;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::search_index::{Index, Indexes, Schema};

/// Parsing a byte of a query costs as much as this many steps of pattern matching.
const PARSE_STEPS: usize = 4;

pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    match id {
        Id::FtCreate => Some(manage::create(on, args)),
        Id::FtDropindex => Some(manage::drop_index(on, &Request::parse(args))),
        _ => None,
    }
}

pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    // Charge the parsing to the budget first, so that a large query is parsed on a worker thread.
    if let Err(error) = on.budgeted.spend_steps(PARSE_STEPS * (args.len() + args.payload_bytes())) {
        return Some(Err(error.into()));
    }
    let request = Request::parse(args);
    match id {
        Id::FtSearch => Some(query::search(on, &request)),
        Id::FtInfo => Some(info::info(on, &request)),
        Id::FtList => Some(info::list(on, &request)),
        _ => None,
    }
}

/// Returns the index that the request's first argument names. Fails if the user lacks permission.
fn find<'a>(
    indexes: &'a Indexes,
    db: u8,
    request: &Request<'_>,
) -> Result<Option<&'a Index>, Reply> {
    let name = request.arguments.first().copied();
    let is_named = |schema: &Schema| schema.db == db && Some(schema.name.as_slice()) == name;
    let Some(index) = indexes.own().find(|index| is_named(&index.schema)) else { return Ok(None) };
    authorize(request, &index.schema)?;
    Ok(Some(index))
}

fn authorize(request: &Request<'_>, schema: &Schema) -> Result<(), Reply> {
    if request.permits(&schema.prefixes) {
        return Ok(());
    }
    Err(ReplyCause::IndexNotPermitted.reply())
}
