//! How the members of a shard follow those of the root: a pure function of both tables.
//!
//! A machine asks to be added to each shard by itself, as a learner. All else is decided here. A
//! shard gives a vote before it takes one, so it never has fewer voters than the root asks for.

use quorate_api::limits::VOTERS_MAX;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{AdminRequest, Caution};
use quorate_node::planted::{self, Planted};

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

/// True if `machine` should vote in the shards. In a replacement they go first, because the old
/// machine's process ends with the root's step.
fn should_vote(root: &[MemberStatus], machine: &MemberStatus) -> bool {
    let is_replaced = root.iter().any(|it| it.wish == Wish::Replaces(machine.node));
    let replaces = root.iter().any(|it| it.voter && machine.wish == Wish::Replaces(it.node));
    (machine.voter || replaces) && !is_replaced
}

/// True unless all shards can do without `machine`. `voters` has those of each shard, if known.
pub(super) fn is_needed(
    root: &[MemberStatus],
    machine: &MemberStatus,
    voters: &[Option<&[String]>],
) -> bool {
    should_vote(root, machine)
        || voters.iter().any(|names| names.is_none_or(|names| names.contains(&machine.id)))
}

/// The next change of the members of `shard`, and whom it is about.
pub(super) fn next_step<'a>(
    root: &[MemberStatus],
    shard: &'a [MemberStatus],
) -> Option<(Step, &'a MemberStatus)> {
    let wanted = root.iter().filter(|machine| should_vote(root, machine)).count();
    let voters = shard.iter().filter(|row| row.voter).count();
    let step = |row: &MemberStatus| {
        let Some(machine) = root.iter().find(|machine| machine.id == row.id) else {
            return Some(Step::Remove);
        };
        match (should_vote(root, machine), row.voter, row.wish == Wish::Vote) {
            (true, false, false) if voters < VOTERS_MAX => Some(Step::Promote),
            (false, true, _) if planted::is(Planted::ShardsKeepVotes) => None,
            (false, true, _) if voters > wanted || voters == VOTERS_MAX => Some(Step::Demote),
            (false, false, true) => Some(Step::Demote),
            _ => None,
        }
    };
    let steps = shard.iter().filter_map(|row| Some((step(row)?, row)));
    // What can't cost the majority comes first, so that a refusal holds nothing else up.
    steps.min_by_key(|(_, row)| (row.voter, row.alive, row.leader))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Capitals vote. `d>a` is to replace `A`, `d+` is about to vote, and `C!` is down.
    fn table(text: &str) -> Vec<MemberStatus> {
        let number = |name: &str| u64::from(name.as_bytes()[0].to_ascii_lowercase());
        let row = |word: &str| {
            let voter = word.starts_with(char::is_uppercase);
            let wish = match word.split_once('>') {
                Some((_, old)) => Wish::Replaces(number(old)),
                None if voter || word.contains('+') => Wish::Vote,
                None => Wish::StaysLearner,
            };
            let (node, id, alive) = (number(word), word[..1].to_lowercase(), !word.contains('!'));
            MemberStatus { node, id, voter, wish, alive, ..MemberStatus::default() }
        };
        text.split(' ').map(row).collect()
    }

    fn step(root: &str, shard: &str) -> String {
        let shard = table(shard);
        let step = next_step(&table(root), &shard);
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
    fn a_machine_is_needed_until_it_is_known_to_vote_in_no_shard() {
        let (root, a, both) = (table("A b"), ["a".to_owned()], ["a".to_owned(), "b".to_owned()]);
        let needs = |at: usize, second| is_needed(&root, &root[at], &[Some(&a[..]), second]);
        assert!(needs(0, Some(&a[..])) && needs(1, Some(&both[..])) && needs(1, None));
        assert!(!needs(1, Some(&a[..])));
    }
}
