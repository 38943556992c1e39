//! Defines the result of checking a history: the violations found, and how much of the history the
//! checks could decide.

use super::violation::Violation;

/// The result of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckResult {
    /// The property violations that the checks found.
    pub violations: Vec<Violation>,
    /// The number of key groups for which the linearizability search gave up.
    pub undecided: u64,
    /// The number of operations that were checked by the revisions in replies.
    pub placed: u64,
    /// The number of operations on revision-checked keys whose position in the order is unknown.
    pub loose: u64,
}
