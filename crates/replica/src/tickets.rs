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
//! tickets in when it has seen all earlier attempts ([`Replica::called`]). It releases a client
//! when no attempt can follow ([`Replica::forgotten`]).

pub(crate) mod clients;
pub(crate) mod queue;
#[cfg(test)]
mod tests;
pub(crate) mod word;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Answer, CommandId, Error, Reply, command};
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Body, Committed, Index, NodeId};
use quorate_keyspace::{Patience, awaited_keys, wish};

use self::clients::{End, Stage, Waits};
use self::word::{Round, Word};
use crate::apply::machine::is_nothing;
use crate::entry;
use crate::frames::Frame;
use crate::replica::Replica;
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

impl Replica {
    /// False if the link is down. All ticket messages use one link, so they keep their order.
    fn say(&self, to: NodeId, word: Word) -> bool {
        self.send_frame(to, LinkKind::Bulk, &Frame::Tickets { word })
    }

    /// A member says something about tickets.
    pub(crate) fn hear_of_tickets(&mut self, from: NodeId, word: Word) {
        match word {
            Word::Ask => self.call_for_tickets(from),
            Word::Call { round, index } => self.called(from, round, index),
            Word::HandIn { round, tickets } => self.tickets_handed_in(from, round, tickets),
            Word::Back { round, ticket } => self.forget_ticket(from, round, ticket),
            Word::Forgotten { ticket, index } => self.forgotten(ticket, index),
        }
    }
}

/// The side of the client's node.
impl Replica {
    /// The command of `waiter` has found nothing. `part` is its encoding in the log.
    pub(crate) fn begin_to_wait(&mut self, waiter: Waiter, ticket: u64, part: &[u8]) {
        if self.draining {
            return self.answer(waiter, Err(shutting_down()));
        }
        let wish = entry::check_waiting(part).ok().and_then(|(parts, command)| {
            let (spec, args) = (command.spec, parts.args(&command));
            Some((wish(spec, args)?.patience, awaited_keys(spec, args).count()))
        });
        let Some((patience, keys)) = wish else {
            return self.answer(waiter, Ok(Reply::NilArray));
        };
        let until = match patience {
            Patience::Forever => None,
            Patience::For(time) => self.now().0.checked_add(time).map(quorate_env::Mono),
        };
        // Its client may have gone. Then the waiter is just dropped.
        if !waiter.wait_under(ticket) {
            return;
        }
        self.clients.enter(ticket, waiter, Waits { part, keys, until });
        match self.clients.stage {
            Stage::Away => {
                let now = self.now();
                if self.clients.asks_again(now) {
                    self.ask_for_call();
                }
            }
            Stage::Called { .. } => {}
            Stage::With { .. } => self.hand_in(vec![ticket]),
        }
    }

    /// Asks the leader to call for this node's tickets.
    fn ask_for_call(&mut self) {
        match self.leader() {
            Some(leader) if leader == self.node => self.call_for_tickets(leader),
            Some(leader) => drop(self.say(leader, Word::Ask)),
            None => {}
        }
    }

    /// The leader calls for tickets, and has dropped those that it had. Its earlier attempts are at
    /// or before `index`.
    pub(crate) fn called(&mut self, leader: NodeId, round: Round, index: Index) {
        // The news of a new term may still be on its way here.
        if round.term >= self.term() {
            self.clients.stage = Stage::Called { leader, round, index };
            self.wake();
        }
    }

    /// Continues the steps that waited for an index. Runs after the entries of a turn are applied.
    pub fn tend_tickets(&mut self) -> bool {
        if self.clients.is_empty() {
            return false;
        }
        let (applied, term) = (self.machine.applied(), self.term());
        match self.clients.stage {
            Stage::Called { leader, round, index } if round.term >= term => {
                let is_early = applied < index;
                let is_early = is_early && !planted::is(Planted::TicketsHandedInEarly);
                if is_early {
                    return false;
                }
                self.clients.stage = Stage::With { leader, round };
                // Order matters: no attempt can follow for those that have left.
                for ticket in self.clients.untell() {
                    self.let_go(ticket);
                }
                let all = self.clients.all();
                self.hand_in(all);
                true
            }
            Stage::Called { round, .. } | Stage::With { round, .. } if round.term < term => {
                self.clients.stage = Stage::Away;
                false
            }
            Stage::Called { .. } | Stage::With { .. } | Stage::Away => {
                let over = self.clients.confirmed(applied);
                let any = !over.is_empty();
                over.into_iter().for_each(|ticket| self.let_go(ticket));
                any
            }
        }
    }

