//! Tracks the expected members and voters during a torture test, based only on the responses that
//! the operators received.

use super::operator::{Operation, OperationResult};
use crate::cluster::Status;

/// A node's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// Not started yet.
    Spare,
    /// Started, and about to join.
    Enlisted,
    Member,
    /// An operator is removing or replacing the node.
    Leaving,
    /// The node has been replaced. Its vote may be needed until all members know that, so it keeps
    /// running until it learns of its removal.
    Succeeded,
    /// The node has been removed, and the cluster does not depend on it.
    Gone,
}

/// Whether a member is a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VoterStatus {
    Given,
    Taken,
    /// An operation had an unknown outcome, and may take effect at any time.
    InDoubt,
}

#[derive(Clone, Debug)]
struct Entry {
    name: String,
    part: MemberState,
    vote: VoterStatus,
    /// An operator is promoting or demoting the node.
    moving: bool,
    /// The node's host in the virtual network.
    host: usize,
    /// The node has exited and reported its removal.
    knows: bool,
    /// Another node has taken over this node's address.
    evicted: bool,
}

/// The expected state of every node, by index.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpectedMembers(Vec<Entry>);

impl ExpectedMembers {
    pub(super) fn add(&mut self, name: &str, part: MemberState) {
        let host = self.0.len();
        let (name, vote) = (name.to_owned(), VoterStatus::Given);
        self.0.push(Entry { name, part, vote, moving: false, host, knows: false, evicted: false });
    }

    fn with(&self, fits: impl Fn(&Entry) -> bool) -> Vec<usize> {
        (0..self.0.len()).filter(|&node| fits(&self.0[node])).collect()
    }

    pub(super) fn host(&self, node: usize) -> usize {
        self.0[node].host
    }

    pub(super) fn spare(&self) -> Option<usize> {
        self.with(|entry| entry.part == MemberState::Spare).first().copied()
    }

    /// The members that no operator is removing or replacing.
    pub(super) fn members(&self) -> Vec<usize> {
        self.with(|entry| entry.part == MemberState::Member)
    }

    /// The members that no operation in progress affects.
    pub(super) fn at_rest(&self) -> Vec<usize> {
        self.with(|entry| entry.part == MemberState::Member && !entry.moving)
    }

    /// Counts the members, including nodes that are joining or leaving.
    pub(super) fn crowd(&self) -> usize {
        self.with(|entry| {
            matches!(entry.part, MemberState::Enlisted | MemberState::Member | MemberState::Leaving)
        })
        .len()
    }

    /// The nodes that should be running, which are the targets of process and network faults.
    pub(super) fn live(&self) -> Vec<usize> {
        self.with(|entry| {
            !matches!(entry.part, MemberState::Spare | MemberState::Gone) && !entry.knows
        })
    }

    /// The nodes to which operators may send requests.
    pub(super) fn staff(&self) -> Vec<usize> {
        self.with(|entry| matches!(entry.part, MemberState::Member | MemberState::Leaving))
    }

    /// The members that are certainly voters, and that no operation in progress affects.
    pub(super) fn voters(&self) -> Vec<usize> {
        let votes = |entry: &Entry| entry.vote == VoterStatus::Given && !entry.moving;
        self.with(|entry| entry.part == MemberState::Member && votes(entry))
    }

    /// The members that may be learners, and that no operation in progress affects.
    pub(super) fn learners(&self) -> Vec<usize> {
        let perhaps = |entry: &Entry| entry.vote != VoterStatus::Given && !entry.moving;
        self.with(|entry| entry.part == MemberState::Member && perhaps(entry))
    }

    /// The former members whose address has not been reused.
    pub(super) fn former(&self) -> Vec<usize> {
        let former =
            |entry: &Entry| matches!(entry.part, MemberState::Succeeded | MemberState::Gone);
        self.with(|entry| former(entry) && !entry.evicted)
    }

    /// The nodes that must not be running at the end of the test.
    pub(super) fn outsiders(&self) -> Vec<usize> {
        self.with(|entry| matches!(entry.part, MemberState::Succeeded | MemberState::Gone))
    }

    /// Returns a permanently stopped node whose address can be reused.
    pub(super) fn vacancy(&self) -> Option<usize> {
        let is_free = |entry: &Entry| {
            let stopped = entry.part == MemberState::Gone
                || entry.part == MemberState::Succeeded && entry.knows;
            stopped && !entry.evicted
        };
        self.with(is_free).first().copied()
    }

    pub(super) fn enlist(&mut self, node: usize) {
        self.0[node].part = MemberState::Enlisted;
    }

    /// Records that `node` has taken over the address of `old`.
    pub(super) fn evict(&mut self, old: usize, node: usize) {
        self.0[old].evicted = true;
        self.0[node].host = self.0[old].host;
    }

    /// Records the start of an operation. The affected node's state is uncertain until the
    /// operation ends.
    pub(super) fn ordered(&mut self, order: Operation) {
        match order {
            Operation::Remove(node) | Operation::Replace { old: node, .. } => {
                self.0[node].part = MemberState::Leaving;
            }
            Operation::Demote(node) | Operation::Promote(node) => self.0[node].moving = true,
            Operation::Await(_) | Operation::Add(_) | Operation::Transfer(_) => {}
        }
    }

