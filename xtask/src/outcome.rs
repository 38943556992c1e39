//! Defines the outcome of a check or task: it passed, failed, was skipped, or could not run because
//! of an error.

use std::error::Error;

/// A check either ran, with or without findings, or could not run at all.
pub(crate) type Outcome = Result<Verdict, Box<dyn Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    Failed,
    /// The machine does not meet the check's requirements, and the check has reported that.
    Skipped,
}

impl Verdict {
    pub(crate) fn passed_if(condition: bool) -> Self {
        if condition { Self::Passed } else { Self::Failed }
    }

    /// Combines two verdicts. The result is a pass only if both verdicts are.
    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Failed, _) | (_, Self::Failed) => Self::Failed,
            (Self::Skipped, _) | (_, Self::Skipped) => Self::Skipped,
            (Self::Passed, Self::Passed) => Self::Passed,
        }
    }
}
