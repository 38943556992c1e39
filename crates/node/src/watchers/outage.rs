//! Notices when this node has stopped following a leader. Its watchers can then no longer take
//! silence to mean that nothing has changed.

use std::time::Duration;

use quorate_consensus::Pace;
use quorate_env::Mono;
use quorate_replica::Replica;

/// How long the leader may be silent before that is an outage. An election must not count, because
/// etcd's Go client ends a watch for good when it hears "no leader".
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Outage {
    heard_at: Option<Mono>,
    /// How long the leader has been silent. It is counted in ticks, so that a pause of this process
    /// is not blamed on the leader.
    silence: Duration,
    /// The outages so far.
    count: u64,
    is_on: bool,
}

impl Outage {
    /// The number of the outage that is going on.
    pub(super) fn current(&self) -> Option<u64> {
        self.is_on.then_some(self.count)
    }

    /// True when an outage begins.
    pub(super) fn on_tick(&mut self, replica: &Replica, pace: Pace) -> bool {
        let heard_at = replica.leader_heard_at();
        let is_stuck =
            replica.is_closed_to_clients() || (!replica.is_leading() && replica.lacks_space());
        if heard_at > self.heard_at && !is_stuck {
            (self.heard_at, self.silence) = (heard_at, Duration::ZERO);
        } else {
            self.silence += pace.tick;
        }
        let is_on = self.silence >= pace.outlasting_election(SILENCE_MAX);
        let begins = !std::mem::replace(&mut self.is_on, is_on) && is_on;
        self.count += u64::from(begins);
        begins
    }
}
