//! Checks liveness: after all faults have ended, every node serves clients again and every
//! administrative operation completes.
//!
//! No finite run can disprove that something happens *eventually* (Alpern and Schneider, *Defining
//! liveness*, 1985), so the check sets a time limit. The limit starts after the delay
//! [`AFTER_PEACE`], which lets the remaining effects of the faults, such as lost connections and
//! waiting clients, subside.

use std::time::Duration;

use super::violation::Violation;
use crate::client::operator::Request;
use crate::client::probe::Progress;
use crate::history::{Command, History};
use crate::world::SimTime;
use crate::world::tasks::JOB_TIME_MAX;

/// The time between the end of all faults and the first request to the cluster.
pub const AFTER_PEACE: Duration = Duration::from_secs(8);
// Background jobs that start during the faults must finish before the first request.
const _: () = assert!(JOB_TIME_MAX.as_secs() < AFTER_PEACE.as_secs());
/// The time limit for the first successful write. It is much longer than even slow seeds need,
/// because all nodes are already running and connected, and have had time for an election.
pub const FIRST_WRITE: Duration = Duration::from_secs(2);
/// The time limit for full recovery: every node has accepted a write and served a read, all keys
/// have been read, and every operator request has completed. It is several times what slow seeds
/// need.
pub const EVERYTHING: Duration = Duration::from_secs(30);

/// The log messages of a voter whose log is in doubt, and of a node that has lost its data and asks
/// to rejoin. If both appear after the faults, the cluster may legitimately have no leader
/// (`guarantees.md`, *a log in doubt*).
pub const IN_DOUBT_AND_LOST: [&str; 2] = ["may have lost the end of its log", "not added yet"];

/// The beginning of the error of a node whose state differs from another member's.
pub const DISPUTED: &str = "CLUSTERDOWN nothing was changed: this node's state differs";
/// The log message of a leader whose state differs from another member's. The member that needs the
/// leader's snapshot then cannot determine which state is correct, and an operator must decide
/// (`guarantees.md`, *Diverged replicas*).
pub const SNAPSHOT_REFUSED: &str = "the leader refuses to send a snapshot";

/// How long the cluster needed for each step of its recovery, from the first request on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryTimes {
    /// The time from the end of all faults until a write sent after that point was acknowledged.
    pub resumed: Option<Duration>,
    /// The time until the probe's first write was acknowledged.
    pub first_write: Option<Duration>,
    /// The time until every node had served a write and a read.
    pub served: Option<Duration>,
    /// The time until every operator request had completed.
    pub orders: Option<Duration>,
}

impl RecoveryTimes {
    /// Computes the recovery times from `progress`, relative to the first request at `asked`.
    pub fn new(asked: SimTime, progress: Progress, orders: Option<SimTime>) -> Self {
        let after = |at: Option<SimTime>| at.map(|at| at - asked);
        Self {
            resumed: None,
            first_write: after(progress.wrote),
            served: after(progress.served),
            orders: after(orders),
        }
    }

    /// Returns the longer of the two times for each step, ignoring steps that were never reached.
    #[must_use]
    pub fn slower(self, other: Self) -> Self {
        Self {
            resumed: self.resumed.max(other.resumed),
            first_write: self.first_write.max(other.first_write),
            served: self.served.max(other.served),
            orders: self.orders.max(other.orders),
        }
    }
}

/// Checks that the cluster recovered in time. `progress` is the probe's state when the time limit
/// ended, and `order` is the operator request that was still unfinished.
pub fn check(
    healing: RecoveryTimes,
    progress: Progress,
    order: Option<&Request>,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut tell = |evidence: String| violations.push(Violation::new("live", evidence));
    match healing.first_write {
        Some(first) if first <= FIRST_WRITE => {}
        Some(first) => tell(format!("the first write took {first:?}, {FIRST_WRITE:?} are allowed")),
        None => tell(format!("no write was taken for {EVERYTHING:?}")),
    }
    if let Some(order) = order {
        tell(format!("an operator's order is not carried out within {EVERYTHING:?}: {order:?}"));
    }
    if !progress.done && order.is_none() {
        tell(format!("after {EVERYTHING:?} the probe is at {progress:?}"));
    }
    violations
}

/// Returns the time from `peace` until the first acknowledgement of a write sent after `peace`.
pub fn resumed(history: &History, peace: SimTime) -> Option<Duration> {
    let writes = history.operations.iter().filter(|it| !it.commands.iter().all(Command::is_read));
    let late = writes.filter(|it| it.called.at >= peace && it.replies().is_some());
    late.filter_map(|it| it.returned).map(|returned| returned.at - peace).min()
}
