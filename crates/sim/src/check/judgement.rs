//! Defines the result of checking a history: the violations found, and how much of the history the
//! checks could decide.

use super::violation::Violation;

/// The result of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// Broken promises.
    pub violations: Vec<Violation>,
    /// How many groups of keys have no result, because the search was given up.
    pub undecided: u64,
    /// Operations that were judged by the revisions in replies.
    pub placed: u64,
    /// Operations on the same keys without a known place.
    pub loose: u64,
}
