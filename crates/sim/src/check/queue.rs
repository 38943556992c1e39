//! Checks that every element pushed to a queue is either popped exactly once or still queued. An
//! element may be missing only if a client does not know the result of a pop, because the client
//! disconnected or was told that the outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::violation::Violation;

/// The outcome of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// It was acknowledged.
    Done,
    /// It was refused, and must not have happened.
    Refused,
    /// It may have happened.
    Unknown,
}

/// What clients have done with queues. All elements are different.
#[derive(Clone, Debug, Default)]
pub struct Queues {
    /// The elements that were pushed.
    pub pushed: BTreeMap<String, Pushed>,
    /// The elements that clients have received from a pop.
    pub popped: Vec<String>,
    /// How many pops may have taken an element without the client's knowledge.
    pub doubtful: usize,
    /// The elements in the queues at the end.
    pub left: Vec<String>,
}

/// Checks each element.
pub fn check(queues: &Queues) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut seen = BTreeSet::new();
    for element in queues.popped.iter().chain(&queues.left) {
        let why = match queues.pushed.get(element) {
            None => "was pushed by nobody",
            Some(Pushed::Refused) => "was refused",
            Some(Pushed::Done | Pushed::Unknown) if !seen.insert(element) => "is there twice",
            Some(Pushed::Done | Pushed::Unknown) => continue,
        };
        violations.push(Violation::new("queue", format!("{element} {why}")));
    }
    let acknowledged = queues.pushed.iter().filter(|(_, pushed)| **pushed == Pushed::Done);
    let missing: Vec<_> = acknowledged
        .map(|(element, _)| element)
        .filter(|element| !seen.contains(element))
        .collect();
    if missing.len() > queues.doubtful {
        let doubtful = queues.doubtful;
        let evidence = format!("{missing:?} are lost, and {doubtful} pops are in doubt");
        violations.push(Violation::new("queue", evidence));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(popped: &[&str], doubtful: usize, left: &[&str]) -> Queues {
        let pushed = [("a", Pushed::Done), ("b", Pushed::Unknown), ("c", Pushed::Refused)];
        let owned = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
        Queues {
            pushed: pushed.map(|(element, how)| (element.to_owned(), how)).into(),
            popped: owned(popped),
            doubtful,
            left: owned(left),
        }
    }

    #[test]
    fn each_element_is_popped_once_or_left_unless_a_client_can_not_know() {
        for good in [queues(&["a"], 0, &[]), queues(&["b"], 0, &["a"]), queues(&[], 1, &[])] {
            assert_eq!(check(&good), []);
        }
        for bad in [
            queues(&[], 0, &[]),
            queues(&["a", "a"], 0, &[]),
            queues(&["a"], 0, &["a"]),
            queues(&["a", "c"], 0, &[]),
            queues(&["a", "d"], 0, &[]),
        ] {
            assert_eq!(check(&bad).len(), 1, "{bad:?}");
        }
    }
}
