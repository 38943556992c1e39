//! Times outages. Time is counted in ticks, as in Raft, so that a pause of this process is not
//! mistaken for an outage.

use quorate_consensus::Pace;
use quorate_env::Mono;

use super::{OutageCause, ServiceState};

/// How many election timeouts a change of leaders may take: two until a split vote is repeated, and
/// one for the vote itself.
const CHANGE_TIMEOUTS: u32 = 3;

/// This node's relation to the leader on one tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderContact {
    /// This node is the leader, or is connected to the leader.
    Connected,
    /// A leader is known, but this node cannot serve clients through it.
    Disconnected,
    Leaderless,
}

#[derive(Debug, Default)]
pub(crate) struct OutageClock {
    /// Ticks since this node last knew a leader.
    leaderless: u32,
    /// Ticks since this node was last connected to a leader.
    disconnected: u32,
    /// The ticks without a leader that were not counted as an outage, because the election was only
    /// waiting for stalled disks.
    excused: u32,
    /// A majority is reachable, but its disks are too slow to complete an election.
    pub(crate) are_disks_stalled: bool,
    /// When this node last received a message from a leader whose entries it could apply.
    heard_at: Option<Mono>,
    /// Ticks since `heard_at`.
    pub(super) silent: u32,
}

impl OutageClock {
    /// Counts one tick. An election that only waits for stalled disks is not an outage for up to
    /// `excused_max` ticks, because clients would fare no better on another node.
    pub(crate) fn on_tick(&mut self, contact: LeaderContact, excused_max: u32) {
        if contact == LeaderContact::Connected {
            (self.leaderless, self.disconnected, self.excused) = (0, 0, 0);
        } else if self.are_disks_stalled && self.excused < excused_max {
            (self.leaderless, self.disconnected) = (0, 0);
            self.excused += 1;
        } else {
            self.disconnected = self.disconnected.saturating_add(1);
            let is_leaderless = contact == LeaderContact::Leaderless;
            self.leaderless = if is_leaderless { self.leaderless.saturating_add(1) } else { 0 };
        }
    }

    /// Counts one tick of silence, unless `heard_at` shows a new message from the leader.
    pub(crate) fn count_silence(&mut self, heard_at: Option<Mono>) {
        if heard_at > self.heard_at {
            (self.heard_at, self.silent) = (heard_at, 0);
        } else {
            self.silent = self.silent.saturating_add(1);
        }
    }

    /// Returns for how many ticks this node has been cut off, that is, without a leader for longer
    /// than an election takes. Returns `None` if the node is not cut off.
    pub(crate) fn cut_off_ticks(&self, pace: Pace) -> Option<u32> {
        self.disconnected.checked_sub(change_ticks(pace))
    }

    /// Returns the state of a node that is not connected to a leader.
    pub(crate) fn state(&self, contact: LeaderContact, pace: Pace) -> ServiceState {
        if contact == LeaderContact::Leaderless && self.leaderless >= change_ticks(pace) {
            ServiceState::Unavailable(OutageCause::NoLeader)
        } else if self.cut_off_ticks(pace).is_some() {
            ServiceState::Unavailable(OutageCause::LeaderUnreachable)
        } else {
            ServiceState::Delayed
        }
    }
}

fn change_ticks(pace: Pace) -> u32 {
    pace.election_ticks.saturating_mul(CHANGE_TIMEOUTS)
}
