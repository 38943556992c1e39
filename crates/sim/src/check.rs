//! Checks the properties that a simulated cluster must satisfy, with one module per property.
//!
//! Most checks read only the history of client operations. [`election`], [`log_matching`],
//! [`completeness`] and [`machine`] check Raft's invariants, using events that the members report.
//! [`whole`] checks the members' reports of disk corruption. [`lifetime`] applies only to runs
//! without clock faults. [`bootstrap`], [`following`], [`ownership`], [`removals`] and [`splits`]
//! check sharded clusters. [`tokens`] checks the command families of the swarm.
//!
//! [`witness`] and [`linearizable`] are the strongest checks. [`witness`] covers keys that are used
//! throughout the run, provided that replies reveal the order of writes. [`linearizable`] searches
//! for a valid order, and covers keys with short histories. These two imply the other history
//! checks, but the others produce more readable failures and also cover cases that these two leave
//! undecided.

pub mod bootstrap;
pub mod completeness;
pub mod durable;
pub mod election;
pub mod expiry;
pub mod following;
pub mod honest;
pub(crate) mod judgement;
pub mod lifetime;
pub mod linearizable;
pub mod live;
pub mod log_matching;
pub mod machine;
pub mod model;
pub mod monotonic;
pub mod once;
pub mod ownership;
pub mod panics;
pub mod queue;
pub mod quiet;
pub mod removals;
pub mod removed;
pub mod replies;
pub mod splits;
#[cfg(test)]
mod tests;
pub mod tokens;
pub mod turns;
pub mod versioned;
pub(crate) mod violation;
pub mod votes;
pub mod whole;
pub mod witness;
mod writers;

pub use self::judgement::CheckResult;
pub use self::violation::Violation;
use crate::history::History;

/// Runs all checks.
pub fn judge(history: &History) -> CheckResult {
    let mut judgement = linearizable::check(history);
    let witnessed = witness::check(history);
    (judgement.placed, judgement.loose) = (witnessed.placed, witnessed.loose);
    judgement.violations.extend(witnessed.violations);
    let violations = &mut judgement.violations;
    violations.extend(durable::check(history));
    violations.extend(honest::check(history));
    violations.extend(monotonic::check(history));
    violations.extend(replies::check(history));
    violations.extend(once::check(history));
    violations.extend(expiry::check(history));
    judgement
}
