//! Reads Quorate's counters to compute batch sizes: how many operations share one log entry or one
//! round of linearizable reads.

use crate::case::Workload;
use crate::fleet::Cluster;
use crate::http;
use crate::json;

/// The counters of a whole cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counters {
    /// The highest entry count of any node. Only leaders create entries, but every node counts the
    /// entries that it applies.
    entries: u64,
    read_rounds: u64,
}

/// Reads the counters, or returns `None` for servers that have none.
pub(crate) fn read(fleet: &Cluster) -> Option<Counters> {
    if !fleet.kind.is_quorate() {
        return None;
    }
    let mut sum = Counters { entries: 0, read_rounds: 0 };
    for node in &fleet.nodes {
        let (_, body) = http::get(node.port, "/v1/node").ok()?;
        sum.entries = sum.entries.max(json::number(&body, "entries")?);
        sum.read_rounds += json::number(&body, "read_rounds")?;
    }
    Some(sum)
}

impl Counters {
    /// Operations per batch since `earlier`.
    pub(crate) fn batch(&self, earlier: &Self, work: Workload, operations: u64) -> Option<f64> {
        let batches = if work.writes() {
            self.entries.saturating_sub(earlier.entries)
        } else {
            self.read_rounds.saturating_sub(earlier.read_rounds)
        };
        if batches == 0 { None } else { Some(operations as f64 / batches as f64) }
    }
}
