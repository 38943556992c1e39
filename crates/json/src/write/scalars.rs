//! Implements the writes to booleans, numbers and strings.

use super::edit::Edit;
use super::target::{CommandResult, Target};
use crate::budget::Budget;
use crate::error::Error;
use crate::number::Number;
use crate::value::{Content, MatchResults, Value};

/// `JSON.TOGGLE`: negates each matching boolean and returns its new value.
pub fn toggle(
    target: Target<'_>,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<bool>>, Error> {
    target.edit_each(budget, &|value, _| match value.content() {
        Content::Boolean(old) => Ok((Some(Edit::SetBoolean(!old)), !old)),
        _ => Err(value.kind().into()),
    })
}

/// `JSON.NUMINCRBY`: adds `operand` to each matching number and returns the sum.
pub fn increment(
    target: Target<'_>,
    operand: Value<'_>,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<Number>>, Error> {
    calculate(target, &Number::checked_add, operand, budget)
}

/// `JSON.NUMMULTBY`: multiplies each matching number by `operand` and returns the product.
pub fn multiply(
    target: Target<'_>,
    operand: Value<'_>,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<Number>>, Error> {
    calculate(target, &Number::checked_mul, operand, budget)
}

/// `JSON.NUMPOWBY`: raises each matching number to the power `operand` and returns the result.
///
/// `pow` must round identically on all platforms, which `f64::powf` does not guarantee.
pub fn power(
    target: Target<'_>,
    operand: Value<'_>,
    pow: fn(f64, f64) -> f64,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<Number>>, Error> {
    calculate(target, &|base, exponent| base.checked_pow(exponent, pow), operand, budget)
}

fn calculate(
    target: Target<'_>,
    operation: &dyn Fn(Number, Number) -> Option<Number>,
    operand: Value<'_>,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<Number>>, Error> {
    target.edit_each(budget, &|value, _| {
        // Order matters: Redis rejects the operand only if the path matches a number.
        let old = value.as_number()?;
        let operand = operand.as_number().map_err(|_| Error::NotNumber)?;
        let new = operation(old, operand).ok_or(Error::Overflow)?;
        Ok((Some(Edit::SetNumber(new)), new))
    })
}

/// `JSON.STRAPPEND`: appends `suffix` to each matching string and returns its new length in bytes.
pub fn string_append(
    target: Target<'_>,
    suffix: Value<'_>,
    budget: &mut Budget,
) -> Result<CommandResult<MatchResults<usize>>, Error> {
    target.edit_each(budget, &|value, _| {
        let prefix = value.as_string()?;
        let suffix = suffix.as_string().map_err(|_| Error::NotString)?;
        Ok((Some(Edit::Concatenate(prefix, suffix)), prefix.len() + suffix.len()))
    })
}
