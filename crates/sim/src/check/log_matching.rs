//! Checks log matching (Raft, figure 3): if two entries have the same index and term, they have the
//! same content, and so do all preceding entries.
//!
//! The check compares the content and the term of the previous entry. The equality of all preceding
//! entries follows by induction.

use std::collections::BTreeMap;

use quorate_consensus::observer::AppendedEntry;
use quorate_consensus::{Index, Term};

use super::violation::Violation;

/// Maps the index and term of each appended entry to the previous entry's term, if known, and a
/// checksum.
#[derive(Debug, Default)]
pub struct AppendedEntries {
    entries: BTreeMap<(Index, Term), (Option<Term>, u32)>,
}

impl AppendedEntries {
    /// Records an appended entry, and reports a different entry with the same index and term.
    pub fn appended(&mut self, entry: AppendedEntry) -> Option<Violation> {
        let AppendedEntry { index, term, before, print } = entry;
        let known = self.entries.entry((index, term)).or_insert((before, print));
        known.0 = known.0.or(before);
        let differs = known.1 != print || before.is_some_and(|before| known.0 != Some(before));
        let evidence =
            || format!("two entries at {index} of term {}: {known:?}, {entry:?}", term.0);
        differs.then(|| Violation::new("log matching", evidence()))
    }
}
