//! Checks that every member that should vote is a voter at the end of the run.
//!
//! A member that gave up its vote because of corruption regains the vote after fetching the missing
//! data ("Damage" in `docs/start/guarantees.md`). A new or promoted member becomes a voter after
//! catching up. A member that remained a learner would silently leave the cluster with one voter
//! too few.

use std::collections::BTreeMap;

use quorate_api::limits::VOTERS_MAX;

use super::violation::Violation;

/// The vote that a member must have in the end, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// A vote, up to the largest allowed number of voters.
    Vote,
    /// None, because an operator took it away.
    None,
}

/// The names of the members that do not have what is `due`. `members` tells who has a vote.
pub fn missing(due: &BTreeMap<String, Due>, members: &BTreeMap<String, bool>) -> Vec<String> {
    let full = members.values().filter(|votes| **votes).count() >= VOTERS_MAX;
    let fits = |name: &String, due: Due| match (members.get(name), due) {
        (None, due) => due == Due::None,
        (Some(votes), Due::Vote) => *votes || full,
        (Some(votes), Due::None) => !votes,
    };
    due.iter().filter(|(name, due)| !fits(name, **due)).map(|(name, _)| name.clone()).collect()
}

/// Judges which members have a vote in the end, if there were any orders about that.
pub fn check(due: &BTreeMap<String, Due>, members: &BTreeMap<String, bool>) -> Option<Violation> {
    let missing = missing(due, members);
    let evidence =
        || format!("votes of {missing:?} are not as they should be: {members:?}, {due:?}");
    (!members.is_empty() && !missing.is_empty()).then(|| Violation::new("votes", evidence()))
}
