//! Checks that every element pushed to a queue is either popped exactly once or still queued. An
//! element may be missing only if a node died while it was delivering that element. Neither an
//! outage nor a disconnection excuses a loss, nor does a death that precedes the push.

use std::collections::{BTreeMap, BTreeSet};

use super::violation::Violation;
use crate::world::SimTime;

/// The outcome of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// The push was acknowledged.
    Done,
    /// The push was refused, and must not have taken effect.
    Refused,
    /// The push may have taken effect.
    Unknown,
}

/// The clients' pushes and pops. Every element is unique.
#[derive(Clone, Debug, Default)]
pub struct QueueHistory {
    /// The elements that were pushed.
    pub pushed: BTreeMap<String, PushOutcome>,
    /// The elements that clients have received from a pop.
    pub popped: Vec<String>,
    /// When each push was sent. An element without a time counts as sent before every death.
    pub sent_at: BTreeMap<String, SimTime>,
    /// For each pop that the death of its node interrupted, the time of that death.
    pub interrupted_at: Vec<SimTime>,
    /// The elements in the queues at the end.
    pub left: Vec<String>,
}

/// Checks that no element was lost, duplicated, or present without a successful push.
pub fn check(queues: &QueueHistory) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut seen = BTreeSet::new();
    for element in queues.popped.iter().chain(&queues.left) {
        let why = match queues.pushed.get(element) {
            None => "was pushed by nobody",
            Some(PushOutcome::Refused) => "was refused",
            Some(PushOutcome::Done | PushOutcome::Unknown) if !seen.insert(element) => {
                "is there twice"
            }
            Some(PushOutcome::Done | PushOutcome::Unknown) => continue,
        };
        violations.push(Violation::new("queue", format!("{element} {why}")));
    }
    let acknowledged = queues.pushed.iter().filter(|(_, pushed)| **pushed == PushOutcome::Done);
    let sent_at = |element| queues.sent_at.get(element).copied().unwrap_or(SimTime::ZERO);
    let missing: BTreeSet<_> = acknowledged
        .filter(|(element, _)| !seen.contains(element))
        .map(|(element, _)| (sent_at(element), element))
        .collect();
    let mut deaths = queues.interrupted_at.clone();
    deaths.sort_unstable();
    let mut deaths = deaths.into_iter();
    for (sent_at, element) in missing {
        if !deaths.any(|death| death >= sent_at) {
            let evidence = format!("{element} is lost, but no node died during its delivery");
            violations.push(Violation::new("queue", evidence));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(popped: &[&str], interrupted: usize, left: &[&str]) -> QueueHistory {
        let pushed =
            [("a", PushOutcome::Done), ("b", PushOutcome::Unknown), ("c", PushOutcome::Refused)];
        let owned = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
        QueueHistory {
            pushed: pushed.map(|(element, how)| (element.to_owned(), how)).into(),
            popped: owned(popped),
            sent_at: [("a".to_owned(), SimTime::from_ms(2))].into(),
            interrupted_at: vec![SimTime::from_ms(3); interrupted],
            left: owned(left),
        }
    }

    #[test]
    fn each_element_is_popped_once_or_left_unless_a_node_died_during_its_delivery() {
        for good in [queues(&["a"], 0, &[]), queues(&["b"], 0, &["a"]), queues(&[], 1, &[])] {
            assert_eq!(check(&good), []);
        }
        for bad in [
            queues(&[], 0, &[]),
            QueueHistory { interrupted_at: vec![SimTime::from_ms(1)], ..queues(&[], 0, &[]) },
            queues(&["a", "a"], 0, &[]),
            queues(&["a"], 0, &["a"]),
            queues(&["a", "c"], 0, &[]),
            queues(&["a", "d"], 0, &[]),
        ] {
            assert_eq!(check(&bad).len(), 1, "{bad:?}");
        }
    }
}
