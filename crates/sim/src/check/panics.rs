//! No panic: a node that can't go on gives the reason and stops (`faults.md`, *Fatal
//! errors*). A panic means that it has reached a state which nobody has thought of.

use super::violation::Violation;
use crate::world::Ending;

/// Judges how the process of the node `name` has ended.
pub fn check(name: &str, ending: &Ending) -> Option<Violation> {
    let Ending::Panicked(message) = ending else { return None };
    Some(Violation::new("no panic", format!("{name} panicked: {message}")))
}
