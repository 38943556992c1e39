//! Confirms leadership for linearizable reads. One *read round*, a heartbeat that a quorum
//! acknowledges, serves all waiting reads.
//!
//! A round yields the read index (ReadIndex, Raft thesis, section 6.4). It also renews the leader's
//! lease, starting from the time at which the heartbeat was sent.
//!
//! A round contacts only as many followers as a quorum needs, and prefers followers that responded
//! first in earlier rounds. With three members, this takes two messages instead of four. If a
//! chosen follower does not respond, the next tick contacts all members, and the members that
//! respond are preferred from then on.

use std::collections::VecDeque;

use quorate_env::Mono;
use raft::eraftpb::{Entry, Message, MessageType};

use super::{Group, GroupOutput, GroupRole};
use crate::configuration::MembershipConfig;
use crate::observer::FaultInjectionPoint;
use crate::planted::{self, PlantedBug};
use crate::{Index, NodeId, Term};

/// One in this many leadership checks for reads (read rounds) contacts all members, to detect a
/// member that has become faster.
const ASK_ALL_ROUNDS: u64 = 256;

/// Selects the followers that receive the heartbeat with which the leader confirms its leadership
/// for reads (a read round).
#[derive(Debug, Default)]
pub(super) struct ReadQuorumSelector {
    /// Members ordered by their last timely response, most recent first.
    prompt: VecDeque<NodeId>,
    /// The latest round's number and its only recipients. `None` if heartbeats go to all members.
    only: Option<(u64, Vec<NodeId>)>,
}

impl ReadQuorumSelector {
    /// Selects the recipients of heartbeat round `number`: `askers`, the members that wait for a
    /// read index, plus enough voters to form a quorum.
    fn choose(
        &mut self,
        number: u64,
        own: NodeId,
        askers: &[NodeId],
        configuration: &MembershipConfig,
    ) {
        self.only = None;
        if number.is_multiple_of(ASK_ALL_ROUNDS) {
            return;
        }
        let mut chosen = askers.to_vec();
        let members = configuration.members();
        let known = self.prompt.iter().chain(&members);
        for node in known.filter(|node| members.contains(node) && configuration.is_voter(**node)) {
            if configuration.has_quorum(|node| node == own || chosen.contains(&node)) {
                break;
            }
            if *node != own && !chosen.contains(node) {
                chosen.push(*node);
            }
        }
        self.only = Some((number, chosen));
    }

    /// Prefers `node` from now on, because it responded to a pending round or voted for this node.
    fn answered(&mut self, node: NodeId) {
        if self.prompt.front() != Some(&node) {
            self.prompt.retain(|other| *other != node);
            self.prompt.push_front(node);
        }
    }

    /// True if `message` is a read round's heartbeat to a member that the round did not select.
    pub(super) fn spares(&self, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgHeartbeat || message.context.is_empty() {
            return false;
        }
        self.only.as_ref().is_some_and(|(number, chosen)| {
            message.context[..] == number.to_be_bytes() && !chosen.contains(&NodeId(message.to))
        })
    }
}

/// A heartbeat round that confirms leadership for reads, and that awaits a quorum's responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadHeartbeatRound {
    number: u64,
    term: Term,
    sent: Mono,
}

impl Group {
    /// True when reads may be served: we lead, and an entry of our own term is committed. Before
    /// that, the commit index may be older than entries that a former leader has acknowledged.
    pub fn can_read(&self) -> bool {
        // A removed leader briefly stays leader. If only one other voter remains, raft-rs would let
        // the removed leader confirm reads without contacting that voter.
        let votes = self.raw.store().configuration().is_voter(self.node);
        self.role() == GroupRole::Leader && votes && self.raw.raft.commit_to_current_term()
    }

    /// True if a read index request from `asker`, which reported `term` as its current term, can be
    /// answered with the commit index without a heartbeat round.
    ///
    /// The request was sent after its reads began, so if `asker` and this node form a quorum, no
    /// later term had a leader at that time (`docs/design/replication.md`).
    pub fn is_confirmed_by(&self, asker: NodeId, term: Term) -> bool {
        let configuration = self.raw.store().configuration();
        let is_quorum = configuration.has_quorum(|node| node == self.node || node == asker)
            || planted::is(PlantedBug::AnyAskerConfirms);
        is_quorum && term == self.term() && self.can_read()
    }

