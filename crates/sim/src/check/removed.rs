//! A removed node stops by itself. It has no vote, and no member sends it anything. It must not
//! behave like a member, ask for votes (Ongaro, *Consensus*, 2014, section 4.2.3: disruptive
//! servers) or answer clients.

use super::violation::Violation;

/// Reports each removed node that still runs.
pub fn check(running: impl IntoIterator<Item = String>) -> Vec<Violation> {
    let tell = |name| Violation::new("removed", format!("{name} was removed and goes on"));
    running.into_iter().map(tell).collect()
}
