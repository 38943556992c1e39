//! Coordinates blocking commands, such as BLPOP, that are waiting for data (`docs/decisions/0023`).
//! A *ticket* identifies a blocked command, and an *attempt* is a retry of the command by the
//! leader.
//!
//! ```text
//!   the node of the client                             the leader
//!   BLPOP, sent like any write   ----------------->    its entry: finds nothing; the revision is its *ticket*
//!   keeps the client, hands the ticket in  ------->    keeps the command
//!                                                      a key of it gets an element: another *attempt*
//!   applies that entry, and answers
//! ```
//!
//! An entry may pop an element for a client only if the client is still waiting when its node
//! applies that entry; [`Tickets::let_go`] asserts this. Three rules guarantee it. A leader
//! attempts only tickets that were registered with that leader. A node registers tickets only after
//! it has applied all earlier attempts ([`Tickets::called`]). A node unblocks a client only when no
//! further attempt is possible ([`Tickets::forgotten`]).

pub(crate) mod clients;
pub(crate) mod message;
pub(crate) mod queue;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Answer, Error, Reply};
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Body, Committed, Index, NodeId, Progress};
use quorate_env::Mono;
use quorate_keyspace::{awaited_keys, blocked_on};

use self::clients::{Clients, End, Stage, Waits};
use self::message::{TicketEpoch, TicketMessage};
use self::queue::Queue;
use crate::apply::machine::is_nothing;
use crate::availability::shutting_down;
use crate::entry::{self, Part};
use crate::frames::Frame;
use crate::local::Local;
use crate::rights;
use crate::session::{Pipeline, Waiter};

/// How long a node waits for a leader to confirm the end of a wait. It is long, because an element
/// that is popped later is lost.
const VERDICT_TIME: Duration = Duration::from_secs(30);
/// Tickets are handed in in frames of about this size.
const FRAME_BYTES: usize = 256 * 1024;

/// Tickets with their commands: `(ticket | command)*`.
fn read_tickets(tickets: Bytes) -> Result<Vec<(u64, Bytes)>, DecodeError> {
    let mut reader = Reader::new(tickets);
    let mut all = Vec::new();
    while reader.left() > 0 {
        all.push((reader.varint()?, reader.bytes()?));
    }
    Ok(all)
}

/// Both sides of the blocked commands: that of their clients, and that of the leader.
#[derive(Debug, Default)]
pub(crate) struct Tickets {
    /// The blocked clients of this node.
    pub(crate) clients: Clients,
    /// On the leader: the blocked commands of all nodes.
    pub(crate) queue: Queue,
}

impl Tickets {
    /// A member says something about tickets.
    pub(crate) fn hear(&mut self, on: &mut Local, from: NodeId, message: TicketMessage) {
        match message {
            TicketMessage::Ask => self.call_for_tickets(on, from),
            TicketMessage::Call { epoch, index } => self.called(on, from, epoch, index),
            TicketMessage::HandIn { epoch, tickets } => {
                self.tickets_handed_in(on, from, epoch, tickets);
            }
            TicketMessage::Back { epoch, ticket } => self.forget_ticket(on, from, epoch, ticket),
            TicketMessage::Forgotten { ticket, index } => self.forgotten(on, ticket, index),
        }
    }

    /// Sends `message` to a member, which may be this node. Returns false if the link is down. All
    /// ticket messages use one link, so they keep their order.
    fn say(&mut self, on: &mut Local, to: NodeId, message: TicketMessage) -> bool {
        if to == on.node {
            self.hear(on, to, message);
            return true;
        }
        on.send_frame(to, LinkKind::Bulk, &Frame::Tickets { message })
    }

    /// Like `say`, for a message that makes the member wait for the entry at `index`. The member is
    /// told as soon as that entry is committed.
    fn say_about(&mut self, on: &mut Local, to: NodeId, index: Index, message: TicketMessage) {
        if self.say(on, to, message) && to != on.node {
            on.links.owe_commit(to, index);
        }
    }
}

