//! Checks state machine safety (Raft, figure 3): at each index, all members apply the same entry
//! and reach the same state.
//!
//! The members' own digests of their changes are compared at every index. Because the digest alone
//! is insufficient, a hash of all records is also compared at every 16th index (at every index for
//! one seed in 20), and whenever a snapshot replaces the state.

use std::collections::BTreeMap;

use quorate_consensus::{Index, NodeId, Term};

use super::violation::Violation;

const SAFETY: &str = "state machine safety";

/// The state of a member at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// The digest of all changes.
    pub digest: u64,
    /// The hash of all records, if it was computed.
    pub content: Option<u64>,
}

/// The first member that reported its state at an index, and that state.
#[derive(Clone, Copy, Debug)]
struct FirstReport {
    node: NodeId,
    state: StateDigest,
}

/// The entries and states that the members have reported, by log index.
#[derive(Debug, Default)]
pub struct StateReports {
    terms: BTreeMap<Index, Term>,
    states: BTreeMap<Index, FirstReport>,
    /// The last index that a member has applied since it started or received a snapshot.
    applied: BTreeMap<NodeId, Index>,
    /// A fault has corrupted a value, so the states may differ. The entries must still be equal.
    pub may_diverge: bool,
}

impl StateReports {
    /// Records the state with which `node` has started, or which it has installed from a snapshot.
    pub fn stood(&mut self, node: NodeId, index: Index, state: StateDigest) -> Option<Violation> {
        self.applied.insert(node, index);
        self.compare(node, index, state)
    }

    /// `node` has applied the entry at `index`.
    pub fn applied(
        &mut self,
        node: NodeId,
        index: Index,
        term: Term,
        state: StateDigest,
    ) -> Option<Violation> {
        let last = self.applied.insert(node, index);
        if last.is_some_and(|last| last.next() != index) {
            let evidence = format!("node {} applied {index} after {last:?}", node.0);
            return Some(Violation::new(SAFETY, evidence));
        }
        self.inherited(node, index, term, state)
    }

    /// Like `applied`, for a member of a group that has forked or will fork from this group. Its
    /// node ID may equal that of a member of this group.
    pub fn inherited(
        &mut self,
        node: NodeId,
        index: Index,
        term: Term,
        state: StateDigest,
    ) -> Option<Violation> {
        let first = *self.terms.entry(index).or_insert(term);
        if first != term {
            let evidence =
                format!("entries of terms {} and {} applied at {index}", first.0, term.0);
            return Some(Violation::new(SAFETY, evidence));
        }
        self.compare(node, index, state)
    }

    /// Returns the digest at `index`, if any member has reported one.
    pub fn digest_at(&self, index: Index) -> Option<u64> {
        self.states.get(&index).map(|first| first.state.digest)
    }

    /// Compares the state of `node` at `index` with the first state reported for that index.
    pub fn compare(&mut self, node: NodeId, index: Index, state: StateDigest) -> Option<Violation> {
        let first = self.states.entry(index).or_insert(FirstReport { node, state });
        first.state.content = first.state.content.or(state.content);
        let differs = first.state.digest != state.digest
            || state.content.is_some_and(|content| first.state.content != Some(content));
        let evidence = || {
            format!(
                "at {index} node {} holds {state:x?}, but node {} {:x?}",
                node.0, first.node.0, first.state
            )
        };
        (differs && !self.may_diverge).then(|| Violation::new(SAFETY, evidence()))
    }
}
