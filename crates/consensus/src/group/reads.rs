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

use super::{Group, GroupRole, Output};
use crate::configuration::Configuration;
use crate::observer::Moment;
use crate::planted::{self, Planted};
use crate::{Index, NodeId, Term};

/// Every 256 rounds ask all members, to notice one that has become faster.
const ASK_ALL_ROUNDS: u64 = 256;

/// Which members a round asks.
#[derive(Debug, Default)]
pub(super) struct Asking {
    /// Members in the order of their last answers, the latest first.
    prompt: VecDeque<NodeId>,
    /// The round that asks only these members, until everybody is asked again.
    only: Option<(u64, Vec<NodeId>)>,
}

impl Asking {
    /// Round `number` asks `askers`, and as many others as a quorum needs.
    fn choose(
        &mut self,
        number: u64,
        own: NodeId,
        askers: &[NodeId],
        configuration: &Configuration,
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

    /// `node` has answered a round that still waits, or has voted for this node.
    fn answered(&mut self, node: NodeId) {
        if self.prompt.front() != Some(&node) {
            self.prompt.retain(|other| *other != node);
            self.prompt.push_front(node);
        }
    }

    /// True when `message` need not be sent, because the other members are enough.
    pub(super) fn spares(&self, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgHeartbeat || message.context.is_empty() {
            return false;
        }
        self.only.as_ref().is_some_and(|(number, chosen)| {
            message.context[..] == number.to_be_bytes() && !chosen.contains(&NodeId(message.to))
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRound {
    number: u64,
    term: Term,
    sent: Mono,
}

impl Group {
    /// True when reads may be served: we lead, and an entry of our own term is committed. Before
    /// that, the commit index may be older than entries that a former leader has acknowledged.
    pub fn can_read(&self) -> bool {
        // A removed leader goes on for a moment. If one other voter is left, raft-rs would let the
        // removed leader answer alone.
        let votes = self.raw.store().configuration().is_voter(self.node);
        self.role() == GroupRole::Leader && votes && self.raw.raft.commit_to_current_term()
    }

    /// True if the commit index is the read index for a request in which `asker` has vouched for
    /// `term`, without a round. The request was sent after its reads began. So if the asker and
    /// this node are a quorum, no later term had a leader then (`docs/design/replication.md`).
    pub fn is_confirmed_by(&self, asker: NodeId, term: Term) -> bool {
        let configuration = self.raw.store().configuration();
        let is_quorum = configuration.has_quorum(|node| node == self.node || node == asker)
            || planted::is(Planted::AnyAskerConfirms);
        is_quorum && term == self.term() && self.can_read()
    }

    /// Starts a round at `now`. It asks `askers` in any case, because they wait for its heartbeat.
    /// Its number comes back in [`Output::reads`], unless this node loses leadership first, which
    /// [`Output::role_changed`] reports. `None` when [`Group::can_read`] is false.
    pub fn start_round(&mut self, now: Mono, askers: &[NodeId]) -> Option<u64> {
        if planted::is(Planted::ReadBeforeOwnTermCommit) && !self.can_read() {
            return self.start_round_too_early(now);
        }
        if !self.can_read() {
            return None;
        }
        let number = self.next_round;
        self.next_round += 1;
        let configuration = self.raw.store().configuration();
        self.asking.choose(number, self.node, askers, configuration);
        self.rounds.push_back(ReadRound { number, term: self.term(), sent: now });
        self.raw.read_index(number.to_be_bytes().to_vec());
        self.show(Moment::AsksQuorum);
        Some(number)
    }

    /// Like any other round, but allowed before an entry of our own term is committed. raft-rs
    /// repeats that check, so this avoids it.
    fn start_round_too_early(&mut self, now: Mono) -> Option<u64> {
        let votes = self.raw.store().configuration().is_voter(self.node);
        let is_alone = self.raw.raft.prs().is_singleton();
        if self.role() != GroupRole::Leader || !votes || is_alone {
            return None;
        }
        let number = self.next_round;
        self.next_round += 1;
        self.asking.only = None;
        self.rounds.push_back(ReadRound { number, term: self.term(), sent: now });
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

    /// True when the lease allows a read at the present commit index.
    pub fn lease_holds(&self, now: Mono) -> bool {
        if planted::is(Planted::LeaseByTicks) {
            return self.can_read() && self.raw.raft.in_lease();
        }
        self.can_read() && self.lease.holds(self.term(), now)
    }

    /// Gives up the lease and transfers leadership to `to`. A later change of role shows the
    /// result. If none comes within an election timeout, the transfer has failed: this node goes on
    /// leading, but without a lease for the rest of the term.
    pub fn transfer(&mut self, to: NodeId) {
        let term = self.term();
        if planted::is(Planted::LeaseKeptDuringTransfer) {
            return self.raw.transfer_leader(to.0);
        }
        self.lease.give_up(term);
        self.raw.transfer_leader(to.0);
    }

    pub(super) fn finish_round(&mut self, context: &[u8], index: u64, out: &mut Output) {
        let Ok(number) = <[u8; 8]>::try_from(context).map(u64::from_be_bytes) else { return };
        while let Some(round) = self.rounds.front().copied().filter(|round| round.number <= number)
        {
            self.rounds.pop_front();
            if round.number == number && round.term == self.term() {
                let round = if planted::is(Planted::LeaseFromReceiveTimes) {
                    ReadRound { sent: planted::noted_time(), ..round }
                } else {
                    round
                };
                self.lease.acknowledged(round.term, round.sent);
            }
        }
        out.reads.push((number, Index(index)));
    }

    /// Notes which members answer heartbeats, and which answer rounds quickly.
    pub(super) fn note_answer(&mut self, message: &Message) {
        // Otherwise a new leader's first round might ask only the leader that has died.
        if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject {
            return self.asking.answered(NodeId(message.from));
        }
        if message.get_msg_type() != MessageType::MsgHeartbeatResponse {
            return;
        }
        self.followers.heartbeat_answered(NodeId(message.from));
        let number = <[u8; 8]>::try_from(&message.context[..]).map(u64::from_be_bytes);
        let waits = |round: &ReadRound| number.is_ok_and(|number| round.number <= number);
        if self.rounds.front().is_some_and(waits) {
            self.asking.answered(NodeId(message.from));
        }
    }

    /// After a tick, a round that still waits asks all members.
    pub(super) fn ask_everybody(&mut self) {
        if self.asking.only.take().is_some() && !self.rounds.is_empty() {
            self.raw.ping();
        }
    }

    /// The next heartbeats go to all members, whatever the last round asked.
    pub(super) fn ask_all_again(&mut self) {
        self.asking.only = None;
    }

    pub(super) fn drop_rounds(&mut self) {
        self.rounds.clear();
    }
}
