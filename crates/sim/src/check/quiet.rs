//! Checks that a run has no busy loop. Tasks that wake each other forever waste a whole CPU and
//! make the node unresponsive to clients.

use super::violation::Violation;

/// Reports a violation if the run was cut short because the cluster never became idle.
pub fn check(is_exhausted: bool) -> Option<Violation> {
    let evidence = "the cluster does not come to rest: the run was cut short";
    is_exhausted.then(|| Violation::new("quiet", evidence))
}
