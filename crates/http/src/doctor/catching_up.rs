//! The doctor's rule for members that are behind.

use super::finding::{Finding, State};
use super::report::Report;

/// The members that can't catch up. The leader tells all others, so any report will do.
pub(super) fn finding(answered: &[&Report]) -> Option<Finding> {
    let report = answered.iter().find(|report| !report.not_catching_up.is_empty())?;
    let advice = "do what it says; the leader goes on trying";
    Some(Finding::new("catching up", State::Wrong, &report.not_catching_up, advice))
}
