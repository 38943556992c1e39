//! Checks election safety: each term has at most one leader (Ongaro and Ousterhout, *In search of
//! an understandable consensus algorithm*, 2014, figure 3).
//!
//! Election safety requires that a member votes only once per term, even across crashes, so this
//! module checks that rule (section 5.2) too.

use std::collections::BTreeMap;

use quorate_consensus::{NodeId, Term};

use super::violation::Violation;

/// The votes and leaders observed so far.
#[derive(Debug, Default)]
pub struct Elections {
    votes: BTreeMap<(NodeId, Term), NodeId>,
    leaders: BTreeMap<Term, NodeId>,
}

impl Elections {
    /// True when any node was ever elected.
    pub fn any(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// Records the vote of `node`, and reports a vote for a second candidate in the same term.
    pub fn voted(&mut self, node: NodeId, term: Term, candidate: NodeId) -> Option<Violation> {
        let first = *self.votes.entry((node, term)).or_insert(candidate);
        let evidence = || {
            format!("node {} voted for {} and {} in term {}", node.0, first.0, candidate.0, term.0)
        };
        (first != candidate).then(|| Violation::new("one vote per term", evidence()))
    }

    /// Records that `node` is the leader of `term`, and reports a second leader in that term.
    pub fn elected(&mut self, node: NodeId, term: Term) -> Option<Violation> {
        let first = *self.leaders.entry(term).or_insert(node);
        let evidence = || format!("nodes {} and {} lead in term {}", first.0, node.0, term.0);
        (first != node).then(|| Violation::new("election safety", evidence()))
    }
}
