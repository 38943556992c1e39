//! Quiet: a run comes to rest. Tasks that wake each other for ever use a whole processor for
//! nothing, and to clients the node seems dead.

use super::violation::Violation;

/// Judges whether the run had to be stopped.
pub fn check(is_exhausted: bool) -> Option<Violation> {
    let evidence = "the cluster does not come to rest: the run was cut short";
    is_exhausted.then(|| Violation::new("quiet", evidence))
}
