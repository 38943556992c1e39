//! Checks that a removed node stops automatically.
//!
//! A removed node has no vote and receives no more messages from the members. It must not act as a
//! member, serve clients or request votes (Ongaro, *Consensus*, 2014, section 4.2.3, on disruptive
//! servers).

use super::violation::Violation;

/// Reports each removed node that still runs.
pub fn check(running: impl IntoIterator<Item = String>) -> Vec<Violation> {
    let tell = |name| Violation::new("removed", format!("{name} was removed and goes on"));
    running.into_iter().map(tell).collect()
}
