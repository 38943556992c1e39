//! Defines the outcome of a check or task: it passed, failed, was skipped, or could not run because
//! of an error.

use std::error::Error;

/// A check either ran, with or without findings, or could not run at all.
pub(crate) type Outcome = Result<Verdict, Box<dyn Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    Failed,
    /// The machine lacks what the check needs, and the check has said so.
    Skipped,
}

impl Verdict {
    pub(crate) fn passed_if(condition: bool) -> Self {
        if condition { Self::Passed } else { Self::Failed }
    }

    /// Of two parts: the whole has passed only if both have.
    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Failed, _) | (_, Self::Failed) => Self::Failed,
            (Self::Skipped, _) | (_, Self::Skipped) => Self::Skipped,
            (Self::Passed, Self::Passed) => Self::Passed,
        }
    }
}
