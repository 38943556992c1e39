//! Estimates by how much commands grow the data.

use quorate_api::command::Flags;

use crate::write::entry::{Command, Part, Parts};

/// Where the parts that one client each waits for end in `bytes`, parts of our own, and which of
/// them may grow the data.
pub(crate) fn growth_in(bytes: &[u8]) -> Vec<(usize, bool)> {
    let grows = |command: &Command| command.spec.flags.has(Flags::DENYOOM);
    let mut parts = Parts::bare(bytes, Vec::new());
    let mut found = Vec::new();
    while let Ok(Some(part)) = parts.next() {
        let grows = match part {
            Part::Command(command) => grows(&command),
            Part::Transaction { commands, .. } => commands.iter().any(grows),
            // They stand before the one that is waited for.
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
