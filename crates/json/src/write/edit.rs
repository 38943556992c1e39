//! Describes the planned modifications of a document.

use std::ops::Range;

use super::merge::MemberOrder;
use crate::budget::Budget;
use crate::error::Error;
use crate::number::Number;
use crate::value::Value;

/// The modification of one value.
#[derive(Clone)]
pub(super) enum Edit<'a> {
    /// Removes the value from its parent.
    Remove,
    Replace(&'a NewValue<'a>),
    Merge(Value<'a>, MemberOrder),
    SetBoolean(bool),
    SetNumber(Number),
    /// Replaces the value with the concatenation of two strings.
    Concatenate(&'a [u8], &'a [u8]),
    /// Appends a name and a value to an object.
    AddMember(&'a [u8], &'a NewValue<'a>),
    /// Replaces a range of a container's children with zero or more elements.
    Splice(Range<usize>, &'a [NewValue<'a>]),
    /// Removes the children outside a range.
    Keep(Range<usize>),
}

/// A value to insert. Its depth is computed once, regardless of the number of matches.
pub(super) struct NewValue<'a> {
    pub(super) value: Value<'a>,
    pub(super) depth: usize,
}

impl<'a> NewValue<'a> {
    pub(super) fn new(value: Value<'a>, budget: &mut Budget) -> Result<Self, Error> {
        Ok(Self { value, depth: depth(value, budget)? })
    }
}

fn depth(value: Value<'_>, budget: &mut Budget) -> Result<usize, Error> {
    let Some(children) = value.children() else { return Ok(0) };
    budget.charge_visits(children.len())?;
    let mut deepest = 0;
    for child in children {
        deepest = deepest.max(depth(child, budget)?);
    }
    Ok(deepest + 1)
}

/// The edits of one write, sorted by the offset of the value that each modifies.
pub(super) struct Edits<'a>(Vec<(usize, Edit<'a>)>);

impl<'a> Edits<'a> {
    /// Invariant: edits at the same offset are identical, so it is irrelevant which one remains.
    pub(super) fn new(mut edits: Vec<(usize, Edit<'a>)>) -> Self {
        edits.sort_unstable_by_key(|&(offset, _)| offset);
        edits.dedup_by_key(|&mut (offset, _)| offset);
        Self(edits)
    }

    /// Returns the edit of the value itself, ignoring edits of its descendants.
    pub(super) fn of(&self, value: Value<'_>) -> Option<&Edit<'a>> {
        let start = value.span().start;
        self.first_within(start..start + 1)
    }

    pub(super) fn first_within(&self, span: Range<usize>) -> Option<&Edit<'a>> {
        let index = self.0.partition_point(|&(offset, _)| offset < span.start);
        let (offset, edit) = self.0.get(index)?;
        span.contains(offset).then_some(edit)
    }
}
