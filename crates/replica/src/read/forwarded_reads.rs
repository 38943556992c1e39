//! Read forwarding: a follower whose disk is full sends reads to the leader.
//!
//! Such a follower can't store new entries, so a read that must see them would wait in vain. The
//! leader executes the read through its own barrier, and returns the answer with its index. Reads
//! change nothing, so one that is lost, or reaches a former leader, is sent again. A session has
//! one read there at a time, because one that is repeated could see more than a later one has.
//!
//! Writes are not forwarded then, because their answers come from applying them *here*.

pub(crate) mod state;

use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::{Answer, Consistency, Error};
use quorate_consensus::codec::{DecodeError, Reader};
use quorate_consensus::peers::{FRAME_BYTES_MAX, LinkKind};
use quorate_consensus::{GroupRole, Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::reply_codec;

use crate::entry;
use crate::failure;
use crate::frames::Frame;
use crate::read::forwarded_reads::state::{Sent, Taken};
use crate::replica::Replica;
use crate::session::{CommandKind, Pipeline, ReadCost, Turn};

/// The most reads that a member has at the leader at a time. The others wait on the member.
const PASSED_MAX: usize = 32;
/// The most reads that a leader holds for one member: one window, and its repetitions.
const TAKEN_MAX: usize = 2 * PASSED_MAX;
/// Bytes queued for a member above which its further answers wait.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The largest answer. The rest of a frame is for its header.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

impl Replica {
    /// Sends reads that would wait in vain to the leader, and answers those that members have
    /// passed here.
    pub fn pass_reads(&mut self, cx: &mut Context<'_>) -> bool {
        self.pass_unreachable();
        let mut any = self.send_passed();
        any |= self.answer_taken(cx);
        any
    }

    /// Finds the reads that wait for entries which this node can't store.
    fn pass_unreachable(&mut self) {
        if self.reads.indexed.is_empty() || self.is_leading() || !self.lacks_space() {
            return;
        }
        let applied = self.machine.applied();
        let last = match &self.group {
            Some(group) if !self.is_engine_full() => group.last().0.max(applied),
            _ => applied,
        };
        for batch in self.reads.take_behind(last) {
            if !std::mem::replace(&mut self.forwarded_reads.told, true) {
                tracing::warn!(
                    node = self.name,
                    "reads are passed to the leader: the disk is full"
                );
            }
            if let Err(error) = self.forwarded_reads.put(batch) {
                tracing::error!(%error, "a read of ours can't be passed on");
            }
        }
    }

    fn send_passed(&mut self) -> bool {
        if !self.forwarded_reads.has_waiting() {
            return false;
        }
        if self.is_leading() || !self.lacks_space() {
            self.reads.put_back(self.forwarded_reads.take_waiting());
            return true;
        }
        let own = self.node;
        let Some(leader) = self.leader().filter(|leader| *leader != own) else { return false };
        let mut any = false;
        while self.forwarded_reads.sent.len() < PASSED_MAX
            && let Some(passed) = self.forwarded_reads.take_next()
        {
            let number = self.reads.next_question();
            let part = Bytes::copy_from_slice(&passed.part);
            if !self.send_frame(leader, LinkKind::Bulk, &Frame::ReadPass { number, part }) {
                self.forwarded_reads.queue(passed);
                return any;
            }
            let at = self.now();
            self.forwarded_reads.sent.insert(number, Sent { passed, leader, at });
            any = true;
        }
        any
    }

    /// On each tick: sends lost reads again, and fails those that are overdue.
    pub(crate) fn tick_forwarded_reads(&mut self) {
        self.forwarded_reads.told &= self.lacks_space();
        let (now, leader) = (self.now(), self.leader());
        // Long enough for a large answer, short enough for two more attempts.
        let limit = self.settings.patience / 3;
        self.forwarded_reads
            .take_back(|sent| Some(sent.leader) != leader || now.since(sent.at) > limit);
        let Some(limit) = now.0.checked_sub(self.patience()) else { return };
        let error =
            self.no_space("it has fallen behind the leader, and the leader did not answer for it");
        let overdue = self.forwarded_reads.take_overdue(Mono(limit));
        self.answer_all(overdue, &error);
    }

    /// A member without space passes a read to us.
    pub(crate) fn read_passed(&mut self, from: NodeId, number: u64, part: &[u8]) {
        // This node does not lead. The member sends the read again when it knows the leader.
        if self.group.as_ref().is_none_or(|group| group.role() != GroupRole::Leader) {
            return;
        }
        let of_member =
            self.forwarded_reads.taken.iter().filter(|taken| taken.from == from).count();
        let refusal = match entry::check_passed(part) {
            Err(error) => {
                tracing::warn!(from = from.0, %error, "malformed read from a member");
                Some(Error::not_applied("the leader can't read what was passed to it"))
            }
            Ok(()) if of_member >= TAKEN_MAX => {
                Some(Error::Overloaded { reason: "the leader has too much to do".into() })
            }
            Ok(()) => self.failure(),
        };
        if let Some(error) = refusal {
            self.send_answer(from, number, self.machine.applied(), &Err(error));
            return;
        }
        let pipeline = Pipeline::default();
        let kind = CommandKind::Read(Consistency::Linearizable, ReadCost::Wide);
        let Turn::Go(waiter) = pipeline.enter(kind) else { return };
        self.take_read(Consistency::Linearizable, waiter, |out| out.extend_from_slice(part));
        self.forwarded_reads.taken.push(Taken { from, number, pipeline });
    }

    fn answer_taken(&mut self, cx: &mut Context<'_>) -> bool {
        if self.forwarded_reads.taken.is_empty() {
            return false;
        }
        let mut any = false;
        for taken in std::mem::take(&mut self.forwarded_reads.taken) {
            if self.links.queued_bytes(taken.from) > QUEUED_BYTES_MAX {
                self.forwarded_reads.taken.push(taken);
                continue;
            }
            match taken.pipeline.poll_answer(cx) {
                Poll::Ready(answer) => {
                    any = true;
                    let index = Index(taken.pipeline.seen());
                    self.send_answer(taken.from, taken.number, index, &answer);
                }
                Poll::Pending => self.forwarded_reads.taken.push(taken),
            }
        }
        any
    }

    fn send_answer(&self, to: NodeId, number: u64, index: Index, answer: &Answer) {
        let frame = Frame::ReadPassed { number, index, answer: encode_answer(answer) };
        if !self.send_frame(to, LinkKind::Bulk, &frame) {
            tracing::debug!(to = to.0, number, "an answer is lost; its member asks again");
        }
    }

    /// The leader has answered a read that was passed to it.
    pub(crate) fn passed_answered(&mut self, number: u64, index: Index, answer: Bytes) {
        let Some(sent) = self.forwarded_reads.sent.remove(&number) else { return };
        let answer = decode_answer(answer)
            .unwrap_or_else(|_| Err(Error::not_applied("the leader's answer can't be read")));
        self.reads.served += 1;
        // The session's later reads must not see an older state than this answer.
        sent.passed.waiter.passed_at(index.0);
        self.released.extend(sent.passed.waiter.answer(answer, index.0));
    }
}

/// `0 | reply`, or a failure's bytes, whose tags begin at 10.
fn encode_answer(answer: &Answer) -> Bytes {
    let mut out = Vec::new();
    match answer {
        Ok(reply) => {
            out.push(0);
            if !reply_codec::encode(reply, &mut out, ANSWER_BYTES_MAX) {
                let text = "the answer is too large to be passed on by a node whose disk is full; \
                    ask the leader";
                out.clear();
                failure::encode(&Error::not_applied(text), &mut out);
            }
        }
        Err(error) => failure::encode(error, &mut out),
    }
    out.into()
}

fn decode_answer(bytes: Bytes) -> Result<Answer, DecodeError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        0 => reply_codec::decode(&reader.rest()).map(Ok).ok_or(DecodeError::Tag(0)),
        tag => Ok(Err(failure::decode(tag, &mut reader)?)),
    }
}

#[cfg(test)]
mod tests;