    /// Records the outcome of an operation.
    pub(super) fn learn(&mut self, order: Operation, verdict: OperationResult) {
        let came_about = verdict == OperationResult::Done;
        match order {
            Operation::Await(node) | Operation::Add(node) => {
                self.0[node].part = MemberState::Member;
            }
            Operation::Replace { old, new } => {
                self.0[new].part = MemberState::Member;
                self.0[old].part =
                    if came_about { MemberState::Succeeded } else { MemberState::Member };
                if !came_about {
                    // The old member was not a voter, or the new node has become an additional
                    // voter.
                    (self.0[old].vote, self.0[new].vote) =
                        (VoterStatus::InDoubt, VoterStatus::InDoubt);
                }
            }
            Operation::Remove(node) => {
                self.0[node].part =
                    if came_about { MemberState::Gone } else { MemberState::Member };
            }
            Operation::Demote(node) => self.move_vote(node, verdict, VoterStatus::Taken),
            Operation::Promote(node) => self.move_vote(node, verdict, VoterStatus::Given),
            Operation::Transfer(_) => {}
        }
    }

    fn move_vote(&mut self, node: usize, verdict: OperationResult, vote: VoterStatus) {
        self.0[node].moving = false;
        let now = &mut self.0[node].vote;
        match verdict {
            OperationResult::InDoubt => *now = VoterStatus::InDoubt,
            // An earlier operation with an unknown outcome may still take effect.
            OperationResult::Done if *now != VoterStatus::InDoubt => *now = vote,
            OperationResult::Done | OperationResult::Refused | OperationResult::Beside => {}
        }
    }

    /// Records that a node has exited and reported its removal. Returns a violation if no operator
    /// removed the node.
    pub(super) fn was_told(&mut self, node: usize) -> Option<String> {
        let entry = &mut self.0[node];
        entry.knows = true;
        let may =
            matches!(entry.part, MemberState::Leaving | MemberState::Succeeded | MemberState::Gone);
        (!may)
            .then(|| format!("{} was not removed and says so: it is {:?}", entry.name, entry.part))
    }

    /// Returns a violation for each current member that has reported its own removal.
    pub(super) fn violations(&self) -> Vec<String> {
        let wrong = |entry: &&Entry| entry.knows && entry.part == MemberState::Member;
        let tell =
            |entry: &Entry| format!("{} was told that it was removed, and it was not", entry.name);
        self.0.iter().filter(wrong).map(tell).collect()
    }

    /// Checks that the member list in `status` matches the expected final membership.
    pub(super) fn check(&self, status: &Status) -> Result<(), String> {
        let of = |nodes: Vec<usize>| -> Vec<&str> {
            nodes.into_iter().map(|node| self.0[node].name.as_str()).collect()
        };
        let (mut found, mut expected) = (status.names(), of(self.members()));
        found.sort();
        expected.sort_unstable();
        if found != expected {
            return Err(format!("it knows {found:?} as members, not {expected:?}"));
        }
        let voters = status.voters();
        let votes = |name: &str| voters.iter().any(|voter| voter == name);
        if let Some(name) = of(self.voters()).into_iter().find(|name| !votes(name)) {
            return Err(format!("{name} has no vote"));
        }
        let taken = self
            .with(|entry| entry.part == MemberState::Member && entry.vote == VoterStatus::Taken);
        match of(taken).into_iter().find(|name| votes(name)) {
            Some(name) => Err(format!("{name} has the vote that it gave up")),
            None => Ok(()),
        }
    }
}

mod tests {
    use serde_json::json;

    use super::*;

    fn of_three() -> ExpectedMembers {
        let mut roster = ExpectedMembers::default();
        ["n1", "n2", "n3"].iter().for_each(|name| roster.add(name, MemberState::Member));
        roster
    }

    /// Builds a status from member names and their voter flags.
    fn said(members: &[(&str, bool)]) -> Status {
        let rows = members.iter().map(|(name, voter)| json!({ "id": name, "voter": voter }));
        json!({ "members": rows.collect::<Vec<_>>() }).into()
    }

    const ALL: &[(&str, bool)] = &[("n1", true), ("n2", true), ("n3", true)];

    #[test]
    fn members_must_match_the_acknowledged_operations() {
        let mut roster = of_three();
        assert_eq!(roster.check(&said(ALL)), Ok(()));
        roster.check(&said(&ALL[..2])).unwrap_err();
        roster.ordered(Operation::Remove(2));
        roster.learn(Operation::Remove(2), OperationResult::Refused);
        assert_eq!(roster.check(&said(ALL)), Ok(()));
        roster.learn(Operation::Remove(2), OperationResult::Done);
        roster.check(&said(ALL)).unwrap_err();
        assert_eq!(roster.check(&said(&ALL[..2])), Ok(()));
    }

    #[test]
    fn voters_must_match_the_acknowledged_operations_unless_an_outcome_was_unknown() {
        let without = [ALL[0], ("n2", false), ALL[2]];
        let mut roster = of_three();
        roster.check(&said(&without)).unwrap_err();
        roster.learn(Operation::Demote(1), OperationResult::Done);
        roster.check(&said(ALL)).unwrap_err();
        assert_eq!(roster.check(&said(&without)), Ok(()));
        for verdict in [OperationResult::InDoubt, OperationResult::Done] {
            roster.learn(Operation::Promote(1), verdict);
            assert_eq!(roster.check(&said(ALL)), Ok(()));
            assert_eq!(roster.check(&said(&without)), Ok(()));
        }
    }

    #[test]
    fn only_a_node_that_is_being_removed_may_report_its_removal() {
        let mut roster = of_three();
        roster.ordered(Operation::Remove(0));
        assert_eq!(roster.was_told(0), None);
        assert!(roster.violations().is_empty());
        assert!(roster.was_told(1).is_some());
        // The removal turns out to have been rejected.
        roster.learn(Operation::Remove(0), OperationResult::Refused);
        assert_eq!(roster.violations().len(), 2);
    }
}