/// The side of the client's node.
impl Tickets {
    /// The command of `waiter` has found nothing. `part` is its encoding in the log.
    fn begin_to_wait(&mut self, on: &mut Local, waiter: Waiter, ticket: u64, part: &[u8]) {
        if on.availability.is_draining {
            return on.answer(waiter, Err(shutting_down()));
        }
        let blocked_on = entry::check_waiting(part).ok().and_then(|(parts, command)| {
            let (spec, args) = (command.spec, parts.args(&command));
            let keys = awaited_keys(spec, args).count();
            Some((blocked_on(spec, args)?.patience, args.payload_bytes(), keys))
        });
        let Some((patience, bytes, keys)) = blocked_on else {
            return on.answer(waiter, Ok(Reply::NilArray));
        };
        // Check the limit again: commands that arrived together all passed it before any of them
        // was counted.
        if let Some(refusal) = self.clients.refusal(bytes, keys) {
            return on.answer(waiter, refusal);
        }
        let until = patience.ends(on.now().0).map(Mono);
        // Its client may have gone. Then the waiter is just dropped.
        if !waiter.wait_under(ticket) {
            return;
        }
        self.clients.enter(ticket, waiter, Waits { part, keys, until });
        match self.clients.stage {
            Stage::Away => self.ask_for_call(on),
            Stage::Called { .. } => {}
            Stage::With { .. } => self.hand_in(on, vec![ticket]),
        }
    }

    /// Asks the leader to call for this node's tickets, unless it has called already or was asked a
    /// moment ago.
    fn ask_for_call(&mut self, on: &mut Local) {
        if self.clients.asks_again(on.now())
            && let Some(leader) = on.leader()
        {
            self.say(on, leader, TicketMessage::Ask);
        }
    }

    /// The leader calls for tickets, and has dropped those that it had. Its earlier attempts are at
    /// or before `index`.
    fn called(&mut self, on: &mut Local, leader: NodeId, epoch: TicketEpoch, index: Index) {
        // The news of a new term may still be on its way here.
        if epoch.term >= on.term() {
            self.clients.stage = Stage::Called { leader, epoch, index };
            on.wake();
        }
    }

    /// Continues the steps that waited for an index. Runs after the entries of a turn are applied.
    pub(crate) fn advance(&mut self, on: &mut Local) -> bool {
        let (applied, term) = (on.applied(), on.term());
        match self.clients.stage {
            Stage::Called { leader, epoch, index } if epoch.term >= term => {
                let is_early = applied < index;
                let is_early = is_early && !planted::is(Planted::TicketsHandedInEarly);
                if is_early {
                    return false;
                }
                self.clients.stage = Stage::With { leader, epoch };
                // No earlier attempt can follow, and clients that have left are not handed in.
                for ticket in self.clients.untell() {
                    self.let_go(on, ticket);
                }
                let all = self.clients.all();
                self.hand_in(on, all);
                true
            }
            Stage::Called { epoch, .. } | Stage::With { epoch, .. } if epoch.term < term => {
                self.clients.stage = Stage::Away;
                false
            }
            Stage::Called { .. } | Stage::With { .. } | Stage::Away => {
                let over = self.clients.confirmed(applied);
                let any = !over.is_empty();
                over.into_iter().for_each(|ticket| self.let_go(on, ticket));
                any
            }
        }
    }

    /// Hands tickets in to the leader that has called for them.
    fn hand_in(&mut self, on: &mut Local, tickets: Vec<u64>) {
        let mut tickets = tickets.into_iter().peekable();
        while tickets.peek().is_some() {
            let Stage::With { leader, epoch } = self.clients.stage else { return };
            let mut bytes = Vec::new();
            while bytes.len() < FRAME_BYTES
                && let Some(ticket) = tickets.next()
            {
                if let Some(part) = self.clients.tell(ticket) {
                    put_varint(&mut bytes, ticket);
                    put_bytes(&mut bytes, part);
                }
            }
            if !self.say(on, leader, TicketMessage::HandIn { epoch, tickets: bytes.into() }) {
                self.clients.stage = Stage::Away;
            }
        }
    }

    /// On each tick: ends waits that have timed out, and those that the leader does not confirm.
    pub(crate) fn on_tick(&mut self, on: &mut Local) {
        if self.clients.is_empty() {
            return;
        }
        let now = on.now();
        for ticket in self.clients.take_overdue(now) {
            self.end_wait(on, ticket, End::TimeOut);
        }
        let patience = on.settings.pace.outlasting_election(VERDICT_TIME);
        for ticket in self.clients.unconfirmed(now, patience) {
            let unknown =
                "no leader confirmed in time whether this blocking command consumed an element";
            self.settle_wait(on, ticket, Err(Error::unknown(unknown)));
        }
        self.ask_for_call(on);
    }