    /// Hands tickets in to the leader that has called for them.
    fn hand_in(&mut self, tickets: Vec<u64>) {
        let mut tickets = tickets.into_iter().peekable();
        while tickets.peek().is_some() {
            let Stage::With { leader, round } = self.clients.stage else { return };
            let mut bytes = Vec::new();
            while bytes.len() < FRAME_BYTES
                && let Some(ticket) = tickets.next()
            {
                if let Some(part) = self.clients.tell(ticket) {
                    put_varint(&mut bytes, ticket);
                    put_bytes(&mut bytes, part);
                }
            }
            if leader == self.node {
                self.tickets_handed_in(leader, round, bytes.into());
            } else {
                if !self.say(leader, Word::HandIn { round, tickets: bytes.into() }) {
                    self.clients.stage = Stage::Away;
                }
            }
        }
    }

    /// On each tick: ends waits that have timed out, and those that the leader does not confirm.
    /// The leader also looks for entries that have become idle.
    pub(crate) fn tend_deadlines(&mut self) {
        if self.queue.awaits_idle() {
            let now_ms = self.now_ms();
            self.queue.check_idle(self.machine.keyspace(), now_ms);
        }
        if self.clients.is_empty() {
            return;
        }
        let now = self.now();
        for ticket in self.clients.take_overdue(now) {
            self.end_wait(ticket, End::TimeOut);
        }
        for ticket in self.clients.unconfirmed(now, VERDICT_TIME) {
            let unknown =
                "no leader has said in time whether something was removed for this client";
            self.settle_wait(ticket, Err(Error::unknown(unknown)));
        }
        if self.clients.asks_again(now) {
            self.ask_for_call();
        }
    }

    /// The client of this pipeline has gone.
    pub fn session_left(&mut self, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(ticket, End::Left);
        }
    }

    /// True if a leader has a ticket of this pipeline, or had one that it may have attempted.
    pub fn may_be_served(&self, pipeline: &Pipeline) -> bool {
        pipeline.tickets().into_iter().any(|ticket| self.clients.is_told(ticket))
    }

    /// Ends the waits of this pipeline as if they had timed out.
    pub fn cut_short(&mut self, pipeline: &Pipeline) {
        for ticket in pipeline.tickets() {
            self.end_wait(ticket, End::TimeOut);
        }
    }

    /// True when clients that wait should go to other nodes.
    pub(crate) fn is_ending(&self) -> bool {
        self.draining || self.stopped.is_some()
    }

    /// This node ends: its clients go to others.
    pub fn send_clients_away(&mut self) {
        for ticket in self.clients.all() {
            self.end_wait(ticket, End::Stopping);
        }
        self.clients.followers.ring_all();
    }

    /// Ends a client's wait. If an attempt may be under way, its outcome counts.
    fn end_wait(&mut self, ticket: u64, how: End) {
        let now = self.now();
        if !self.clients.end(ticket, how, now) {
            return;
        }
        if !self.clients.is_told(ticket) {
            return self.let_go(ticket);
        }
        if let Stage::With { leader, round } = self.clients.stage {
            if leader == self.node {
                self.forget_ticket(leader, round, ticket);
            } else if !self.say(leader, Word::Back { round, ticket }) {
                self.clients.stage = Stage::Away;
            }
        }
        self.wake();
    }

    /// The leader attempts nothing for `ticket` after `index`.
    pub(crate) fn forgotten(&mut self, ticket: u64, index: Index) {
        self.clients.confirm(ticket, index);
        self.wake();
    }

    /// Nothing was removed for a client that no longer waits, and nothing will be.
    fn let_go(&mut self, ticket: u64) {
        match self.clients.ending(ticket) {
            Some(End::TimeOut) => self.settle_wait(ticket, Ok(Reply::NilArray)),
            Some(End::Stopping) => self.settle_wait(ticket, Err(shutting_down())),
            // Dropped, it answers nobody.
            Some(End::Left) => drop(self.clients.leave(ticket)),
            None => {}
        }
    }

    fn settle_wait(&mut self, ticket: u64, answer: Answer) {
        if let Some(waiter) = self.clients.leave(ticket) {
            waiter.wait_no_more(ticket);
            self.answer(waiter, answer);
        }
    }

    /// A snapshot has skipped entries, so the outcome of attempts in them is unknown.
    pub(crate) fn tickets_lost_in_snapshot(&mut self) {
        for ticket in self.clients.told() {
            let unknown =
                "this node fell behind and skipped what may have been removed for this client";
            self.settle_wait(ticket, Err(Error::unknown(unknown)));
        }
    }

    /// This node has stopped.
    pub(crate) fn fail_tickets(&mut self, stopped: &Error, unknown: &Error) {
        for ticket in self.clients.all() {
            let error = if self.clients.is_told(ticket) { unknown } else { stopped };
            self.settle_wait(ticket, Err(error.clone()));
        }
        self.clients.followers.ring_all();
    }
}

