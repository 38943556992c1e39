//! Implements the read barrier (Raft's ReadIndex, section 6.4 of Ongaro's thesis). A leader obtains
//! the read index from a heartbeat round or its lease, and a follower requests the index from the
//! leader.

use std::ops::Range;

use quorate_api::{Consistency, Error};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Group, Index, MembershipConfig, NodeId, Term};

use crate::commands::read::reads::{HeartbeatRound, ReadIndexRequest, ReadIndexWaiter, ReadQueues};
use crate::context::local::ReplicaContext;
use crate::context::session::ReplyHandle;
use crate::encoding::frames::Frame;

/// Checks whether this node may serve a read without contacting other members.
impl ReplicaContext {
    /// Returns true if a read may be executed immediately, without contacting another member.
    pub(crate) fn may_read_now(&self, consistency: Consistency) -> Result<bool, Error> {
        let Some(group) = self.running_group() else { return Err(self.no_leader()) };
        match consistency {
            // A node that has not received any state yet waits as for a linearizable read: "no such
            // key" would be wrong, not just stale.
            Consistency::Stale { .. } if !self.has_state() => Ok(false),
            Consistency::Stale { max_staleness: None } => Ok(true),
            Consistency::Stale { max_staleness: Some(max) } => {
                let age = self.now().since(self.availability.led_at);
                if age <= max || self.is_leading() {
                    return Ok(true);
                }
                Err(Error::not_applied(format!(
                    "this node has had no contact with a leader for {} ms, which exceeds the \
                     maximum staleness of {} ms",
                    age.as_millis(),
                    max.as_millis()
                )))
            }
            Consistency::Configured | Consistency::Linearizable => {
                Ok(group.is_alone() && self.is_current())
            }
            Consistency::Lease => Ok(self.is_current() && self.may_lead_reads()),
        }
    }

    /// True when this node is the leader and has applied all committed entries. All are required,
    /// because a follower may have replied to its client before the leader's own disk write
    /// finished.
    pub(crate) fn is_current(&self) -> bool {
        let committed = self.group.as_ref().map(Group::commit);
        self.is_leading() && (committed == Some(self.machine.applied()) || self.is_first_to_apply())
    }

    /// True when this node is the only member, so that no other node can have applied more entries.
    /// Then no client has seen the unapplied entries, and a read may be ordered before them.
    fn is_first_to_apply(&self) -> bool {
        let alone = MembershipConfig::of_one(self.node);
        *self.machine.configuration() == alone
            && self.machine.applied() >= self.removal_progress.others_know
            && self.group.as_ref().is_some_and(|group| group.configuration() == alone)
    }

    /// True while this node is the only voter or holds the lease, so that no other node can be
    /// leader.
    pub(super) fn may_lead_reads(&self) -> bool {
        // Use the clock that counts system suspend: the other members may have elected a new leader
        // while this machine slept.
        let now = || self.boottime();
        self.group.as_ref().is_some_and(|group| group.is_alone() || group.lease_holds(now()))
    }
}

impl ReadQueues {
    /// Accepts a read from a client. A read that needs no other member runs at the end of this
    /// event loop iteration; any other read first gets a read index.
    pub(crate) fn take_in(
        &mut self,
        on: &mut ReplicaContext,
        consistency: Consistency,
        reply_handle: ReplyHandle,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        // The read must wait if its session has seen a newer state than this node has (through a
        // read forwarded to the leader), or if an earlier read of the session is waiting and will
        // see a newer state.
        let behind = reply_handle.seen() > on.applied().0 || reply_handle.follows_detour();
        let goes_on = on.availability.stopped.is_none() && !behind;
        let leased = consistency == Consistency::Lease && goes_on && on.is_current();
        let now = || on.now();
        if leased && (self.leased.is_empty() || self.leased_in == on.term()) {
            self.leased_in = on.term();
            return self.leased.push(now, reply_handle, encode);
        }
        match on.may_read_now(consistency) {
            Ok(true) if !behind && !leased => self.immediate.push(now, reply_handle, encode),
            Ok(_) => {
                let is_alone = on.group().is_some_and(Group::is_alone);
                if is_alone || matches!(consistency, Consistency::Lease | Consistency::Stale { .. })
                {
                    reply_handle.take_detour();
                }
                self.strict = consistency != Consistency::Lease
                    || (self.strict && !self.gathering.is_empty());
                self.gathering.push(now, reply_handle, encode);
            }
            Err(error) => on.answer(reply_handle, Err(error)),
        }
    }

