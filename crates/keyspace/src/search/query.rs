//! Implements FT.SEARCH: runs a query under the read's work budget, and builds the reply.

use std::time::Duration;

use quorate_api::limits::SEARCH_RECORDS_MAX;
use quorate_api::search::{Request, no_such_index, timed_out};
use quorate_api::{Args, CommandId, Reply, Spec};
use quorate_engine::{DeferReason, EngineError};
use quorate_search::{Document, Error, ErrorKind, SearchRequest, WorkBudget};

use super::content::Projection;
use super::document::StoredDocument;
use super::{find, statistics, traversal};
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::layout::search_index::{Index, Schema};
use crate::types::hash::expiry::ExpiredFields;

/// Returns the TIMEOUT of a request with these `commands`. A transaction has the sum of its
/// timeouts, if each of its searches has one. The keyspace has no clock, so the caller enforces the
/// timeout through [`ReadBudget::interrupted_by`](crate::ReadBudget::interrupted_by).
#[must_use]
pub fn search_timeout(commands: &mut dyn Iterator<Item = (&Spec, Args<'_>)>) -> Option<Duration> {
    let mut total = Duration::ZERO;
    for (_, args) in commands.filter(|(spec, _)| spec.id == CommandId::FtSearch) {
        let timeout = quorate_search::timeout_of(Request::parse(args).arguments.get(1..)?)?;
        total = total.checked_add(timeout)?;
    }
    (!total.is_zero()).then_some(total)
}

/// FT.SEARCH index query [option ...].
pub(super) fn search(on: &ReadContext<'_>, request: &Request<'_>) -> CommandResult {
    let index = find(&on.databases.indexes, on.db, request)?.ok_or_else(no_such_index)?;
    let arguments = request.arguments.get(1..).unwrap_or_default();
    let search =
        SearchRequest::parse(&index.schema.definition, arguments).map_err(|it| stop(&it))?;
    let is_final = on.budgeted.restrict(SEARCH_RECORDS_MAX);
    match execute(on, index, &search) {
        Err(EarlyExit::Engine(EngineError::Deferred(DeferReason::OverBudget)))
            if is_final || on.budgeted.check_interrupt().is_err() =>
        {
            Ok(timed_out())
        }
        outcome => outcome,
    }
}

/// Converts an evaluator's error. An exhausted budget moves the search to a worker thread.
fn stop(error: &Error) -> EarlyExit {
    match error.kind() {
        ErrorKind::Budget => EarlyExit::Engine(DeferReason::OverBudget.into()),
        _ => Reply::err(error.to_string()).into(),
    }
}

fn execute(on: &ReadContext<'_>, index: &Index, search: &SearchRequest<'_>) -> CommandResult {
    let projection = Projection::new(on, &index.schema, search)?;
    let statistics = statistics::complete(on, index, search)?;
    let results = traversal::run(on, index, search, &statistics)?;
    let mut items = vec![Reply::Int(i64::try_from(results.total).unwrap_or(i64::MAX))];
    for row in results.rows {
        on.budgeted.check_interrupt()?;
        on.budgeted.keep(row.key.len())?;
        let fields = projection.fields(&row)?;
        items.push(Reply::Bulk(row.key.into()));
        items.extend(row.score.map(Reply::Double));
        items.extend(fields);
    }
    Ok(Reply::Array(items))
}

/// Runs `test` on the document in `record`, and charges the work to the read's budget. Returns the
/// result and that work in records.
pub(super) fn evaluate<'a, T>(
    on: &'a ReadContext<'a>,
    schema: &'a Schema,
    record: &'a Record<'_>,
    expired: Option<ExpiredFields<'a>>,
    test: impl FnOnce(&dyn Document, &mut WorkBudget) -> Result<T, Error>,
) -> Result<(T, u64), EarlyExit> {
    on.budgeted.check_interrupt()?;
    let stored =
        StoredDocument::open(on.reader, schema, record, expired, on.budgeted.records_left())?;
    let (result, records) = stored.run(on.budgeted.interrupt(), test)?;
    on.budgeted.spend_bytes(records, 0)?;
    Ok((result.map_err(|error| stop(&error))?, records))
}
