//! Detects that this node is no longer following a leader. During such an outage, watchers cannot
//! assume that the absence of events means that nothing has changed.

use std::time::Duration;

use quorate_consensus::Pace;
use quorate_replica::Replica;

/// How long the leader can be unreachable before watchers are told of an outage. A normal election
/// must not count, because etcd's Go client ends a watch permanently on a "no leader" error.
const UNREACHABLE_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct OutageDetector {
    /// The number of outages since this node started.
    count: u64,
    is_active: bool,
}

impl OutageDetector {
    /// Returns the sequence number of the ongoing outage, if there is one.
    pub(crate) fn current(&self) -> Option<u64> {
        self.is_active.then_some(self.count)
    }

    /// Returns true if an outage starts on this tick.
    pub(super) fn on_tick(&mut self, replica: &Replica, pace: Pace) -> bool {
        let is_active = replica.leader_silent_for() >= pace.outlasting_election(UNREACHABLE_MAX);
        let has_started = is_active && !self.is_active;
        self.is_active = is_active;
        self.count += u64::from(has_started);
        has_started
    }
}
