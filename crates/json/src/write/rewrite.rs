//! Copies a document while applying edits. Values without edits are copied without decoding.

use super::edit::{Edit, Edits, NewValue};
use crate::budget::Budget;
use crate::encoder::Encoder;
use crate::error::Error;
use crate::format;
use crate::value::{Document, Elements, Kind, Value};

/// Runs the same pass twice: first to check size and depth, then to fill an exact allocation.
pub(super) fn rewrite(
    root: Value<'_>,
    edits: &Edits<'_>,
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<Document, Error> {
    let mut rewriter = Rewriter { edits, encoder: Encoder::measuring(bytes_max), budget };
    rewriter.value(root)?;
    let size = rewriter.encoder.size();
    rewriter.budget.charge_bytes(size)?;
    rewriter.encoder = Encoder::writing(Vec::with_capacity(size), bytes_max);
    rewriter.value(root)?;
    assert_eq!(rewriter.encoder.size(), size, "both passes encode the same document");
    Ok(rewriter.encoder.finish())
}

pub(super) struct Rewriter<'a> {
    pub(super) edits: &'a Edits<'a>,
    pub(super) encoder: Encoder,
    pub(super) budget: &'a mut Budget,
}

impl Rewriter<'_> {
    /// Encodes a value of the original document, with its edit and the edits of its descendants.
    pub(super) fn value(&mut self, value: Value<'_>) -> Result<(), Error> {
        if self.edits.first_within(value.span()).is_none() {
            return self.encoder.raw(value.as_bytes());
        }
        match self.edits.of(value) {
            Some(Edit::Remove) => unreachable!("the parent omits a removed value"),
            Some(Edit::Replace(argument)) => self.argument(argument),
            Some(&Edit::Merge(_, order)) => self.merge(Some(value), &[], order),
            Some(&Edit::SetBoolean(boolean)) => self.encoder.boolean(boolean),
            Some(&Edit::SetNumber(number)) => self.encoder.number(number),
            Some(Edit::Concatenate(prefix, suffix)) => {
                self.encoder.string_header(prefix.len() + suffix.len())?;
                self.encoder.raw(prefix)?;
                self.encoder.raw(suffix)
            }
            edit @ (None | Some(Edit::AddMember(..) | Edit::Splice(..) | Edit::Keep(_))) => {
                self.container(value, edit)
            }
        }
    }

    pub(super) fn argument(&mut self, argument: &NewValue<'_>) -> Result<(), Error> {
        self.budget.charge_visits(1)?;
        self.encoder.check_depth(argument.depth)?;
        self.encoder.raw(argument.value.as_bytes())
    }

    fn container(&mut self, value: Value<'_>, edit: Option<&Edit<'_>>) -> Result<(), Error> {
        let mut children = value.children().expect("only containers have edited children");
        let length = children.len();
        let tag = if value.kind() == Kind::Array { format::ARRAY } else { format::OBJECT };
        let mut container = self.encoder.open(tag)?;
        match edit {
            Some(Edit::Keep(range)) => {
                self.skip(&mut children, range.start)?;
                container.count += self.copy(&mut children, range.len())?;
            }
            Some(Edit::Splice(range, arguments)) => {
                container.count += self.copy(&mut children, range.start)?;
                self.skip(&mut children, range.len())?;
                for argument in *arguments {
                    self.argument(argument)?;
                    container.count += 1;
                }
                container.count += self.copy(&mut children, length - range.end)?;
            }
            Some(Edit::AddMember(name, argument)) => {
                container.count += self.copy(&mut children, length)?;
                self.encoder.string(name)?;
                self.argument(argument)?;
                container.count += 1;
            }
            _ => container.count += self.copy(&mut children, length)?,
        }
        self.encoder.close(&container);
        Ok(())
    }

    fn skip(&mut self, children: &mut Elements<'_>, count: usize) -> Result<(), Error> {
        self.budget.charge_visits(count)?;
        for _ in 0..count {
            children.next();
        }
        Ok(())
    }

    /// Encodes the next `count` children with their edits, and returns how many were not removed.
    fn copy(&mut self, children: &mut Elements<'_>, count: usize) -> Result<usize, Error> {
        let reaches_end = count == children.len();
        let mut kept = count;
        for _ in 0..count {
            if reaches_end && self.edits.first_within(children.span()).is_none() {
                self.encoder.raw(children.take_rest())?;
                break;
            }
            self.budget.charge_visits(1)?;
            let (name, value) = children.next_entry().expect("edits stay within their container");
            if let Some(Edit::Remove) = self.edits.of(value) {
                kept -= 1;
                continue;
            }
            if let Some(name) = name {
                self.encoder.raw(name.as_bytes())?;
            }
            self.value(value)?;
        }
        Ok(kept)
    }
}
