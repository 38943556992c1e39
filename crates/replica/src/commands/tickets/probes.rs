//! Confirms that a blocked client is still connected before the leader pops an element for it.
//!
//! The leader sends a *probe* to the client's node after it has built the unproposed entry (the
//! *draft*). An answer therefore proves that the client was connected after every push that
//! precedes the retry of its command. The leader's own clients are confirmed without a message.
//!
//! All writes wait while a draft waits for answers, so a draft only waits for nodes that answer
//! about as fast as an entry commits. Otherwise the push is proposed alone, the element is
//! reserved, and the retry follows in a later entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;

use super::queue::BlockedCommandQueue;
use super::waiting::RetryState;
use crate::commands::propose::Proposer;
use crate::context::local::ReplicaContext;
use crate::encoding::frames::tickets::{BlockedCommandMessage, RegistrationEpoch};

/// How long the leader may delay an entry until a nearby node confirms that its blocked client is
/// connected. The limit is higher if commits are slow.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// A node that answers client connection checks within this time on average counts as nearby, even
/// if commits are faster. The leader may delay an entry for the answer of such a node.
const NEAR_DELAY: Duration = Duration::from_millis(10);
/// The number of recent answers that dominate the moving average of a node's probe latency.
const AVERAGED_ANSWERS: u32 = 8;
/// A new pop can take an element that is reserved for a blocked client. After the client has lost
/// this many reservations, the leader delays the entry until the client's node answers, so that
/// nearby clients cannot starve a distant client.
const LOST_RESERVATIONS_MAX: u32 = 3;
/// A client connection check (probe) counts as lost after this many election timeouts.
const LOST_PROBE_TIMEOUTS: u32 = 5;

/// The leader's checks (probes) of whether blocked clients are connected. A blocked command has at
/// most one unanswered probe.
#[derive(Debug, Default)]
pub(super) struct LivenessProbes {
    /// The node and the send time of each unanswered probe, by the ID of the blocked command.
    unanswered: BTreeMap<u64, (NodeId, Mono)>,
    /// The blocked commands whose clients are confirmed as connected, and that may be retried once
    /// without another probe.
    pub(super) confirmed: BTreeSet<u64>,
    delays: BTreeMap<NodeId, ProbeLatency>,
    /// The shorter of the two latest commit latencies, so that one slow fsync does not change how
    /// long the leader waits for probes.
    commit_time: Duration,
    latest_commit_time: Option<Duration>,
}

#[derive(Debug, Default)]
struct ProbeLatency {
    average: Duration,
    /// The send time of the last measured probe. All probes for one entry count as one measurement.
    measured: Mono,
}

impl LivenessProbes {
    pub(super) fn forget(&mut self, ticket: u64) {
        self.unanswered.remove(&ticket);
        self.confirmed.remove(&ticket);
    }

    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.delays.remove(&node);
    }

    fn wait_max(&self) -> Duration {
        WAIT_MIN.max(3 * self.commit_time)
    }

    fn record_delay(&mut self, node: NodeId, sent_at: Mono, now: Mono) {
        // Cap the measured latency, so that one pause of a node does not make the node look
        // distant.
        let latest = now.since(sent_at).min(self.wait_max());
        let delay = self.delays.entry(node).or_default();
        if std::mem::replace(&mut delay.measured, sent_at) != sent_at {
            delay.average = (delay.average * (AVERAGED_ANSWERS - 1) + latest) / AVERAGED_ANSWERS;
        }
    }

    /// Returns until when the leader may delay an entry for probe answers from `node`. The time
    /// counts from the node's oldest unanswered probe, so a node that fails delays other writes
    /// only once.
    fn deadline_for(&self, node: NodeId, now: Mono) -> Mono {
        let near_delay = NEAR_DELAY.max(2 * self.commit_time);
        if self.delays.get(&node).is_some_and(|delay| delay.average > near_delay) {
            return now;
        }
        let of_node = self.unanswered.values().filter(|(asked, _)| *asked == node);
        of_node.map(|(_, sent_at)| *sent_at).min().unwrap_or(now) + self.wait_max()
    }
}

