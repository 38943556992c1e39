//! Compares values, for filters and `JSON.ARRINDEX`, and member names, to detect duplicates.

use std::cmp::Ordering;

use crate::budget::Budget;
use crate::error::Error;
use crate::value::{Content, Members, Value};

/// The cost of checking that one name is unique. It is less than a slow step, because a document
/// that is full of four-byte members must still parse and validate within the work limit.
const NAME_CHECK_UNITS: u64 = 6;

/// Tests for deep equality. The order of members is ignored, but `1` differs from `1.0`.
pub(crate) fn equal(left: Value<'_>, right: Value<'_>, budget: &mut Budget) -> Result<bool, Error> {
    budget.charge_visits(1)?;
    // Each value has one encoding, so equal values have equal sizes.
    if left.as_bytes().len() != right.as_bytes().len() {
        return Ok(false);
    }
    match (left.content(), right.content()) {
        (Content::Number(left), Content::Number(right)) => Ok(left == right),
        (Content::Array(left), Content::Array(right)) if left.len() == right.len() => {
            for (left, right) in left.zip(right) {
                if !equal(left, right, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (Content::Object(left), Content::Object(right)) if left.len() == right.len() => {
            let left = sorted_members(left, budget)?;
            let right = sorted_members(right, budget)?;
            for ((left_name, left), (right_name, right)) in left.into_iter().zip(right) {
                if left_name != right_name || !equal(left, right, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        _ => Ok(order(left, right, budget)? == Some(Ordering::Equal)),
    }
}

/// Orders two scalars of the same JSON type. Any other pair has no order.
pub(crate) fn order(
    left: Value<'_>,
    right: Value<'_>,
    budget: &mut Budget,
) -> Result<Option<Ordering>, Error> {
    Ok(match (left.content(), right.content()) {
        (Content::Null, Content::Null) => Some(Ordering::Equal),
        (Content::Boolean(left), Content::Boolean(right)) => Some(left.cmp(&right)),
        (Content::Number(left), Content::Number(right)) => left.compare(right),
        (Content::String(left), Content::String(right)) => {
            budget.charge_bytes(left.len().min(right.len()))?;
            Some(left.cmp(right))
        }
        _ => None,
    })
}

pub(crate) fn has_duplicate_names(
    members: Members<'_>,
    budget: &mut Budget,
) -> Result<bool, Error> {
    if members.len() < 2 {
        return Ok(false);
    }
    budget.charge(members.len() as u64 * NAME_CHECK_UNITS)?;
    let mut names: Vec<&[u8]> = members.map(|(name, _)| name).collect();
    names.sort_unstable();
    Ok(names.windows(2).any(|pair| pair.first() == pair.last()))
}

fn sorted_members<'a>(
    members: Members<'a>,
    budget: &mut Budget,
) -> Result<Vec<(&'a [u8], Value<'a>)>, Error> {
    budget.charge_slow_steps(members.len())?;
    let mut members: Vec<_> = members.collect();
    budget.charge_bytes(members.iter().map(|(name, _)| name.len()).sum())?;
    members.sort_unstable_by_key(|&(name, _)| name);
    Ok(members)
}