    /// Obtains a read index for the queued reads: a leader starts a heartbeat round, and a follower
    /// sends a request to the leader. Returns true if it did either.
    pub(crate) fn ask(&mut self, on: &mut ReplicaContext) -> bool {
        if !on.is_elected() {
            return self.ask_leader(on);
        }
        let waiting = !self.gathering.is_empty() || !self.askers.is_empty();
        if !waiting || !self.window.is_open(self.confirming.len()) {
            return false;
        }
        self.start_round(on)
    }

    fn start_round(&mut self, on: &mut ReplicaContext) -> bool {
        if planted::is(PlantedBug::ReadWithoutQuorum) {
            let (askers, batch) = (std::mem::take(&mut self.askers), self.take());
            self.confirming.push_back(HeartbeatRound {
                number: 0,
                batch,
                askers,
                started_at: on.now(),
            });
            self.round_over(on, 0, on.applied());
            return true;
        }
        if !on.is_leading() && !planted::is(PlantedBug::ReadBeforeOwnTermCommit) {
            return false;
        }
        let now = on.boottime();
        let Some(group) = &mut on.group else { return false };
        let asking: Vec<NodeId> =
            self.askers.iter().map(|index_waiter| index_waiter.node).collect();
        let Some(number) = group.start_round(now, &asking) else { return false };
        let commit = group.commit();
        let progress = group.progress();
        let askers = std::mem::take(&mut self.askers);
        for index_waiter in &askers {
            // The round's heartbeat carries the commit index to members that already have that
            // entry. Other members need a separate notification later.
            let behind = progress.iter().any(|p| p.node == index_waiter.node && p.matched < commit);
            if behind {
                on.links.owe_commit(index_waiter.node, commit);
            }
        }
        let batch = self.take();
        self.rounds += 1;
        self.confirming.push_back(HeartbeatRound { number, batch, askers, started_at: on.now() });
        true
    }

    /// Handles a quorum's confirmation of heartbeat round `number`. Rounds complete in order.
    pub(crate) fn round_over(&mut self, on: &mut ReplicaContext, number: u64, index: Index) {
        let Some(at) = self.confirming.iter().position(|round| round.number == number) else {
            return;
        };
        let Some(round) = self.confirming.remove(at) else { return };
        self.window.note(on.now().since(round.started_at));
        let now_ms = on.now_ms();
        for index_waiter in round.askers {
            self.answer(on, index_waiter, index, now_ms);
        }
        self.index(index, now_ms, round.batch);
    }

    fn ask_leader(&mut self, on: &ReplicaContext) -> bool {
        if self.gathering.is_empty() || !self.window.is_open(self.questions.len()) {
            return false;
        }
        let (Some(leader), Some(group)) = (on.other_leader(), on.group()) else {
            return false;
        };
        self.next_question += 1;
        let (number, is_strict) = (self.next_question, self.strict);
        // The response may also serve earlier requests, so let the leader use its lease only if all
        // those requests allow a lease too.
        let lease = !is_strict && !self.questions.iter().any(|question| question.is_strict);
        let ask = Frame::ReadAsk { number, lease, term: group.term(), pops: self.gathering.pops };
        if !on.send_frame(leader, LinkKind::Control, &ask) {
            return false;
        }
        let (asked_at, batch) = (on.now(), self.take());
        self.questions.push_back(ReadIndexRequest { number, batch, asked_at, leader, is_strict });
        true
    }