    /// Starts a read round (a heartbeat that confirms leadership) at `now` and returns its number,
    /// or `None` if [`Group::can_read`] is false.
    ///
    /// The round always contacts `askers`, the members that wait for its heartbeat to serve their
    /// own reads. The result appears in [`GroupOutput::reads`], unless this node loses leadership
    /// first, which [`GroupOutput::role_changed`] reports.
    pub fn start_round(&mut self, now: Mono, askers: &[NodeId]) -> Option<u64> {
        if planted::is(PlantedBug::ReadBeforeOwnTermCommit) && !self.can_read() {
            return self.start_round_too_early(now);
        }
        if !self.can_read() {
            return None;
        }
        let number = self.next_round;
        self.next_round += 1;
        let configuration = self.raw.store().configuration();
        self.asking.choose(number, self.node, askers, configuration);
        self.rounds.push_back(ReadHeartbeatRound { number, term: self.term(), sent: now });
        self.raw.read_index(number.to_be_bytes().to_vec());
        self.show(FaultInjectionPoint::AsksQuorum);
        Some(number)
    }

    /// A deliberate bug for the simulator: starts a read round before an entry of this leader's
    /// term is committed, bypassing the same check in raft-rs.
    fn start_round_too_early(&mut self, now: Mono) -> Option<u64> {
        let votes = self.raw.store().configuration().is_voter(self.node);
        let is_alone = self.raw.raft.prs().is_singleton();
        if self.role() != GroupRole::Leader || !votes || is_alone {
            return None;
        }
        let number = self.next_round;
        self.next_round += 1;
        self.asking.only = None;
        self.rounds.push_back(ReadHeartbeatRound { number, term: self.term(), sent: now });
        let data = number.to_be_bytes().to_vec().into();
        let mut request = Message::default();
        request.set_msg_type(MessageType::MsgReadIndex);
        request.entries = vec![Entry { data, ..Entry::default() }].into();
        let raft = &mut self.raw.raft;
        let (committed, id) = (raft.raft_log.committed, raft.id);
        raft.read_only.add_request(committed, request, id);
        raft.bcast_heartbeat();
        Some(number)
    }

    /// True if the leader's lease is valid at `now`, so that it may serve a read at its commit
    /// index without contacting a quorum.
    pub fn lease_holds(&self, now: Mono) -> bool {
        if planted::is(PlantedBug::LeaseByTicks) {
            return self.can_read() && self.raw.raft.in_lease();
        }
        self.can_read() && self.lease.holds(self.term(), now)
    }

    /// Gives up the lease and transfers leadership to `to`. A role change indicates success.
    /// Without one within an election timeout, the transfer has failed: this node remains the
    /// leader, but has no lease for the rest of the term.
    pub fn transfer(&mut self, to: NodeId) {
        let term = self.term();
        if planted::is(PlantedBug::LeaseKeptDuringTransfer) {
            return self.raw.transfer_leader(to.0);
        }
        self.lease.give_up(term);
        self.raw.transfer_leader(to.0);
    }

    pub(super) fn finish_round(&mut self, context: &[u8], index: u64, out: &mut GroupOutput) {
        let Ok(number) = <[u8; 8]>::try_from(context).map(u64::from_be_bytes) else { return };
        while let Some(round) = self.rounds.front().copied().filter(|round| round.number <= number)
        {
            self.rounds.pop_front();
            if round.number == number && round.term == self.term() {
                let round = if planted::is(PlantedBug::LeaseFromReceiveTimes) {
                    ReadHeartbeatRound { sent: planted::noted_time(), ..round }
                } else {
                    round
                };
                self.lease.acknowledged(round.term, round.sent);
            }
        }
        out.reads.push((number, Index(index)));
    }

    /// Records which members respond to heartbeats, and which respond to read rounds quickly.
    pub(super) fn note_answer(&mut self, message: &Message) {
        // Prefer members that voted for this node. Otherwise a new leader's first read round might
        // contact only the failed previous leader.
        if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject {
            return self.asking.answered(NodeId(message.from));
        }
        if message.get_msg_type() != MessageType::MsgHeartbeatResponse {
            return;
        }
        self.followers.heartbeat_answered(NodeId(message.from));
        let number = <[u8; 8]>::try_from(&message.context[..]).map(u64::from_be_bytes);
        let waits = |round: &ReadHeartbeatRound| number.is_ok_and(|number| round.number <= number);
        if self.rounds.front().is_some_and(waits) {
            self.asking.answered(NodeId(message.from));
        }
    }

    /// Resends the heartbeat of a read round to all members if the round is still pending at a
    /// tick.
    pub(super) fn ask_everybody(&mut self) {
        if self.asking.only.take().is_some() && !self.rounds.is_empty() {
            self.raw.ping();
        }
    }

    pub(super) fn drop_rounds(&mut self) {
        self.rounds.clear();
    }
}
