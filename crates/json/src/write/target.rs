//! Defines the input and output that all writes share, and turns planned edits into a change.

use super::edit::{Edit, Edits};
use super::rewrite::rewrite;
use crate::budget::Budget;
use crate::error::Error;
use crate::path::Path;
use crate::value::{Document, Kind, MatchResults, Value};

/// The values that a write modifies, and the size limit for the result.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The existing document.
    pub root: Value<'a>,
    /// The path that selects the values.
    pub path: &'a Path,
    /// The maximum size of the new document.
    /// [`DOCUMENT_BYTES_MAX`](crate::limits::DOCUMENT_BYTES_MAX) also applies.
    pub bytes_max: usize,
}

/// The effect of a write on its key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Change {
    /// The write applied to no value. `JSON.SET` and `JSON.MERGE` reply with null.
    None,
    /// The caller must store this document.
    Store(Document),
    /// The caller must delete the key.
    Delete,
}

/// The effect of a write, together with the data for its reply.
#[derive(Debug)]
#[must_use]
pub struct CommandResult<T> {
    /// The effect on the key.
    pub change: Change,
    /// A count, or one result per match.
    pub result: T,
}

/// The reason why a match has no result.
pub(super) enum MatchError {
    /// The write skips this match and continues.
    WrongType(Kind),
    /// The whole write fails.
    Failed(Error),
}

impl From<Kind> for MatchError {
    fn from(kind: Kind) -> Self {
        Self::WrongType(kind)
    }
}

impl From<Error> for MatchError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The edit and the result for one match.
type MatchEdit<'a, T> = Result<(Option<Edit<'a>>, T), MatchError>;

impl<'a> Target<'a> {
    /// Returns the matches, and charges for sorting them and their edits.
    pub(super) fn select(self, budget: &mut Budget) -> Result<Vec<Value<'a>>, Error> {
        let matches = self.path.select(self.root, budget)?;
        budget.charge_slow_steps(matches.len())?;
        Ok(matches)
    }

    /// Calls `plan` for every match, and then applies all edits.
    pub(super) fn edit_each<'e, T>(
        self,
        budget: &mut Budget,
        plan: &dyn Fn(Value<'a>, &mut Budget) -> MatchEdit<'e, T>,
    ) -> Result<CommandResult<MatchResults<T>>, Error> {
        let mut edits = Vec::new();
        let mut results = Vec::new();
        for value in self.select(budget)? {
            match plan(value, budget) {
                Ok((edit, result)) => {
                    if let Some(edit) = edit {
                        edits.push((value.span().start, edit));
                    }
                    results.push(Ok(result));
                }
                Err(MatchError::WrongType(kind)) => results.push(Err(kind)),
                Err(MatchError::Failed(error)) => return Err(error),
            }
        }
        Ok(CommandResult { change: self.apply(edits, budget)?, result: results })
    }

    /// Applies the same edit to all `values`.
    pub(super) fn edit_all(
        self,
        values: &[Value<'_>],
        edit: &Edit<'_>,
        budget: &mut Budget,
    ) -> Result<Change, Error> {
        self.apply(values.iter().map(|value| (value.span().start, edit.clone())).collect(), budget)
    }

    /// Applies edits, each of which is paired with the offset of its value.
    pub(super) fn apply(
        self,
        edits: Vec<(usize, Edit<'_>)>,
        budget: &mut Budget,
    ) -> Result<Change, Error> {
        if edits.is_empty() {
            return Ok(Change::None);
        }
        let edits = Edits::new(edits);
        if let Some(Edit::Remove) = edits.of(self.root) {
            return Ok(Change::Delete);
        }
        Ok(Change::Store(rewrite(self.root, &edits, self.bytes_max, budget)?))
    }
}
