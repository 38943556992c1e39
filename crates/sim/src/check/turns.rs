//! No turn of a node's loop exceeds its budget of work ("Large commands" in
//! `docs/reference/guarantees.md`). Work takes no time in the simulator. On a real machine such a
//! turn delays heartbeats, and costs a leader its lead.

use quorate_consensus::NodeId;
use quorate_keyspace::Spent;
use quorate_node::observer::TURN_MAX;

use super::violation::Violation;

/// Judges a turn of `node` in which it has `spent` this much.
pub fn check(node: NodeId, spent: Spent) -> Option<Violation> {
    let is_over = spent.records > TURN_MAX.records || spent.excess > TURN_MAX.excess;
    is_over.then(|| Violation::new("turns", format!("node {} has {spent:?} in one turn", node.0)))
}
