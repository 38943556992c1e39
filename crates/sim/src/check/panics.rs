//! Checks that no node panics. A node that cannot continue safely must report the reason and stop
//! ("Damage" in `docs/start/guarantees.md`), so a panic means that the node reached an
//! unforeseen state.

use super::violation::Violation;
use crate::world::ExitReason;

/// Reports a violation if the process of node `name` ended with a panic.
pub fn check(name: &str, ending: &ExitReason) -> Option<Violation> {
    let ExitReason::Panicked(message) = ending else { return None };
    Some(Violation::new("no panic", format!("{name} panicked: {message}")))
}