/// The side of the leader.
impl Replica {
    /// Calls for the tickets of `node`. This replaces an earlier call.
    pub fn call_for_tickets(&mut self, node: NodeId) {
        // In an older cluster format no client waits, and old members would report the frame as
        // malformed.
        let is_known = command::spec(CommandId::Blpop).format <= self.format();
        if !is_known || !self.is_leading() {
            return;
        }
        let Some(group) = &self.group else { return };
        let (term, index) = (group.term(), group.last().0);
        let round = self.queue.begin_round(node, term, self.machine.keyspace_mut());
        if node == self.node {
            return self.called(node, round, index);
        }
        if self.say(node, Word::Call { round, index }) {
            self.owed.insert(node, index);
        }
    }

    /// Calls for the tickets of all members: a new leader has none.
    pub(crate) fn call_for_all_tickets(&mut self) {
        let members: Vec<_> = self.members().iter().map(|(node, _)| node).collect();
        members.into_iter().for_each(|node| self.call_for_tickets(node));
    }

    /// A node hands in tickets of its clients.
    pub(crate) fn tickets_handed_in(&mut self, from: NodeId, round: Round, tickets: Bytes) {
        if !self.is_leading() || !self.queue.is_current(from, round) {
            return;
        }
        let tickets = match read_tickets(tickets) {
            Ok(tickets) => tickets,
            Err(error) => return tracing::warn!(from = from.0, %error, "malformed tickets"),
        };
        for (ticket, part) in tickets {
            if let Err(error) = self.queue.enter(ticket, from, &part, self.machine.keyspace_mut()) {
                tracing::warn!(from = from.0, %error, "a malformed command of a blocked client");
            }
        }
        self.wake();
    }

    /// A node asks for the end of a ticket.
    pub(crate) fn forget_ticket(&mut self, from: NodeId, round: Round, ticket: u64) {
        if !self.is_leading() || !self.queue.is_current(from, round) {
            return;
        }
        // A ticket that has left the queue was answered by an entry that is applied here.
        let index = match &self.group {
            Some(group) if self.queue.is_attempted(ticket) => group.last().0,
            _ => self.machine.applied(),
        };
        self.queue.leave(ticket, self.machine.keyspace_mut());
        if from == self.node {
            return self.forgotten(ticket, index);
        }
        if self.say(from, Word::Forgotten { ticket, index }) {
            self.owed.insert(from, index);
        }
    }

    /// This node leads no more. It alone could attempt for its own clients, so their waits can end
    /// without a word from the next leader, whom a node that is cut off never hears.
    pub(crate) fn give_up_tickets(&mut self) {
        for ticket in self.queue.unattempted(self.node) {
            self.clients.take_back(ticket);
        }
        self.queue.clear(self.machine.keyspace_mut());
    }

    /// A member can't be reached, or has died: nothing is removed for its clients until it has
    /// handed them in again.
    pub(crate) fn member_lost(&mut self, node: NodeId) {
        self.queue.forget_node(node, self.machine.keyspace_mut());
        if let Stage::Called { leader, .. } | Stage::With { leader, .. } = self.clients.stage
            && leader == node
        {
            self.clients.stage = Stage::Away;
        }
    }

    /// Takes the results of an applied entry: its attempts, and the new tickets with the places of
    /// their commands.
    pub(crate) fn settle_tickets(
        &mut self,
        entry: &Committed,
        attempted: Vec<(u64, Answer)>,
        waiting: Vec<(Waiter, u64, Range<usize>)>,
    ) {
        for (ticket, answer) in attempted {
            self.attempted(ticket, answer);
        }
        if let Body::Normal(bytes) = &entry.body {
            for (waiter, ticket, part) in waiting {
                self.begin_to_wait(waiter, ticket, bytes.get(part).unwrap_or_default());
            }
        }
    }

    fn attempted(&mut self, ticket: u64, answer: Answer) {
        let has_found = !matches!(&answer, Ok(reply) if is_nothing(reply));
        let keyspace = self.machine.keyspace_mut();
        if let Some(node) = self.queue.attempted(ticket, has_found, keyspace)
            && node != self.node
        {
            self.owed.insert(node, self.machine.applied());
        }
        if has_found {
            self.settle_wait(ticket, answer);
        }
    }
}

pub(crate) fn shutting_down() -> Error {
    Error::Stopped { reason: "this node is shutting down".into() }
}
