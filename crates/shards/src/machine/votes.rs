//! How the members of a shard follow what the root wants: a pure function of both tables.
//!
//! A machine asks by itself to be added to a shard, as a learner, and to be removed when it is one
//! again. All else is decided here. A shard gives a vote before it takes one, so it never has fewer
//! voters than the root asks for.

use quorate_api::limits::VOTERS_MAX;
use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{AdminRequest, Caution};
use quorate_node::planted::{self, Planted};

use super::facts::Facts;

/// A member that is to leave, and has been silent for so long, does not do it by itself.
const SILENT_MS: u64 = 3000;

/// What happens to a member of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It gets a vote when it has caught up.
    Promote,
    Demote,
    Remove,
}

impl Step {
    /// An operator's request for the same. The shard refuses it if no majority would be left.
    pub(super) fn request(self, row: &MemberStatus) -> AdminRequest {
        let (member, caution) = (row.id.clone(), Caution::KeepMajority);
        match self {
            Self::Promote => AdminRequest::Promote { member },
            Self::Demote => AdminRequest::Demote { member, caution },
            Self::Remove => AdminRequest::Leave { member, caution },
        }
    }
}

/// The next change of the members of `shard`, which has these `rows`, and whom it is about.
pub(super) fn next_step<'a>(
    facts: &Facts,
    shard: ShardId,
    rows: &'a [MemberStatus],
) -> Option<(Step, &'a MemberStatus)> {
    let voters = rows.iter().filter(|row| row.voter).count();
    let has_enough = voters > facts.voters(shard).len()
        || voters == VOTERS_MAX
        || planted::is(Planted::MoveTakesVoteFirst);
    let step = |row: &MemberStatus| {
        let Some(machine) = facts.machine(&row.id) else { return Some(Step::Remove) };
        match (facts.wanted(machine, shard), row.voter, row.wish == Wish::Vote) {
            (Wanted::Voter, false, false) if voters < VOTERS_MAX => Some(Step::Promote),
            (Wanted::Voter, ..) => None,
            (_, true, _) if planted::is(Planted::ShardsKeepVotes) => None,
            (_, true, _) => has_enough.then_some(Step::Demote),
            (_, false, true) => Some(Step::Demote),
            (Wanted::Nothing, false, false) if row.silent_ms >= SILENT_MS => Some(Step::Remove),
            _ => None,
        }
    };
    let steps = rows.iter().filter_map(|row| Some((step(row)?, row)));
    // What can't cost the majority comes first, so that a refusal holds nothing else up.
    steps.min_by_key(|(_, row)| (row.voter, row.alive, row.leader))
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_api::Status;
    use quorate_api::shards::ShardMap;
    use quorate_node::shards::Layout;

    use super::*;

    /// Capitals vote. `d>a` is to replace `A`, `d+` is about to vote, and `C!` is down.
    pub(in crate::machine) fn table(text: &str) -> Vec<MemberStatus> {
        let number = |name: &str| u64::from(name.as_bytes()[0].to_ascii_lowercase());
        let row = |word: &str| {
            let voter = word.starts_with(char::is_uppercase);
            let wish = match word.split_once('>') {
                Some((_, old)) => Wish::Replaces(number(old)),
                None if voter || word.contains('+') => Wish::Vote,
                None => Wish::StaysLearner,
            };
            let (node, id, alive) = (number(word), word[..1].to_lowercase(), !word.contains('!'));
            let silent_ms = if alive { 0 } else { SILENT_MS };
            MemberStatus { node, id, voter, wish, alive, silent_ms, ..MemberStatus::default() }
        };
        text.split(' ').map(row).collect()
    }

    /// One shard, with a placement unless `placed` is empty.
    pub(in crate::machine) fn facts(root: &str, placed: &str) -> Facts {
        let names = Vec::from_iter(placed.split_whitespace().map(str::to_owned));
        let placement = if names.is_empty() { Vec::new() } else { vec![names] };
        let layout = Layout { map: ShardMap::even(1).into(), placement, ..Layout::default() };
        let root = Status { members: table(root), ..Status::default() };
        Facts { root, layout: layout.into(), ..Facts::default() }
    }

    fn step(root: &str, shard: &str) -> String {
        placed_step(root, "", shard)
    }

    fn placed_step(root: &str, placed: &str, shard: &str) -> String {
        let shard = table(shard);
        let step = next_step(&facts(root, placed), ShardId::FIRST, &shard);
        step.map(|(step, row)| format!("{step:?} {}", row.id)).unwrap_or_default()
    }

    #[test]
    fn a_shard_gives_and_takes_the_votes_that_the_root_does() {
        assert_eq!(step("A B C d", "A B C d"), "");
        assert_eq!(step("A B C d+", "A B C d"), "", "a spare, or a machine that is catching up");
        assert_eq!(step("A B C D", "A B C d"), "Promote d");
        assert_eq!(step("A B C D", "A B C d+"), "");
        assert_eq!(step("A B c", "A B C"), "Demote c");
        assert_eq!(step("A B c", "A B c+"), "Demote c");
        assert_eq!(step("A B", "A B c"), "Remove c");
    }

    #[test]
    fn a_voter_keeps_its_vote_until_its_successor_has_one() {
        for root in ["A B C d>c", "A B c+ D"] {
            assert_eq!(step(root, "A B C"), "");
            assert_eq!(step(root, "A B C d"), "Promote d");
            assert_eq!(step(root, "A B C d+"), "");
            assert_eq!(step(root, "A B C D"), "Demote c");
        }
        assert_eq!(step("A B C D E F G h>a", "A B C D E F G h"), "Demote a", "no vote is free");
    }

    #[test]
    fn a_step_that_may_be_refused_comes_last() {
        assert_eq!(step("A D", "A B C! d"), "Promote d");
        assert_eq!(step("A", "A B C!"), "Remove c");
    }

    #[test]
    fn with_a_placement_only_that_counts_and_a_member_that_answers_leaves_by_itself() {
        let step = |shard| placed_step("A B C d+", "b c d", shard);
        assert_eq!(step("A B C"), "");
        assert_eq!(step("A B C d"), "Promote d");
        assert_eq!(step("A B C D"), "Demote a");
        assert_eq!(step("a B C D"), "");
        assert_eq!(step("a! B C D"), "Remove a");
        assert_eq!(placed_step("a B C D", "b c d", "a! B C D"), "", "a replica for reads");
    }
}