    /// Handles a member's read index request. The member promises that it has voted in no term
    /// after `term`.
    pub(crate) fn read_asked(
        &mut self,
        on: &mut ReplicaContext,
        index_waiter: ReadIndexWaiter,
        lease: bool,
        term: Term,
    ) {
        // Only the leader responds. The member repeats its request when it knows the leader.
        let Some(group) = on.group().filter(|_| on.is_elected()) else { return };
        let index = if on.is_leading() && group.is_confirmed_by(index_waiter.node, term) {
            group.commit()
        } else if lease && on.may_read_now(Consistency::Lease) == Ok(true) {
            on.applied()
        } else {
            self.askers.retain(|other| other.node != index_waiter.node);
            return self.askers.push(index_waiter);
        };
        let now_ms = on.now_ms();
        self.answer(on, index_waiter, index, now_ms);
    }

    /// Sends the requesting member its read index, which this node has committed.
    fn answer(&mut self, on: &ReplicaContext, asker: ReadIndexWaiter, index: Index, now_ms: u64) {
        let ReadIndexWaiter { node, number, pops } = asker;
        // A leader may step down before it processes the result of its last heartbeat round.
        let term = if on.is_elected() { on.term() } else { Term(0) };
        let ticket = self.take_tickets(on, pops).next().unwrap_or(0);
        let frame = Frame::ReadAnswer { number, index, now_ms, term, ticket };
        on.send_frame(node, LinkKind::Control, &frame);
    }

    /// On the leader, allocates `count` IDs (tickets) for pops that run as reads and may block
    /// without a log entry. Returns an empty range if too few IDs are left.
    pub(crate) fn take_tickets(&mut self, on: &ReplicaContext, count: u64) -> Range<u64> {
        let group = on.group().filter(|_| count > 0 && on.is_leading());
        group.map_or(0..0, |group| self.tickets.take(group.commit(), count))
    }

    /// Handles the leader's read index response. The index also serves all earlier requests,
    /// because their reads had begun when this request was sent. A leader that needs a heartbeat
    /// round responds only to a member's latest request.
    pub(crate) fn read_answered(
        &mut self,
        on: &ReplicaContext,
        (from, number): (NodeId, u64),
        index: Index,
        now_ms: u64,
        ticket: u64,
    ) {
        let is_it = |it: &ReadIndexRequest| it.number == number && it.leader == from;
        let Some(at) = self.questions.iter().position(is_it) else { return };
        let is_all = planted::is(PlantedBug::AnswerServesLaterReads);
        for nth in 0..if is_all { self.questions.len() } else { at + 1 } {
            let Some(mut question) = self.questions.pop_front() else { break };
            if nth == at {
                let count = if ticket == 0 { 0 } else { question.batch.pops };
                question.batch.tickets = ticket..ticket + count;
                self.window.note(on.now().since(question.asked_at));
            }
            self.index(index, now_ms, question.batch);
        }
    }

    /// Requeues the reads of all pending read index requests if one request may have been lost. The
    /// later requests are repeated too, because their reads must not overtake the lost one's.
    pub(crate) fn repeat_question(&mut self, on: &ReplicaContext) {
        let (now, leader) = (on.now(), on.leader());
        let limit = on.settings.pace.election_timeout();
        let is_lost =
            |it: &ReadIndexRequest| Some(it.leader) != leader || now.since(it.asked_at) > limit;
        if self.questions.iter().any(is_lost) {
            while let Some(question) = self.questions.pop_back() {
                self.put_back(question.batch);
            }
        }
    }

    /// Drops the heartbeat rounds when leadership is lost, and requeues their reads for a new
    /// index.
    pub(crate) fn drop_rounds(&mut self) {
        self.askers.clear();
        while let Some(round) = self.confirming.pop_back() {
            self.put_back(round.batch);
        }
    }
}
