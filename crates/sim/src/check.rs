//! The checks: one file per property. Most of them look only at the clients' history. [`election`],
//! [`log_matching`], [`completeness`] and [`machine`] judge how the promises are kept; for that,
//! members report what they do. [`whole`] looks at what members report about their disks.
//! [`lifetime`] needs a run in which all clocks were right. [`bootstrap`], [`following`],
//! [`ownership`], [`removals`] and [`splits`] are about shards.
//!
//! [`witness`] and [`linearizable`] are the strongest. The first judges keys that live as long as
//! the run, when replies contain a place in the order of writes. The second searches for an order,
//! for keys with short histories. These two imply the others. But the others are easier to read
//! when they fail, and they also check what these two must leave undecided.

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
pub mod turns;
pub mod versioned;
pub(crate) mod violation;
pub mod votes;
pub mod whole;
pub mod witness;
mod writers;

pub use self::judgement::Judgement;
pub use self::violation::Violation;
use crate::history::History;

/// Runs all checks.
pub fn judge(history: &History) -> Judgement {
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