    /// The client of this pipeline has gone.
    pub(crate) fn session_left(&mut self, on: &mut Local, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(on, ticket, End::Left);
        }
    }

    /// True if a leader has a ticket of this pipeline, or had one that it may have attempted.
    pub(crate) fn may_be_served(&self, pipeline: &Pipeline) -> bool {
        pipeline.tickets().into_iter().any(|ticket| self.clients.is_told(ticket))
    }

    /// Ends the waits of this pipeline as if they had timed out.
    pub(crate) fn cut_short(&mut self, on: &mut Local, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(on, ticket, End::TimeOut);
        }
    }

    /// This node is shutting down: ends all waits, so that the clients can move to other nodes.
    pub(crate) fn send_clients_away(&mut self, on: &mut Local) {
        for ticket in self.clients.all() {
            self.end_wait(on, ticket, End::Stopping);
        }
        self.clients.followers.ring_all();
    }

    /// Ends the waits for keys that this group has given up. Blocked reads notice it themselves.
    pub(crate) fn end_foreign_waits(&mut self, on: &mut Local) {
        let is_foreign = |part: &[u8]| {
            entry::check_waiting(part).is_ok_and(|(parts, command)| {
                rights::check_ownership(on.catalog(), &parts, &Part::Command(command)).is_err()
            })
        };
        for ticket in self.clients.with_command(is_foreign) {
            self.end_wait(on, ticket, End::Moved);
        }
        self.clients.followers.ring_all();
    }

    /// Ends a client's wait. If an attempt may be under way, the client is released only once its
    /// outcome is known, and gets any element that it found.
    fn end_wait(&mut self, on: &mut Local, ticket: u64, how: End) {
        let now = on.now();
        if !self.clients.end(ticket, how, now) {
            return;
        }
        if !self.clients.is_told(ticket) {
            return self.let_go(on, ticket);
        }
        if let Stage::With { leader, epoch } = self.clients.stage
            && !self.say(on, leader, TicketMessage::Back { epoch, ticket })
        {
            self.clients.stage = Stage::Away;
        }
        on.wake();
    }

    /// The leader attempts nothing for `ticket` after `index`.
    fn forgotten(&mut self, on: &mut Local, ticket: u64, index: Index) {
        self.clients.confirm(ticket, index);
        on.wake();
    }

    /// Releases a client whose wait has ended. Call this only when nothing was removed for the
    /// client, and nothing will be.
    fn let_go(&mut self, on: &mut Local, ticket: u64) {
        assert!(
            self.clients.is_final(ticket, on.applied()),
            "a client is released only when no attempt can follow, or its element would be lost"
        );
        match self.clients.ending(ticket) {
            Some(End::TimeOut) => self.settle_wait(on, ticket, Ok(Reply::NilArray)),
            Some(End::Stopping) => self.settle_wait(on, ticket, Err(shutting_down())),
            Some(End::Moved) => self.settle_wait(on, ticket, Err(Error::moved())),
            // The client has gone, so its waiter is dropped without an answer.
            Some(End::Left) => drop(self.clients.leave(ticket)),
            None => {}
        }
    }

    fn settle_wait(&mut self, on: &mut Local, ticket: u64, answer: Answer) {
        if let Some(waiter) = self.clients.leave(ticket) {
            waiter.wait_no_more(ticket);
            on.answer(waiter, answer);
        }
    }

    /// A snapshot has skipped entries, so the outcome of attempts in them is unknown.
    pub(crate) fn snapshot_installed(&mut self, on: &mut Local) {
        for ticket in self.clients.told() {
            let unknown = "this node fell behind and caught up from a snapshot, so it can't \
                tell whether this blocking command consumed an element";
            self.settle_wait(on, ticket, Err(Error::unknown(unknown)));
        }
    }

    /// This node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut Local, stopped: &Error, unknown: &Error) {
        for ticket in self.clients.all() {
            let error = if self.clients.is_told(ticket) { unknown } else { stopped };
            self.settle_wait(on, ticket, Err(error.clone()));
        }
        self.clients.followers.ring_all();
    }
}

