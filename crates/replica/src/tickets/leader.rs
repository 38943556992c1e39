//! Registers the blocked commands of all nodes in the leader's queue, and removes them again.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader};
use quorate_consensus::{NodeId, ReplicationProgress};

use super::BlockedCommandTracker;
use super::clients::LeaderRegistrationState;
use super::message::{BlockedClientRegistrationEpoch, BlockedCommandMessage};
use crate::local::ReplicaContext;

/// Decodes a list of tickets with their commands: `(ticket | command)*`.
fn read_tickets(tickets: Bytes) -> Result<Vec<(u64, Bytes)>, DecodeError> {
    let mut reader = WireReader::new(tickets);
    let mut all = Vec::new();
    while reader.left() > 0 {
        all.push((reader.varint()?, reader.bytes()?));
    }
    Ok(all)
}

impl BlockedCommandTracker {
    /// Asks `node` to register its tickets under a new epoch, which cancels its earlier
    /// registrations.
    pub(crate) fn call_for_tickets(&mut self, on: &mut ReplicaContext, node: NodeId) {
        // In an older cluster format no client waits, and old members would report the frame as
        // malformed.
        if !on.keyspace().has_blocking_commands() || !on.is_leading() {
            return;
        }
        let Some(group) = on.group() else { return };
        let (term, index) = (group.term(), group.last().0);
        let epoch = self.queue.begin_epoch(node, term, on.machine.keyspace_mut());
        self.say_about(on, node, index, BlockedCommandMessage::Call { epoch, index });
    }

    /// Asks all members to register their tickets, because a new leader's queue is empty.
    pub(crate) fn call_for_all_tickets(&mut self, on: &mut ReplicaContext) {
        let members: Vec<_> = on.members().iter().map(|(node, _)| node).collect();
        members.into_iter().for_each(|node| self.call_for_tickets(on, node));
    }

    /// Adds the tickets that the node `from` registers to the queue, unless `epoch` is outdated.
    pub(super) fn tickets_handed_in(
        &mut self,
        on: &mut ReplicaContext,
        from: NodeId,
        epoch: BlockedClientRegistrationEpoch,
        tickets: Bytes,
    ) {
        if !on.is_leading() || !self.queue.is_current(from, epoch) {
            return;
        }
        let tickets = match read_tickets(tickets) {
            Ok(tickets) => tickets,
            Err(error) => {
                let member = on.name_of(from);
                return tracing::warn!(member, from = from.0, %error, "malformed tickets");
            }
        };
        for (ticket, part) in tickets {
            if let Err(error) = self.queue.enter(ticket, from, &part, on.machine.keyspace_mut()) {
                let (member, from) = (on.name_of(from), from.0);
                tracing::warn!(member, from, %error, "a malformed command of a blocked client");
            }
        }
        on.wake();
    }

    /// Drops a ticket whose client no longer waits, and tells its node the index after which no
    /// attempt follows.
    pub(super) fn forget_ticket(
        &mut self,
        on: &mut ReplicaContext,
        from: NodeId,
        epoch: BlockedClientRegistrationEpoch,
        ticket: u64,
    ) {
        if !on.is_leading() || !self.queue.is_current(from, epoch) {
            return;
        }
        // A ticket that has left the queue was answered by an entry that is applied here.
        let index = match on.group() {
            Some(group) if self.queue.is_attempted(ticket) => group.last().0,
            _ => on.applied(),
        };
        self.queue.leave(ticket, on.machine.keyspace_mut());
        self.say_about(on, from, index, BlockedCommandMessage::Forgotten { ticket, index });
    }

    /// Clears the queue when this node loses leadership. Only this node could make attempts for its
    /// own clients, so their waits can end without a message from the next leader, which a
    /// partitioned node would never get.
    pub(crate) fn stop_leading(&mut self, on: &mut ReplicaContext) {
        for ticket in self.queue.unattempted(on.node) {
            self.clients.unregister(ticket);
        }
        self.queue.clear(on.machine.keyspace_mut());
    }

    /// On each tick: suspends attempts for the clients of a member that is unreachable or needs a
    /// snapshot, which would hide an attempt's outcome from the member. The tickets keep their
    /// position in the queue.
    pub(crate) fn pass_over_silent(&mut self, on: &ReplicaContext) {
        let group = on.group().filter(|_| !self.queue.waiting.places.is_empty());
        let silent = group.into_iter().flat_map(|group| {
            let is_away = |it: &ReplicationProgress| {
                group.is_silent(it.node) || it.snapshot || !group.reaches_back_to(it.needs_after)
            };
            let others = group.progress().into_iter().filter(|it| it.node != on.node);
            others.filter(is_away).map(|it| it.node)
        });
        self.queue.pass_over(silent.collect());
    }

    /// Drops the tickets of a member that is unreachable or dead, so that nothing is popped for its
    /// clients until it registers them again. If it was the leader, this node must register again.
    pub(crate) fn member_lost(&mut self, on: &mut ReplicaContext, node: NodeId) {
        self.queue.forget_node(node, on.machine.keyspace_mut());
        if let LeaderRegistrationState::Called { leader, .. }
        | LeaderRegistrationState::With { leader, .. } = self.clients.stage
            && leader == node
        {
            self.clients.stage = LeaderRegistrationState::Away;
        }
    }
}
