//! Implements FT.SEARCH: tests the candidates of a query under the read's work budget.

use quorate_api::limits::SEARCH_RECORDS_MAX;
use quorate_api::search::{Request, no_such_index};
use quorate_api::{Reply, ReplyError};
use quorate_engine::{Deferral, EngineError, Found};
use quorate_search::{Collector, Error, ErrorKind, Search};

use super::content::Projection;
use super::document::Stored;
use super::{candidates, find};
use crate::context::reading::Reading;
use crate::context::stop::{Outcome, Stop};
use crate::layout::record::Record;
use crate::layout::search_index::{Index, Schema};
use crate::layout::space;
use crate::types::hash::expiry::Gone;

/// The keyspace has no clock, so each millisecond of TIMEOUT allows this much work.
const RECORDS_PER_MS: u64 = 8 * 1024;

/// FT.SEARCH index query [option ...].
pub(super) fn search(on: &Reading<'_>, request: &Request<'_>) -> Outcome {
    let index = find(&on.databases.indexes, on.db, request)?.ok_or_else(no_such_index)?;
    let arguments = request.arguments.get(1..).unwrap_or_default();
    let search = Search::parse(&index.schema.definition, arguments).map_err(|it| stop(&it))?;
    let records_max = match search.timeout().map(|timeout| u32::try_from(timeout.as_millis())) {
        Some(Ok(ms @ 1..)) => SEARCH_RECORDS_MAX.min(u64::from(ms) * RECORDS_PER_MS),
        _ => SEARCH_RECORDS_MAX,
    };
    let is_final = on.budgeted.restrict(records_max);
    match execute(on, index, &search) {
        Err(Stop::Engine(EngineError::Deferred(Deferral::OverBudget))) if is_final => {
            Ok(Reply::Error(ReplyError::own(
                "Timeout limit was reached: the search tests too many documents; narrow the query \
                 with a tag or a range, or raise its TIMEOUT if it has one",
            )))
        }
        outcome => outcome,
    }
}

/// Converts an evaluator's error. An exhausted budget moves the search to a worker thread.
fn stop(error: &Error) -> Stop {
    match error.kind() {
        ErrorKind::Budget => Stop::Engine(Deferral::OverBudget.into()),
        _ => Reply::err(error.to_string()).into(),
    }
}

fn execute(on: &Reading<'_>, Index { schema, state }: &Index, search: &Search<'_>) -> Outcome {
    let projection = Projection::new(on, schema, search)?;
    let mut collector = Collector::new(search);
    match candidates::of_plan(on.reader, state, &search.plan())? {
        Some(keys) => {
            for key in keys {
                if let Some(record) = on.peek(&key)? {
                    offer(on, schema, &mut collector, &key, &record)?;
                }
            }
        }
        None => scan(on, schema, &mut collector)?,
    }
    let results = collector.finish();
    let mut items = vec![Reply::Int(i64::try_from(results.total).unwrap_or(i64::MAX))];
    for row in results.rows {
        on.budgeted.keep(row.key.len())?;
        let fields = projection.fields(&row)?;
        items.push(Reply::Bulk(row.key.into()));
        items.extend(fields);
    }
    Ok(Reply::Array(items))
}

/// Tests every record under the schema's prefixes, without copying it.
fn scan(on: &Reading<'_>, schema: &Schema, collector: &mut Collector<'_>) -> Result<(), Stop> {
    let mut offer_record = |meta: &[u8], value: &Found<'_>| {
        offer(on, schema, collector, space::user_key_of_meta(meta)?, &Record::decode(value.lend())?)
    };
    for prefix in &schema.prefixes {
        let start = space::meta(on.row().physical, prefix);
        let mut result = Ok(());
        on.reader.visit(start.as_slice(), &start.end(), &mut |meta, value| {
            result = offer_record(meta, value);
            candidates::continue_if(result.is_ok())
        })?;
        result?;
    }
    Ok(())
}

fn offer(
    on: &Reading<'_>,
    schema: &Schema,
    collector: &mut Collector<'_>,
    key: &[u8],
    record: &Record<'_>,
) -> Result<(), Stop> {
    if record.kind() != schema.kind() || !on.visible(record) {
        return Ok(());
    }
    let expired = Some(Gone::of(on, record));
    let stored = Stored::open(on.reader, schema, record, expired, on.budgeted.records_left())?;
    let (offered, records) = stored.run(|document, work| collector.offer(key, document, work))?;
    on.budgeted.spend_bytes(records, 0)?;
    offered.map(drop).map_err(|error| stop(&error))
}
