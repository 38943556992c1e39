//! Blocking commands such as BLPOP that have found nothing (`docs/decisions/0023`).
//!
//! ```text
//!   the node of the client                             the leader
//!   BLPOP, sent like any write   ----------------->    its entry: finds nothing; the revision is its *ticket*
//!   keeps the client, hands the ticket in  ------->    keeps the command
//!                                                      a key of it is touched: an entry with another *attempt*
//!   applies that entry, and answers
//! ```
//!
//! Invariant: an element is popped for a client only by an entry that its node will apply while it
//! still has the client. So a leader tries only tickets that were handed in to itself. A node hands
//! tickets in when it has seen all earlier attempts ([`Tickets::called`]). It releases a client
//! when no attempt can follow ([`Tickets::forgotten`]).

pub(crate) mod clients;
pub(crate) mod message;
pub(crate) mod queue;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Answer, CommandId, Error, Reply, command};
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Body, Committed, Group, Index, NodeId, Term};
use quorate_env::Clock;
use quorate_keyspace::{Patience, awaited_keys, blocked_on};

use self::clients::{Clients, End, Stage, Waits};
use self::message::{TicketEpoch, TicketMessage};
use self::queue::Queue;
use crate::apply::machine::{Machine, is_nothing};
use crate::availability::{Availability, shutting_down};
use crate::entry;
use crate::frames::Frame;
use crate::links::Links;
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

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Tickets {
    /// The blocked clients of this node.
    pub(crate) clients: Clients,
    /// On the leader: the blocked commands of all nodes.
    pub(crate) queue: Queue,
}

/// The other parts that tickets read or change.
pub(crate) struct Borrowed<'a> {
    pub(crate) node: NodeId,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) group: Option<&'a Group>,
    pub(crate) availability: &'a Availability,
    pub(crate) machine: &'a mut Machine,
    pub(crate) links: &'a mut Links,
    pub(crate) released: &'a mut Vec<Pipeline>,
    pub(crate) waker: &'a mut Option<Waker>,
}

