//! Implements the writes to arrays. Negative indexes count from the end of an array.

use super::edit::{Edit, NewValue};
use super::target::{CommandResult, Target};
use crate::budget::Budget;
use crate::error::Error;
use crate::path::clamp_index;
use crate::value::{MatchResults, Value};

/// `JSON.ARRAPPEND`: appends `values` to each matching array and returns its new length.
pub fn array_append(
    target: Target<'_>,
    values: &[Value<'_>],
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<usize>>, Error> {
    insert(target, None, values, budget)
}

/// `JSON.ARRINSERT`: inserts `values` before `index` in each matching array and returns its new
/// length. The whole write fails if the index is outside any of the arrays.
pub fn array_insert(
    target: Target<'_>,
    index: i64,
    values: &[Value<'_>],
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<usize>>, Error> {
    insert(target, Some(index), values, budget)
}

fn insert(
    target: Target<'_>,
    index: Option<i64>,
    values: &[Value<'_>],
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<usize>>, Error> {
    budget.charge_visits(values.len())?;
    let mut arguments = Vec::with_capacity(values.len());
    for &value in values {
        arguments.push(NewValue::new(value, budget)?);
    }
    target.edit_each(budget, &|value, _| {
        let length = value.as_array()?.len();
        let position = match index {
            None => length,
            Some(index) if index.unsigned_abs() <= length as u64 => clamp_index(index, length),
            Some(_) => return Err(Error::InsertOutOfBounds.into()),
        };
        Ok((Some(Edit::Splice(position..position, &arguments)), length + arguments.len()))
    })
}

/// `JSON.ARRPOP`: removes the element nearest to `index` from each matching array. Returns the
/// element as it was before the write, or `None` for an empty array.
pub fn array_pop<'a>(
    target: Target<'a>,
    index: i64,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<Option<Value<'a>>>>, Error> {
    target.edit_each(budget, &|value, budget| {
        let mut elements = value.as_array()?;
        let Some(last) = elements.len().checked_sub(1) else { return Ok((None, None)) };
        let position = clamp_index(index, elements.len()).min(last);
        budget.charge_visits(position)?;
        Ok((Some(Edit::Splice(position..position + 1, &[])), elements.nth(position)))
    })
}

/// The elements that `JSON.ARRTRIM` keeps.
#[derive(Clone, Copy, Debug)]
pub struct TrimRange {
    /// The first index to keep. An index beyond the end empties the array.
    pub start: i64,
    /// The last index to keep, rounded to the nearest element.
    pub stop: i64,
}

/// `JSON.ARRTRIM`: trims each matching array to `range` and returns its new length.
pub fn array_trim(
    target: Target<'_>,
    range: TrimRange,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<usize>>, Error> {
    target.edit_each(budget, &|value, _| {
        let length = value.as_array()?.len();
        let start = clamp_index(range.start, length);
        let end = (clamp_index(range.stop, length) + 1).clamp(start, length);
        Ok((Some(Edit::Keep(start..end)), end - start))
    })
}
