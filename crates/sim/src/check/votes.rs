//! Checks that every member that should vote is a voter at the end of the run.
//!
//! A member that gave up its vote because of corruption regains the vote after fetching the missing
//! data ("Damage" in `docs/start/guarantees.md`). A new or promoted member becomes a voter after
//! catching up. A member that remained a learner would silently leave the cluster with one voter
//! too few.

use std::collections::BTreeMap;

use quorate_api::limits::VOTERS_MAX;

use super::violation::Violation;

/// Whether a member must be a voter at the end of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedRole {
    /// The member must be a voter, unless the cluster already has the maximum number of voters.
    Vote,
    /// The member must not be a voter, because an operator demoted it.
    None,
}

/// Returns the members whose role differs from `due`. `members` maps each name to whether the
/// member is a voter.
pub fn missing(
    due: &BTreeMap<String, ExpectedRole>,
    members: &BTreeMap<String, bool>,
) -> Vec<String> {
    let full = members.values().filter(|votes| **votes).count() >= VOTERS_MAX;
    let fits = |name: &String, due: ExpectedRole| match (members.get(name), due) {
        (None, due) => due == ExpectedRole::None,
        (Some(votes), ExpectedRole::Vote) => *votes || full,
        (Some(votes), ExpectedRole::None) => !votes,
    };
    due.iter().filter(|(name, due)| !fits(name, **due)).map(|(name, _)| name.clone()).collect()
}

/// Checks that the expected members are voters at the end. Passes if `members` is empty.
pub fn check(
    due: &BTreeMap<String, ExpectedRole>,
    members: &BTreeMap<String, bool>,
) -> Option<Violation> {
    let missing = missing(due, members);
    let evidence =
        || format!("votes of {missing:?} are not as they should be: {members:?}, {due:?}");
    (!members.is_empty() && !missing.is_empty()).then(|| Violation::new("votes", evidence()))
}