impl Proposer<'_> {
    /// Checks that the clients for which an unproposed entry pops elements are still connected.
    /// Returns the deadline for their nodes' answers.
    pub(crate) fn probe(&mut self, tickets: &[u64]) -> Mono {
        let now = self.on.now();
        let mut awaited = BTreeSet::new();
        let mut is_starving = false;
        for &ticket in tickets {
            let BlockedCommandQueue { waiting, epochs, probes, .. } = &mut *self.queue;
            let Some(of_ticket) = waiting.tickets.get(&ticket) else { continue };
            let (node, reservations) = (of_ticket.node, of_ticket.reservations);
            let Some(&epoch) = epochs.get(&node) else { continue };
            if planted::is(PlantedBug::PopsUnconfirmed) {
                probes.confirmed.insert(ticket);
            }
            if probes.confirmed.contains(&ticket) {
                continue;
            }
            self.tickets().say(node, BlockedCommandMessage::Probe { epoch, ticket });
            // This node answers for its own clients before `say` returns.
            let BlockedCommandQueue { waiting, probes, .. } = &mut *self.queue;
            if waiting.tickets.contains_key(&ticket) && !probes.confirmed.contains(&ticket) {
                probes.unanswered.insert(ticket, (node, now));
                awaited.insert(node);
                is_starving |= reservations >= LOST_RESERVATIONS_MAX;
            }
        }
        let awaited = awaited.iter().filter(|_| !is_starving);
        let deadlines = awaited.map(|node| self.queue.probes.deadline_for(*node, now));
        deadlines.fold(now + self.on.election_timeout(), Mono::min)
    }

    /// On each tick: offers elements that have been reserved for an election timeout to newer
    /// blocked commands. If a probe was lost, its node must register its blocked commands again
    /// under a new epoch, so that a late answer cannot be mistaken for the answer to a new probe.
    pub(crate) fn expire_probes(&mut self) {
        let mut nodes = BTreeSet::new();
        for (ticket, (node, sent_at)) in self.queue.probes.unanswered.clone() {
            let age = self.on.now().since(sent_at);
            let turn = self.queue.waiting.tickets.get(&ticket).map(|it| it.turn);
            if age >= LOST_PROBE_TIMEOUTS * self.on.election_timeout() {
                nodes.insert(node);
            } else if age >= self.on.election_timeout() && turn == Some(RetryState::Reserved) {
                self.queue.set_turn(ticket, RetryState::Unreachable);
            }
        }
        nodes.into_iter().for_each(|node| self.tickets().call_for_tickets(node));
    }
}

impl BlockedCommandQueue {
    /// Handles a node's answer that the client of the blocked command `ticket` is connected.
    pub(super) fn confirm(
        &mut self,
        on: &ReplicaContext,
        from: NodeId,
        epoch: RegistrationEpoch,
        ticket: u64,
    ) {
        let turn = self.waiting.tickets.get(&ticket).map(|it| it.turn);
        let Some(turn) = turn.filter(|_| self.is_current(from, epoch)) else { return };
        if let Some((_, sent_at)) = self.probes.unanswered.remove(&ticket) {
            self.probes.record_delay(from, sent_at, on.now());
        }
        if matches!(turn, RetryState::Reserved | RetryState::Unreachable) {
            self.set_turn(ticket, RetryState::Free);
            if self.waiting.heard(ticket).is_none() {
                return;
            }
            // The retry begins the next entry, so it precedes all pushes that arrive from now on.
            self.ready.insert(ticket);
        }
        self.probes.confirmed.insert(ticket);
    }

    pub(crate) fn record_commit_time(&mut self, commit_time: Duration) {
        let previous = self.probes.latest_commit_time.replace(commit_time);
        self.probes.commit_time = commit_time.min(previous.unwrap_or(commit_time));
    }

    pub(crate) fn is_confirmed(&self, ticket: u64) -> bool {
        self.probes.confirmed.contains(&ticket)
    }

    /// Handles the blocked commands `tickets` of an entry that was discarded before its proposal.
    /// Reserves elements for those with unanswered probes, and drops the confirmations that the
    /// next entry could otherwise use for newer pushes.
    pub(crate) fn reserve_unconfirmed(&mut self, tickets: &[u64]) {
        for &ticket in tickets {
            if self.probes.unanswered.contains_key(&ticket) {
                self.ready.remove(&ticket);
                self.set_turn(ticket, RetryState::Reserved);
            } else if !self.ready.contains(&ticket) {
                self.probes.confirmed.remove(&ticket);
            }
        }
    }

    fn set_turn(&mut self, ticket: u64, turn: RetryState) {
        if let Some(of_ticket) = Arc::make_mut(&mut self.waiting).tickets.get_mut(&ticket) {
            of_ticket.turn = turn;
            of_ticket.reservations += u32::from(turn == RetryState::Reserved);
            self.stirred.extend(of_ticket.keys.iter().cloned());
        }
    }
}
