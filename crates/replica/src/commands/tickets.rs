//! Owns every blocking command, such as BLPOP, from the moment it finds nothing until its reply
//! exists (`docs/design/blocking-commands.md`). A *ticket* identifies a blocked command, and an
//! *attempt* is a retry of the command by the leader.
//!
//! ```text
//!   the client's node                               the leader
//!   sends BLPOP like any write  ----------------->  logs it; the revision is the ticket
//!   applies it, finds nothing, registers it  ---->  queues the command
//!                               <---- probe ------  drafts an entry: a push, then the attempt
//!   checks the client's socket  ---- present ---->  proposes the entry
//!   applies the entry, and replies
//! ```
//!
//! [`clients::BlockedClientState`] lists the states of a command on the client's node, and
//! [`lifecycle`] makes all transitions. [`leader`] maintains the [`BlockedCommandQueue`], and
//! [`probes`] confirms clients.
//!
//! An entry may pop an element for a command only if the command still has its ticket when its node
//! applies that entry. Three rules guarantee this. A leader attempts only tickets that were
//! registered with that leader. A node registers tickets only after it has applied all earlier
//! attempts. A node releases a ticket only when no further attempt is possible.

pub(crate) mod clients;
mod leader;
pub(crate) mod lifecycle;
pub(crate) mod probes;
pub(crate) mod queue;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;

use std::ops::Range;

use quorate_api::Answer;
use quorate_consensus::{CommittedEntry, EntryBody, Index, NodeId};

use self::clients::BlockedClients;
use self::queue::BlockedCommandQueue;
use crate::context::disk_state::DiskState;
use crate::context::local::ReplicaContext;
use crate::context::session::ReplyHandle;
use crate::encoding::frames::Frame;
use crate::encoding::frames::tickets::BlockedCommandMessage;
use crate::state::machine::is_nothing;

/// The blocked commands of this node's clients, and on the leader those of all members. A leader
/// is also the node of its own clients, so each side may send messages to the other.
pub(crate) struct BlockedCommands<'a> {
    pub(crate) on: &'a mut ReplicaContext,
    pub(crate) clients: &'a mut BlockedClients,
    /// The leader's queue, or `None` on any other member.
    pub(crate) queue: Option<&'a mut BlockedCommandQueue>,
}

impl BlockedCommands<'_> {
    /// Handles a message about blocked commands from member `from`.
    pub(crate) fn hear(&mut self, from: NodeId, message: BlockedCommandMessage) {
        match message {
            BlockedCommandMessage::Ask => self.call_for_tickets(from),
            BlockedCommandMessage::Call { epoch, index } => self.called(from, epoch, index),
            BlockedCommandMessage::HandIn { epoch, tickets } => {
                self.tickets_handed_in(from, epoch, tickets);
            }
            BlockedCommandMessage::Back { epoch, ticket } => {
                self.forget_ticket(from, epoch, ticket);
            }
            BlockedCommandMessage::Forgotten { ticket, index } => {
                self.clients.set_last_attempt(ticket, index);
                self.on.wake();
            }
            // A follower with a full disk could not apply the pop and deliver its element. Without
            // an answer, the leader serves another client.
            BlockedCommandMessage::Probe { .. }
                if from != self.on.node && self.on.disk_state() >= DiskState::Full => {}
            BlockedCommandMessage::Probe { epoch, ticket } => {
                self.answer_probe(from, epoch, ticket);
            }
            BlockedCommandMessage::Present { epoch, ticket } => {
                if let Some(queue) = &mut self.queue {
                    queue.confirm(self.on, from, epoch, ticket);
                }
            }
        }
    }

    /// Sends `message` to a member, which may be this node. Returns false if the link is down.
    pub(crate) fn say(&mut self, to: NodeId, message: BlockedCommandMessage) -> bool {
        if to == self.on.node {
            self.hear(to, message);
            return true;
        }
        self.on.send_frame(to, message.link(), &Frame::Tickets { message })
    }

    /// Like `say`, for a message that makes the member wait for the entry at `index`. The member is
    /// told as soon as that entry is committed.
    fn say_about(&mut self, to: NodeId, index: Index, message: BlockedCommandMessage) {
        if self.say(to, message) && to != self.on.node {
            self.on.links.owe_commit(to, index);
        }
    }

    /// Handles an applied entry: the results of its retries of blocked commands, and its newly
    /// blocked commands, each with its ID (ticket) and its byte range in the entry.
    pub(crate) fn entry_applied(
        &mut self,
        entry: &CommittedEntry,
        attempted: Vec<(u64, Answer)>,
        waiting: Vec<(ReplyHandle, u64, Range<usize>)>,
    ) {
        for (ticket, answer) in attempted {
            self.attempted(ticket, answer);
        }
        if let EntryBody::Normal(bytes) = &entry.body {
            for (reply_handle, ticket, part) in waiting {
                self.begin_to_wait(reply_handle, ticket, bytes.get(part).unwrap_or_default());
            }
        }
    }

    fn attempted(&mut self, ticket: u64, answer: Answer) {
        let has_found = !matches!(&answer, Ok(reply) if is_nothing(reply));
        if let Some(queue) = &mut self.queue
            && let Some(node) = queue.attempted(ticket, has_found, self.on.machine.keyspace_mut())
            && node != self.on.node
        {
            self.on.links.owe_commit(node, self.on.applied());
        }
        if has_found {
            self.settle_wait(ticket, answer);
        }
    }
}
