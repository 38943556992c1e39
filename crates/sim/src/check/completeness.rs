//! Checks leader completeness (Raft, figure 3): an entry that was committed in a term is in the log
//! of every leader of a later term.

use std::collections::BTreeMap;

use quorate_consensus::{Index, NodeId, Term};

use super::violation::Violation;

/// The entries that are known to be committed because a member has applied them. Each index maps to
/// the entry's term and the earliest term in which the entry was known to be committed. The terms
/// can differ, because a later leader may commit an older leader's entry. A leader of a term
/// between the two, elected by late votes, need not have the entry.
#[derive(Debug, Default)]
pub struct CommittedLog {
    entries: BTreeMap<Index, (Term, Term)>,
}

impl CommittedLog {
    /// Records that a member whose current term is `known_in` has applied the entry at `index`.
    pub fn applied(&mut self, index: Index, term: Term, known_in: Term) {
        let known = self.entries.entry(index).or_insert((term, known_in));
        known.1 = known.1.min(known_in);
    }

    /// Checks the log of `node`, the leader of `term`. If its entry at the highest committed index
    /// is correct, log matching implies that all earlier entries are correct. If it has no term for
    /// an index, the entry is either in its snapshot or missing at the end of its log.
    pub fn elected(
        &self,
        node: NodeId,
        term: Term,
        term_at: &dyn Fn(Index) -> Option<Term>,
    ) -> Option<Violation> {
        let mut entries = self.entries.iter().rev();
        let (index, (of, _)) = entries.find(|(_, (_, known_in))| *known_in < term)?;
        let found = term_at(*index);
        let lacks = found.map_or_else(|| term_at(index.next()).is_none(), |found| found != *of);
        let evidence = || {
            let (node, term, of) = (node.0, term.0, of.0);
            format!(
                "node {node} leads in term {term} without entry {index} of term {of}: {found:?}"
            )
        };
        lacks.then(|| Violation::new("leader completeness", evidence()))
    }
}
