//! Tracks why a replica can't currently serve clients, and provides the error messages for those
//! cases.

use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::{Group, Index, NoCampaignReason, NodeId};
use quorate_env::Mono;

/// How long this node reports another member's refusal of its connection as the reason for a
/// missing leader. A refused node reconnects, and is refused again, much sooner.
const LATELY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Availability {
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
    /// This node's last log index when it last failed to receive a snapshot. Until its log grows
    /// past that index, the node cannot apply its clients' writes.
    pub(crate) log_end_at_failed_snapshot: Option<Index>,
    /// Why this node starts no election, although it reaches a majority.
    held_back: Option<NoCampaignReason>,
}

impl Availability {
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
        if group.leader().is_some() {
            self.led_at = now;
        }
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