/// The side of the leader.
impl Tickets {
    /// Calls for the tickets of `node`. This replaces an earlier call.
    pub(crate) fn call_for_tickets(&mut self, on: &mut Local, node: NodeId) {
        // In an older cluster format no client waits, and old members would report the frame as
        // malformed.
        if !on.keyspace().has_blocking_commands() || !on.is_leading() {
            return;
        }
        let Some(group) = on.group() else { return };
        let (term, index) = (group.term(), group.last().0);
        let epoch = self.queue.begin_epoch(node, term, on.machine.keyspace_mut());
        self.say_about(on, node, index, TicketMessage::Call { epoch, index });
    }

    /// Calls for the tickets of all members: a new leader has none.
    pub(crate) fn call_for_all_tickets(&mut self, on: &mut Local) {
        let members: Vec<_> = on.members().iter().map(|(node, _)| node).collect();
        members.into_iter().for_each(|node| self.call_for_tickets(on, node));
    }

    /// A node hands in tickets of its clients.
    fn tickets_handed_in(
        &mut self,
        on: &mut Local,
        from: NodeId,
        epoch: TicketEpoch,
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
    fn forget_ticket(&mut self, on: &mut Local, from: NodeId, epoch: TicketEpoch, ticket: u64) {
        if !on.is_leading() || !self.queue.is_current(from, epoch) {
            return;
        }
        // A ticket that has left the queue was answered by an entry that is applied here.
        let index = match on.group() {
            Some(group) if self.queue.is_attempted(ticket) => group.last().0,
            _ => on.applied(),
        };
        self.queue.leave(ticket, on.machine.keyspace_mut());
        self.say_about(on, from, index, TicketMessage::Forgotten { ticket, index });
    }

    /// This node is no longer the leader. Only it could make attempts for its own clients, so their
    /// waits can end without a message from the next leader, which a partitioned node would never
    /// get.
    pub(crate) fn stop_leading(&mut self, on: &mut Local) {
        for ticket in self.queue.unattempted(on.node) {
            self.clients.take_back(ticket);
        }
        self.queue.clear(on.machine.keyspace_mut());
    }

    /// On each tick: suspends attempts for the clients of a member that is silent, or that needs a
    /// snapshot, which would hide the outcome from it. Their tickets keep their place in the queue.
    pub(crate) fn pass_over_silent(&mut self, on: &Local) {
        let group = on.group().filter(|_| !self.queue.waiting.places.is_empty());
        let silent = group.into_iter().flat_map(|group| {
            let is_away = |it: &Progress| {
                group.is_silent(it.node) || it.snapshot || !group.reaches_back_to(it.needs_after)
            };
            let others = group.progress().into_iter().filter(|it| it.node != on.node);
            others.filter(is_away).map(|it| it.node)
        });
        self.queue.pass_over(silent.collect());
    }

    /// A member can't be reached, or has died: nothing is removed for its clients until it has
    /// handed them in again.
    pub(crate) fn member_lost(&mut self, on: &mut Local, node: NodeId) {
        self.queue.forget_node(node, on.machine.keyspace_mut());
        if let Stage::Called { leader, .. } | Stage::With { leader, .. } = self.clients.stage
            && leader == node
        {
            self.clients.stage = Stage::Away;
        }
    }

    /// Takes the results of an applied entry: its attempts, and the new tickets with the places of
    /// their commands.
    pub(crate) fn entry_applied(
        &mut self,
        on: &mut Local,
        entry: &Committed,
        attempted: Vec<(u64, Answer)>,
        waiting: Vec<(Waiter, u64, Range<usize>)>,
    ) {
        for (ticket, answer) in attempted {
            self.attempted(on, ticket, answer);
        }
        if let Body::Normal(bytes) = &entry.body {
            for (waiter, ticket, part) in waiting {
                self.begin_to_wait(on, waiter, ticket, bytes.get(part).unwrap_or_default());
            }
        }
    }

    fn attempted(&mut self, on: &mut Local, ticket: u64, answer: Answer) {
        let has_found = !matches!(&answer, Ok(reply) if is_nothing(reply));
        let keyspace = on.machine.keyspace_mut();
        if let Some(node) = self.queue.attempted(ticket, has_found, keyspace)
            && node != on.node
        {
            on.links.owe_commit(node, on.applied());
        }
        if has_found {
            self.settle_wait(on, ticket, answer);
        }
    }
}
