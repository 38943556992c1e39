//! Implements the writes that apply to values of several types: set, merge, delete and clear.

use super::edit::{Edit, NewValue};
use super::merge::MemberOrder;
use super::target::{Change, CommandResult, Target};
use crate::budget::Budget;
use crate::encoder::Encoder;
use crate::error::Error;
use crate::number::Number;
use crate::path::Path;
use crate::value::{Content, Kind, Value};

/// The condition under which `JSON.SET` writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Replace or create the value.
    Always,
    /// `NX`: only create a value.
    IfMissing,
    /// `XX`: only replace existing values.
    IfExists,
}

/// `JSON.SET` or `JSON.MERGE` on a key that does not exist: stores `value` as a new document.
pub fn create(
    path: &Path,
    value: Value<'_>,
    condition: Condition,
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<Change, Error> {
    if condition == Condition::IfExists {
        return Ok(Change::None);
    }
    if !path.is_root() {
        return Err(Error::NotRoot);
    }
    store(value, bytes_max, budget)
}

/// Copies a whole document. Its depth is already valid, so its values are not visited.
fn store(value: Value<'_>, bytes_max: usize, budget: &mut Budget) -> Result<Change, Error> {
    Encoder::measuring(bytes_max).raw(value.as_bytes())?;
    budget.charge_bytes(value.as_bytes().len())?;
    Ok(Change::Store(value.to_document()))
}

/// `JSON.SET`: replaces all matches. Without a match, adds the last step of the path as a member
/// of an existing object. Missing parents are never created.
pub fn set(
    target: Target<'_>,
    value: Value<'_>,
    condition: Condition,
    budget: &mut Budget,
) -> Result<Change, Error> {
    if condition == Condition::IfMissing && !target.path.is_static() {
        return Err(Error::NotStatic);
    }
    let matches = target.select(budget)?;
    match (condition, matches.as_slice()) {
        (Condition::IfExists, []) | (Condition::IfMissing, [_, ..]) => Ok(Change::None),
        (_, []) => add_member(target, value, budget),
        _ if target.path.is_root() => store(value, target.bytes_max, budget),
        _ => {
            let argument = NewValue::new(value, budget)?;
            target.edit_all(&matches, &Edit::Replace(&argument), budget)
        }
    }
}

/// `JSON.MERGE`: applies a merge patch to all matches. Without a match, behaves like [`set`].
///
/// Only a null member inside the patch deletes a value. The patch `null` sets each match to null.
pub fn merge(
    target: Target<'_>,
    patch: Value<'_>,
    order: MemberOrder,
    budget: &mut Budget,
) -> Result<Change, Error> {
    let matches = target.select(budget)?;
    if matches.is_empty() {
        return add_member(target, patch, budget);
    }
    target.edit_all(&matches, &Edit::Merge(patch, order), budget)
}

fn add_member(target: Target<'_>, value: Value<'_>, budget: &mut Budget) -> Result<Change, Error> {
    if !target.path.is_static() {
        return Err(Error::NotStatic);
    }
    let name = target.path.last_name().ok_or(Error::IndexOutOfRange)?;
    match target.path.parent(target.root, budget)? {
        Some(parent) if parent.kind() == Kind::Object => {
            let argument = NewValue::new(value, budget)?;
            target.edit_all(&[parent], &Edit::AddMember(name, &argument), budget)
        }
        _ => Ok(Change::None),
    }
}

/// `JSON.DEL`: removes all matches, and counts the matches that are not inside another match.
pub fn delete(target: Target<'_>, budget: &mut Budget) -> Result<CommandResult<usize>, Error> {
    let matches = outermost(target.select(budget)?);
    let change = target.edit_all(&matches, &Edit::Remove, budget)?;
    Ok(CommandResult { change, result: matches.len() })
}

/// `JSON.CLEAR`: empties containers and sets numbers to zero. Counts the values that changed and
/// are not inside another match.
pub fn clear(target: Target<'_>, budget: &mut Budget) -> Result<CommandResult<usize>, Error> {
    let mut edits = Vec::new();
    for value in outermost(target.select(budget)?) {
        let edit = match value.content() {
            Content::Array(elements) if elements.len() > 0 => Edit::Keep(0..0),
            Content::Object(members) if members.len() > 0 => Edit::Keep(0..0),
            Content::Number(number) if number.to_f64() != 0.0 => {
                Edit::SetNumber(Number::Integer(0))
            }
            _ => continue,
        };
        edits.push((value.span().start, edit));
    }
    let result = edits.len();
    Ok(CommandResult { change: target.apply(edits, budget)?, result })
}

/// Removes duplicate matches and matches that are inside another match.
fn outermost(mut matches: Vec<Value<'_>>) -> Vec<Value<'_>> {
    matches.sort_unstable_by_key(|value| value.span().start);
    matches.dedup_by(|next, kept| kept.span().contains(&next.span().start));
    matches
}
