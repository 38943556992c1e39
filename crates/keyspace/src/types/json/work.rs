//! Charges the work on documents to the keyspace's meter, so that a long command is interrupted and
//! repeated on a worker thread (`docs/design/event-loop.md`).

use quorate_api::Reply;
use quorate_engine::{DeferReason, EngineError};
use quorate_json::{Budget, Error};

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;

/// This many units of a [`Budget`] count as one record. The ratio never affects a reply.
const UNITS_PER_RECORD: u64 = 16;

impl From<Error> for EarlyExit {
    fn from(error: Error) -> Self {
        match error {
            Error::BudgetExceeded => Self::Engine(DeferReason::OverBudget.into()),
            error => Reply::err(error.to_string()).into(),
        }
    }
}

/// Runs `work` with the remaining budget of a read.
pub(crate) fn in_read<T>(
    on: &ReadContext<'_>,
    work: impl FnOnce(&mut Budget) -> Result<T, EarlyExit>,
) -> Result<T, EarlyExit> {
    let mut budget = budget_for(on.budgeted.records_left());
    let result = work(&mut budget);
    charge(&budget, on.budgeted.records_left(), &|records| on.budgeted.spend_bytes(records, 0))?;
    result
}

/// Runs `work` with the remaining budget of a write.
pub(crate) fn in_write<T>(
    on: &mut WriteContext<'_>,
    work: impl FnOnce(&mut WriteContext<'_>, &mut Budget) -> Result<T, EarlyExit>,
) -> Result<T, EarlyExit> {
    let mut budget = budget_for(on.store.meter().records_left());
    let result = work(on, &mut budget);
    let meter = on.store.meter();
    charge(&budget, meter.records_left(), &|records| meter.spend(records))?;
    result
}

fn budget_for(records: u64) -> Budget {
    Budget::new(records.saturating_mul(UNITS_PER_RECORD))
}

/// Charges the work that `budget` has counted through `spend`. Always fails if `budget` was
/// exceeded, so the meter knows about every interruption.
fn charge(
    budget: &Budget,
    records_left: u64,
    spend: &dyn Fn(u64) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let records = budget.spent().div_ceil(UNITS_PER_RECORD);
    // The meter does not count a refused amount, so the completed work is charged separately.
    spend(records.min(records_left))?;
    if records > records_left { spend(1) } else { Ok(()) }
}
