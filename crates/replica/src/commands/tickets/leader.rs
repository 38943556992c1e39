//! Registers the blocked commands of all nodes in the leader's queue, and removes them again.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader};
use quorate_consensus::{NodeId, ReplicationProgress};

use super::BlockedCommands;
use super::clients::{BlockedClients, RegistrationState};
use super::queue::BlockedCommandQueue;
use crate::context::local::ReplicaContext;
use crate::encoding::frames::tickets::{BlockedCommandMessage, RegistrationEpoch};

/// If a former leader's queue holds more blocked commands than this, a worker thread frees its
/// index, instead of the event loop.
const FREED_ON_LOOP_MAX: usize = 64;

/// Decodes a list of blocked commands, each preceded by its ID: `(ticket | command)*`.
fn read_tickets(tickets: Bytes) -> Result<Vec<(u64, Bytes)>, DecodeError> {
    let mut reader = WireReader::new(tickets);
    let mut all = Vec::new();
    while reader.left() > 0 {
        all.push((reader.varint()?, reader.bytes()?));
    }
    Ok(all)
}

impl BlockedCommands<'_> {
    /// Asks `node` to register its blocked commands under a new epoch, which cancels its earlier
    /// registrations.
    pub(crate) fn call_for_tickets(&mut self, node: NodeId) {
        let (Some(queue), Some(group)) = (&mut self.queue, self.on.group()) else { return };
        let (term, index) = (group.term(), group.last().0);
        let epoch = queue.begin_epoch(node, term, self.on.machine.keyspace_mut());
        self.say_about(node, index, BlockedCommandMessage::Call { epoch, index });
    }

    /// See [`BlockedCommandQueue::catch_up`]. Call this once per event loop iteration.
    pub(crate) fn catch_up(&mut self) -> bool {
        self.queue.as_mut().is_some_and(|queue| queue.catch_up(self.on.machine.keyspace_mut()))
    }

    /// Asks all members to register their blocked commands, because a new leader's queue is empty.
    pub(crate) fn call_for_all_tickets(&mut self) {
        let members: Vec<_> = self.on.members().iter().map(|(node, _)| node).collect();
        members.into_iter().for_each(|node| self.call_for_tickets(node));
    }

    /// Adds the blocked commands that the node `from` registers to the leader's queue, unless
    /// `epoch` is outdated.
    pub(super) fn tickets_handed_in(
        &mut self,
        from: NodeId,
        epoch: RegistrationEpoch,
        tickets: Bytes,
    ) {
        let Some(queue) = self.queue.as_mut().filter(|it| it.is_current(from, epoch)) else {
            return;
        };
        let tickets = match read_tickets(tickets) {
            Ok(tickets) => tickets,
            Err(error) => {
                let member = self.on.name_of(from);
                return tracing::warn!(member, from = from.0, %error, "malformed tickets");
            }
        };
        for (ticket, part) in tickets {
            if let Err(error) = queue.enter(ticket, from, &part, self.on.machine.keyspace_mut()) {
                let (member, from) = (self.on.name_of(from), from.0);
                tracing::warn!(member, from, %error, "a malformed command of a blocked client");
            }
        }
        self.on.wake();
    }

    /// Drops the blocked command `ticket`, whose client no longer waits, and tells the client's
    /// node the log index after which no entry retries the command.
    pub(super) fn forget_ticket(&mut self, from: NodeId, epoch: RegistrationEpoch, ticket: u64) {
        let Some(queue) = self.queue.as_mut().filter(|it| it.is_current(from, epoch)) else {
            return;
        };
        // A retry in progress may be in any entry up to the end of the log. If no retry is in
        // progress, all retries of the command are in entries that this leader has already applied.
        let index = match self.on.group() {
            Some(group) if queue.is_attempted(ticket) => group.last().0,
            _ => self.on.applied(),
        };
        queue.leave(ticket, self.on.machine.keyspace_mut());
        self.say_about(from, index, BlockedCommandMessage::Forgotten { ticket, index });
    }

    /// Drops the blocked commands of a member that is unreachable or dead, so that nothing is
    /// popped for its clients until it registers them again. If that member was the leader, this
    /// node must register its own blocked commands again.
    pub(crate) fn member_lost(&mut self, node: NodeId) {
        if let Some(queue) = &mut self.queue {
            queue.forget_node(node, self.on.machine.keyspace_mut());
        }
        if let RegistrationState::Called { leader, .. } | RegistrationState::With { leader, .. } =
            self.clients.stage
            && leader == node
        {
            self.clients.stage = RegistrationState::Away;
        }
    }
}

impl BlockedClients {
    /// Closes the queue of blocked commands after this node has lost leadership, and unregisters
    /// the commands of its own clients unless a retry is in progress. No other node could retry
    /// those commands, so their waits can end without a message from the next leader, which a
    /// partitioned node would never get.
    pub(crate) fn stop_leading(&mut self, on: &mut ReplicaContext, queue: BlockedCommandQueue) {
        for (ticket, record) in &queue.waiting.tickets {
            if record.node == on.node && !record.is_attempted() {
                self.unregister(*ticket);
            }
        }
        let entering = queue.entering.iter().filter(|(_, (node, _))| *node == on.node);
        entering.for_each(|(ticket, _)| self.unregister(*ticket));
        queue.close(on.machine.keyspace_mut());
        if queue.waiting.tickets.len() > FREED_ON_LOOP_MAX {
            on.free(Box::new(queue.waiting));
        }
    }
}

impl BlockedCommandQueue {
    /// On each tick: suspends retries for the blocked clients of a member that is unreachable or
    /// needs a snapshot, because a snapshot would hide a retry's outcome from the member. The
    /// commands keep their position in the queue.
    pub(crate) fn pass_over_silent(&mut self, on: &ReplicaContext) {
        let group = on.group().filter(|_| !self.waiting.places.is_empty());
        let silent = group.into_iter().flat_map(|group| {
            let is_away = |it: &ReplicationProgress| {
                group.is_silent(it.node) || it.snapshot || !group.reaches_back_to(it.needs_after)
            };
            let others = group.progress().into_iter().filter(|it| it.node != on.node);
            others.filter(is_away).map(|it| it.node)
        });
        self.pass_over(silent.collect());
    }
}
