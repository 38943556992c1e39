//! Checks that no event loop iteration exceeds its work budget ("Large commands" in
//! `docs/start/guarantees.md`).
//!
//! Computation takes no time in the simulator. On a real host, a long iteration delays heartbeats
//! and can make a leader lose leadership.

use quorate_consensus::NodeId;
use quorate_keyspace::WorkUnits;
use quorate_node::observer::TURN_MAX;

use super::violation::Violation;

/// Checks that the work `spent` by `node` in one event loop iteration is within the budget.
pub fn check(node: NodeId, spent: WorkUnits) -> Option<Violation> {
    let is_over = spent.records > TURN_MAX.records || spent.excess > TURN_MAX.excess;
    is_over.then(|| Violation::new("turns", format!("node {} has {spent:?} in one turn", node.0)))
}
