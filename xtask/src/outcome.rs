//! How a check or a task ends.

use std::error::Error;

/// A check either ran, with or without findings, or could not run at all.
pub(crate) type Outcome = Result<Verdict, Box<dyn Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    Failed,
}

impl Verdict {
    pub(crate) fn passed_if(condition: bool) -> Self {
        if condition { Self::Passed } else { Self::Failed }
    }
}
