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
// Jobs that begin during the faults must have ended by then.
const _: () = assert!(JOB_TIME_MAX.as_secs() < AFTER_PEACE.as_secs());
/// Some node must accept a write within this time. It is much more than even slow seeds need: by
/// then all nodes run, are connected and have had time for an election.
pub const FIRST_WRITE: Duration = Duration::from_secs(2);
/// Within this time every node must have accepted a write and served a read, all keys must have
/// been read, and every order must be carried out. It is several times what slow seeds need.
pub const EVERYTHING: Duration = Duration::from_secs(30);

/// What a voter in doubt logs, and a node that has lost its data and asks to be added again. If
/// both come after the faults, there may rightly be no leader (`guarantees.md`, *a log in doubt*).
pub const IN_DOUBT_AND_LOST: [&str; 2] = ["may have lost the end of its log", "not added yet"];

/// How long the cluster needed for each step of its recovery, from the first request on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Healing {
    /// Counted from the end of all faults: the first acknowledged write among those that were sent
    /// after it.
    pub resumed: Option<Duration>,
    /// The first acknowledged write.
    pub first_write: Option<Duration>,
    /// The moment when every node had served.
    pub served: Option<Duration>,
    /// The moment when every order was carried out.
    pub orders: Option<Duration>,
}

impl Healing {
    /// The times from `progress`, for a cluster that got its first request at `asked`.
    pub fn new(asked: SimTime, progress: Progress, orders: Option<SimTime>) -> Self {
        let after = |at: Option<SimTime>| at.map(|at| at - asked);
        Self {
            resumed: None,
            first_write: after(progress.wrote),
            served: after(progress.served),
            orders: after(orders),
        }
    }

    /// The longer time of both for each step. A step that was never reached is ignored.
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

/// Judges the recovery of a cluster. `progress` tells how far the probe had got at the end of the
/// time limit, and `order` is what the operator had not finished then.
pub fn check(healing: Healing, progress: Progress, order: Option<&Request>) -> Vec<Violation> {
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

/// How long after `peace` the first write was acknowledged that was sent after it.
pub fn resumed(history: &History, peace: SimTime) -> Option<Duration> {
    let writes = history.operations.iter().filter(|it| !it.commands.iter().all(Command::is_read));
    let late = writes.filter(|it| it.called.at >= peace && it.replies().is_some());
    late.filter_map(|it| it.returned).map(|returned| returned.at - peace).min()
}