impl Borrowed<'_> {
    /// False if the link is down. All ticket messages use one link, so they keep their order.
    fn say(&self, to: NodeId, message: TicketMessage) -> bool {
        self.links.send_frame(to, LinkKind::Bulk, &Frame::Tickets { message })
    }

    fn term(&self) -> Term {
        self.group.map_or(Term(0), Group::term)
    }

    fn is_leading(&self) -> bool {
        self.group.is_some_and(|group| self.machine.is_leading(group))
    }

    fn answer(&mut self, waiter: Waiter, answer: Answer) {
        self.released.extend(waiter.answer(answer, self.machine.applied().0));
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Tickets {
    /// A member says something about tickets.
    pub(crate) fn hear(&mut self, on: &mut Borrowed<'_>, from: NodeId, message: TicketMessage) {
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
}

/// The side of the client's node.
impl Tickets {
    /// The command of `waiter` has found nothing. `part` is its encoding in the log.
    fn begin_to_wait(&mut self, on: &mut Borrowed<'_>, waiter: Waiter, ticket: u64, part: &[u8]) {
        if on.availability.is_draining {
            return on.answer(waiter, Err(shutting_down()));
        }
        let blocked_on = entry::check_waiting(part).ok().and_then(|(parts, command)| {
            let (spec, args) = (command.spec, parts.args(&command));
            Some((blocked_on(spec, args)?.patience, awaited_keys(spec, args).count()))
        });
        let Some((patience, keys)) = blocked_on else {
            return on.answer(waiter, Ok(Reply::NilArray));
        };
        let until = match patience {
            Patience::Forever => None,
            Patience::For(time) => on.clock.now().0.checked_add(time).map(quorate_env::Mono),
        };
        // Its client may have gone. Then the waiter is just dropped.
        if !waiter.wait_under(ticket) {
            return;
        }
        self.clients.enter(ticket, waiter, Waits { part, keys, until });
        match self.clients.stage {
            Stage::Away => {
                let now = on.clock.now();
                if self.clients.asks_again(now) {
                    self.ask_for_call(on);
                }
            }
            Stage::Called { .. } => {}
            Stage::With { .. } => self.hand_in(on, vec![ticket]),
        }
    }

    /// Asks the leader to call for this node's tickets.
    fn ask_for_call(&mut self, on: &mut Borrowed<'_>) {
        match on.group.and_then(Group::leader) {
            Some(leader) if leader == on.node => self.call_for_tickets(on, leader),
            Some(leader) => drop(on.say(leader, TicketMessage::Ask)),
            None => {}
        }
    }

    /// The leader calls for tickets, and has dropped those that it had. Its earlier attempts are at
    /// or before `index`.
    fn called(&mut self, on: &mut Borrowed<'_>, leader: NodeId, epoch: TicketEpoch, index: Index) {
        // The news of a new term may still be on its way here.
        if epoch.term >= on.term() {
            self.clients.stage = Stage::Called { leader, epoch, index };
            on.wake();
        }
    }

    /// Continues the steps that waited for an index. Runs after the entries of a turn are applied.
    pub(crate) fn advance(&mut self, on: &mut Borrowed<'_>) -> bool {
        let (applied, term) = (on.machine.applied(), on.term());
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
    fn hand_in(&mut self, on: &mut Borrowed<'_>, tickets: Vec<u64>) {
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
            if leader == on.node {
                self.tickets_handed_in(on, leader, epoch, bytes.into());
            } else if !on.say(leader, TicketMessage::HandIn { epoch, tickets: bytes.into() }) {
                self.clients.stage = Stage::Away;
            }
        }
    }

    /// On each tick: ends waits that have timed out, and those that the leader does not confirm.
    pub(crate) fn on_tick(&mut self, on: &mut Borrowed<'_>) {
        if self.clients.is_empty() {
            return;
        }
        let now = on.clock.now();
        for ticket in self.clients.take_overdue(now) {
            self.end_wait(on, ticket, End::TimeOut);
        }
        for ticket in self.clients.unconfirmed(now, VERDICT_TIME) {
            let unknown =
                "no leader has said in time whether something was removed for this client";
            self.settle_wait(on, ticket, Err(Error::unknown(unknown)));
        }
        if self.clients.asks_again(now) {
            self.ask_for_call(on);
        }
    }

    /// The client of this pipeline has gone.
    pub(crate) fn session_left(&mut self, on: &mut Borrowed<'_>, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(on, ticket, End::Left);
        }
    }

    /// True if a leader has a ticket of this pipeline, or had one that it may have attempted.
    pub(crate) fn may_be_served(&self, pipeline: &Pipeline) -> bool {
        pipeline.tickets().into_iter().any(|ticket| self.clients.is_told(ticket))
    }

    /// Ends the waits of this pipeline as if they had timed out.
    pub(crate) fn cut_short(&mut self, on: &mut Borrowed<'_>, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(on, ticket, End::TimeOut);
        }
    }

    /// This node ends: its clients go to others.
    pub(crate) fn send_clients_away(&mut self, on: &mut Borrowed<'_>) {
        for ticket in self.clients.all() {
            self.end_wait(on, ticket, End::Stopping);
        }
        self.clients.followers.ring_all();
    }

    /// Ends a client's wait. If an attempt may be under way, its outcome counts.
    fn end_wait(&mut self, on: &mut Borrowed<'_>, ticket: u64, how: End) {
        let now = on.clock.now();
        if !self.clients.end(ticket, how, now) {
            return;
        }
        if !self.clients.is_told(ticket) {
            return self.let_go(on, ticket);
        }
        if let Stage::With { leader, epoch } = self.clients.stage {
            if leader == on.node {
                self.forget_ticket(on, leader, epoch, ticket);
            } else if !on.say(leader, TicketMessage::Back { epoch, ticket }) {
                self.clients.stage = Stage::Away;
            }
        }
        on.wake();
    }

    /// The leader attempts nothing for `ticket` after `index`.
    fn forgotten(&mut self, on: &mut Borrowed<'_>, ticket: u64, index: Index) {
        self.clients.confirm(ticket, index);
        on.wake();
    }

    /// Nothing was removed for a client that no longer waits, and nothing will be.
    fn let_go(&mut self, on: &mut Borrowed<'_>, ticket: u64) {
        assert!(
            self.clients.is_final(ticket, on.machine.applied()),
            "a client is released only when no attempt can follow, or its element would be lost"
        );
        match self.clients.ending(ticket) {
            Some(End::TimeOut) => self.settle_wait(on, ticket, Ok(Reply::NilArray)),
            Some(End::Stopping) => self.settle_wait(on, ticket, Err(shutting_down())),
            // Dropped, it answers nobody.
            Some(End::Left) => drop(self.clients.leave(ticket)),
            None => {}
        }
    }

    fn settle_wait(&mut self, on: &mut Borrowed<'_>, ticket: u64, answer: Answer) {
        if let Some(waiter) = self.clients.leave(ticket) {
            waiter.wait_no_more(ticket);
            on.answer(waiter, answer);
        }
    }

    /// A snapshot has skipped entries, so the outcome of attempts in them is unknown.
    pub(crate) fn snapshot_installed(&mut self, on: &mut Borrowed<'_>) {
        for ticket in self.clients.told() {
            let unknown =
                "this node fell behind and skipped what may have been removed for this client";
            self.settle_wait(on, ticket, Err(Error::unknown(unknown)));
        }
    }

    /// This node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut Borrowed<'_>, stopped: &Error, unknown: &Error) {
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
    pub(crate) fn call_for_tickets(&mut self, on: &mut Borrowed<'_>, node: NodeId) {
        // In an older cluster format no client waits, and old members would report the frame as
        // malformed.
        let is_known = command::spec(CommandId::Blpop).format <= on.machine.catalog().format();
        if !is_known || !on.is_leading() {
            return;
        }
        let Some(group) = on.group else { return };
        let (term, index) = (group.term(), group.last().0);
        let epoch = self.queue.begin_epoch(node, term, on.machine.keyspace_mut());
        if node == on.node {
            return self.called(on, node, epoch, index);
        }
        if on.say(node, TicketMessage::Call { epoch, index }) {
            on.links.owe_commit(node, index);
        }
    }

    /// Calls for the tickets of all members: a new leader has none.
    pub(crate) fn call_for_all_tickets(&mut self, on: &mut Borrowed<'_>) {
        let members: Vec<_> = on.machine.catalog().members().iter().map(|(node, _)| node).collect();
        members.into_iter().for_each(|node| self.call_for_tickets(on, node));
    }

    /// A node hands in tickets of its clients.
    fn tickets_handed_in(
        &mut self,
        on: &mut Borrowed<'_>,
        from: NodeId,
        epoch: TicketEpoch,
        tickets: Bytes,
    ) {
        if !on.is_leading() || !self.queue.is_current(from, epoch) {
            return;
        }
        let tickets = match read_tickets(tickets) {
            Ok(tickets) => tickets,
            Err(error) => return tracing::warn!(from = from.0, %error, "malformed tickets"),
        };
        for (ticket, part) in tickets {
            if let Err(error) = self.queue.enter(ticket, from, &part, on.machine.keyspace_mut()) {
                tracing::warn!(from = from.0, %error, "a malformed command of a blocked client");
            }
        }
        on.wake();
    }

    /// A node asks for the end of a ticket.
    fn forget_ticket(
        &mut self,
        on: &mut Borrowed<'_>,
        from: NodeId,
        epoch: TicketEpoch,
        ticket: u64,
    ) {
        if !on.is_leading() || !self.queue.is_current(from, epoch) {
            return;
        }
        // A ticket that has left the queue was answered by an entry that is applied here.
        let index = match on.group {
            Some(group) if self.queue.is_attempted(ticket) => group.last().0,
            _ => on.machine.applied(),
        };
        self.queue.leave(ticket, on.machine.keyspace_mut());
        if from == on.node {
            return self.forgotten(on, ticket, index);
        }
        if on.say(from, TicketMessage::Forgotten { ticket, index }) {
            on.links.owe_commit(from, index);
        }
    }

    /// This node leads no more. It alone could attempt for its own clients, so their waits can end
    /// without a message from the next leader, whom a node that is cut off never hears.
    pub(crate) fn stop_leading(&mut self, on: &mut Borrowed<'_>) {
        for ticket in self.queue.unattempted(on.node) {
            self.clients.take_back(ticket);
        }
        self.queue.clear(on.machine.keyspace_mut());
    }

    /// A member can't be reached, or has died: nothing is removed for its clients until it has
    /// handed them in again.
    pub(crate) fn member_lost(&mut self, on: &mut Borrowed<'_>, node: NodeId) {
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
        on: &mut Borrowed<'_>,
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

    fn attempted(&mut self, on: &mut Borrowed<'_>, ticket: u64, answer: Answer) {
        let has_found = !matches!(&answer, Ok(reply) if is_nothing(reply));
        let keyspace = on.machine.keyspace_mut();
        if let Some(node) = self.queue.attempted(ticket, has_found, keyspace)
            && node != on.node
        {
            on.links.owe_commit(node, on.machine.applied());
        }
        if has_found {
            self.settle_wait(on, ticket, answer);
        }
    }
}
