//! Tracks why a replica can't currently serve clients, and provides the error messages for those
//! cases.

use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::{Group, GroupRole, Index, NoCampaignReason, NodeId};
use quorate_env::Mono;

/// How long this node reports another member's refusal of its connection as the reason for a
/// missing leader. A refused node reconnects, and is refused again, much sooner.
const LATELY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct ServingReadinessState {
    /// Describes what this node is waiting for until it joins a cluster.
    pub(crate) waits_for: String,
    /// Why the node has closed this replica to clients, although it is a member.
    pub(crate) closed_to_clients: Option<String>,
    /// The error text for clients, and the time, of the last occasion on which another member
    /// refused this node.
    pub(crate) turned_away: Option<(String, Mono)>,
    /// The node is about to shut down.
    pub(crate) is_draining: bool,
    /// The reason why the node has stopped, or `None` while it runs.
    pub(crate) stopped: Option<String>,
    /// The last time at which this node was the leader or knew a leader.
    pub(crate) led_at: Mono,
    /// Ticks since `led_at`. As in Raft, time during which the process was paused does not count.
    pub(crate) leaderless_ticks: u32,
    /// Ticks since this node could last send commands to a leader and apply their entries.
    pub(crate) unserved_ticks: u32,
    /// This node's last log index when it last failed to receive a snapshot. Until its log grows
    /// past that index, the node cannot apply its clients' writes.
    pub(crate) log_end_at_failed_snapshot: Option<Index>,
    /// A majority is reachable, but its disks are too slow to complete an election.
    pub(crate) are_disks_stalled: bool,
    /// Ticks of the current outage in which stalled disks explained the missing leader.
    stalled_ticks: u32,
    /// Why this node starts no election, although it reaches a majority.
    held_back: Option<NoCampaignReason>,
}

impl ServingReadinessState {
    pub(crate) fn new(waits_for: String, now: Mono) -> Self {
        Self { waits_for, led_at: now, ..Self::default() }
    }

    pub(crate) fn on_tick(&mut self, group: &Group, is_linked: impl Fn(NodeId) -> bool, now: Mono) {
        // Without a reachable majority, this node cannot compare its clock and log with the others.
        // The missing majority is then the real cause, so report no other cause.
        let held_back = group.held_back().filter(|_| group.configuration().has_quorum(&is_linked));
        if std::mem::replace(&mut self.held_back, held_back) != held_back
            && let Some(cause) = held_back
        {
            tracing::warn!("{}", explain(cause));
        }
        if group.role() == GroupRole::Leader || group.leader().is_some() {
            (self.led_at, self.leaderless_ticks) = (now, 0);
        } else {
            self.leaderless_ticks = self.leaderless_ticks.saturating_add(1);
        }
    }

    /// Counts a tick in which this node could or could not use a leader. An election that only
    /// waits for stalled disks is not counted as an outage for up to `stalled_ticks_max` ticks,
    /// because clients would fare no better on another node.
    pub(crate) fn count_tick(&mut self, is_served: bool, stalled_ticks_max: u32) {
        if is_served {
            (self.unserved_ticks, self.stalled_ticks) = (0, 0);
        } else if self.are_disks_stalled && self.stalled_ticks < stalled_ticks_max {
            self.stalled_ticks += 1;
            (self.unserved_ticks, self.leaderless_ticks) = (0, 0);
        } else {
            self.unserved_ticks = self.unserved_ticks.saturating_add(1);
        }
    }

    /// Returns whether, on the last tick, a leader was missing only because stalled disks delayed
    /// the election.
    pub(crate) fn awaits_disks(&self) -> bool {
        self.stalled_ticks > 0 && self.unserved_ticks == 0
    }

    /// Explains a missing leader: another member has recently rejected this node, or this node
    /// cannot start an election. Returns `None` if a leader is known.
    pub(crate) fn refused_by_others(&self, group: Option<&Group>, now: Mono) -> Option<String> {
        if group.and_then(Group::leader).is_some() {
            return None;
        }
        let refusal = self.turned_away.as_ref().filter(|(_, at)| now.since(*at) < LATELY);
        refusal.map(|(why, _)| why.as_str()).or(self.held_back.map(explain)).map(str::to_owned)
    }
}

fn explain(cause: NoCampaignReason) -> &'static str {
    match cause {
        NoCampaignReason::InDoubt => {
            "no leader is known, and this node does not start an election because it may have \
             lost the end of its log. Start all other voters"
        }
        NoCampaignReason::MayNotLead => {
            "no leader is known, and this node does not start an election because no majority of \
             the voters has reported a wall clock close to its own. Correct the clocks, or start \
             the missing voters"
        }
    }
}

pub(crate) fn shutting_down() -> Error {
    Error::Stopped { reason: "this node is shutting down".into() }
}
