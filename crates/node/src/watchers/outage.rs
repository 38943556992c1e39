//! Detects that this node is no longer following a leader. During such an outage, watchers cannot
//! assume that the absence of events means that nothing has changed.

use std::time::Duration;

use quorate_consensus::Pace;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::disk_state::DiskState;

/// How long the leader can be unreachable before watchers are told of an outage. A normal election
/// must not count, because etcd's Go client ends a watch permanently on a "no leader" error.
const UNREACHABLE_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Outage {
    last_contact: Option<Mono>,
    /// How long this node has been without contact with a leader. The time is accumulated per tick,
    /// so that a pause of this process is not blamed on the leader.
    unreachable_for: Duration,
    /// The number of outages since this node started.
    count: u64,
    is_active: bool,
}

impl Outage {
    /// Returns the sequence number of the ongoing outage, if there is one.
    pub(super) fn current(&self) -> Option<u64> {
        self.is_active.then_some(self.count)
    }

    /// Updates the time without leader contact. Returns true if an outage starts on this tick.
    pub(super) fn on_tick(&mut self, replica: &Replica, pace: Pace) -> bool {
        let last_contact = replica.leader_heard_at();
        let is_stuck = replica.is_closed_to_clients()
            || (!replica.is_leading() && replica.disk_state() >= DiskState::Full);
        if last_contact > self.last_contact && !is_stuck {
            self.last_contact = last_contact;
            self.unreachable_for = Duration::ZERO;
        } else {
            self.unreachable_for += pace.tick;
        }
        let is_active = self.unreachable_for >= pace.outlasting_election(UNREACHABLE_MAX);
        let has_started = is_active && !self.is_active;
        self.is_active = is_active;
        self.count += u64::from(has_started);
        has_started
    }
}
