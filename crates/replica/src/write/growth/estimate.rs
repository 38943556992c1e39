//! Finds the writes of a batch that may grow the data.

use crate::entry::{Command, Part, Parts};

/// For each client's part in `bytes`, which this node has encoded: its end, and whether it may grow
/// the data.
pub(crate) fn growth_in(bytes: &[u8]) -> Vec<(usize, bool)> {
    let grows = |command: &Command| command.spec.needs_free_space();
    let mut parts = Parts::bare(bytes, Vec::new());
    let mut found = Vec::new();
    while let Ok(Some(part)) = parts.next() {
        let grows = match part {
            Part::Command(command) => grows(&command),
            Part::Transaction { commands, .. } => commands.iter().any(grows),
            // These belong to the part that follows them.
            Part::Once { .. }
            | Part::Origin { .. }
            | Part::Housekeep { .. }
            | Part::Attempt { .. } => continue,
            Part::Tried { commands, .. } => commands.iter().any(grows),
        };
        found.push((parts.position(), grows));
    }
    found
}
