//! Forwards reads to the leader while this follower's disk is full.
//!
//! Such a follower can't store new entries, so a read that must see them would never complete. The
//! leader executes the read through its own read barrier, and returns the reply with its index.
//! Reads have no side effects, so a read that is lost or reaches a former leader is retried. Each
//! session forwards one read at a time, because a retried read could otherwise see newer data than
//! a later read.
//!
//! Writes are not forwarded while the disk is full, because a node produces the reply to a write by
//! applying it *locally*. [Lease renewals](crate::write::renewals) are the exception.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::{Answer, Consistency, Error};
use quorate_consensus::codec::{DecodeError, WireReader};
use quorate_consensus::peers::{FRAME_BYTES_MAX, LinkKind};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::reply_codec;

use crate::disk_state::DiskState;
use crate::frames::Frame;
use crate::local::ReplicaContext;
use crate::read::reads::{ReadBatch, ReadQueues};
use crate::session::{
    CommandKind, CommandStartDecision, ReadSizeClass, ReplyHandle, SharedSessionState,
};
use crate::{entry, failure};

/// The most forwarded reads that a member has in flight. Further reads wait on the member.
const PASSED_MAX: usize = 32;
/// The most forwarded reads that a leader holds for one member: `PASSED_MAX` plus their retries.
const TAKEN_MAX: usize = 2 * PASSED_MAX;
/// The leader delays replies to a member while more than this many bytes are queued for it.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size limit for an encoded reply. The rest of a frame is reserved for its header.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

/// A read that this node forwards to the leader.
#[derive(Debug)]
struct ReadToForward {
    part: Vec<u8>,
    waiter: ReplyHandle,
    /// When the client submitted the read.
    since: Mono,
}

/// A forwarded read that was sent to the leader, and is not answered yet.
#[derive(Debug)]
struct ReadSentToLeader {
    passed: ReadToForward,
    leader: NodeId,
    at: Mono,
}

/// A read that another member has forwarded to this node.
#[derive(Debug)]
struct ReadFromFollower {
    from: NodeId,
    number: u64,
    pipeline: SharedSessionState,
}

/// The reads that this node forwards as a follower, or executes for other members as the leader.
#[derive(Debug, Default)]
pub(crate) struct ForwardedReads {
    /// The unsent reads, keyed by the number of their session's queue and their position in it.
    waiting: BTreeMap<(u64, u64), ReadToForward>,
    /// The highest number assigned to a session's queue so far. `next_queue` is the queue that is
    /// served next, in round-robin order.
    queues: u64,
    next_queue: u64,
    sent: BTreeMap<u64, ReadSentToLeader>,
    taken: Vec<ReadFromFollower>,
    /// True if the warning that reads are being forwarded has been logged.
    told: bool,
}

impl ForwardedReads {
    /// On each tick: sends lost reads again, and fails those that are overdue.
    pub(super) fn on_tick(&mut self, on: &mut ReplicaContext) {
        self.told &= on.disk_state() >= DiskState::Full;
        let (now, leader) = (on.now(), on.leader());
        // This timeout is long enough for a large reply, and leaves time for two more attempts.
        let limit = on.settings.patience / 3;
        self.take_back(|sent| Some(sent.leader) != leader || now.since(sent.at) > limit);
        let Some(limit) = now.0.checked_sub(on.patience()) else { return };
        let overdue = self.take_overdue(Mono(limit));
        if overdue.is_empty() {
            return;
        }
        let error = on.no_space(
            "the node has fallen behind and must forward reads to the leader, which did not \
                 respond in time",
        );
        on.answer_all(overdue, &error);
    }

    /// Queues one read for forwarding to the leader.
    pub(crate) fn push(&mut self, part: &[u8], waiter: ReplyHandle, since: Mono) {
        waiter.pass_on();
        self.queue(ReadToForward { part: part.to_vec(), waiter, since });
    }

    fn queue(&mut self, passed: ReadToForward) {
        let place = passed.waiter.place_in_queue(self.queues + 1);
        self.queues = self.queues.max(place.0);
        self.waiting.insert(place, passed);
    }

    /// Removes a read whose session awaits no earlier reply. Sessions are served round-robin.
    fn take_next(&mut self) -> Option<ReadToForward> {
        let place = self.first_ready(self.next_queue).or_else(|| self.first_ready(0))?;
        self.next_queue = place.0 + 1;
        self.waiting.remove(&place)
    }

    /// Finds the first ready read, starting at `queue`. Only the head of each queue can be ready.
    fn first_ready(&self, mut queue: u64) -> Option<(u64, u64)> {
        loop {
            let (place, first) = self.waiting.range((queue, 0)..).next()?;
            if first.waiter.is_next() {
                return Some(*place);
            }
            queue = place.0 + 1;
        }
    }

    /// Removes and returns all unsent reads, preserving the order within each session.
    fn take_waiting(&mut self) -> ReadBatch {
        let mut batch = ReadBatch::default();
        for ReadToForward { part, waiter, since } in std::mem::take(&mut self.waiting).into_values()
        {
            batch.push(|| since, waiter, |out| out.extend_from_slice(&part));
            batch.since = batch.since.min(since);
        }
        batch
    }

    /// Requeues the sent reads for which `lost` returns true, because they will get no reply.
    fn take_back(&mut self, lost: impl Fn(&ReadSentToLeader) -> bool) {
        for (_, sent) in self.sent.extract_if(.., |_, sent| lost(sent)).collect::<Vec<_>>() {
            self.queue(sent.passed);
        }
    }

    fn take_overdue(&mut self, limit: Mono) -> Vec<ReplyHandle> {
        let sent = self.sent.extract_if(.., |_, sent| sent.passed.since < limit);
        let waiting = self.waiting.extract_if(.., |_, passed| passed.since < limit);
        let late = sent.map(|(_, sent)| sent.passed).chain(waiting.map(|(_, passed)| passed));
        late.map(|passed| passed.waiter).collect()
    }
}

impl ReadQueues {
    /// Forwards the reads that this node can't complete to the leader, and replies to the reads
    /// that other members have forwarded to this node. Returns true if there was any work.
    pub(crate) fn pass(&mut self, on: &ReplicaContext, cx: &mut Context<'_>) -> bool {
        self.pass_unreachable(on);
        let mut any = self.send_passed(on);
        any |= self.answer_taken(on, cx);
        any
    }

    /// Queues for forwarding the reads that wait for entries which this node can't store.
    fn pass_unreachable(&mut self, on: &ReplicaContext) {
        if self.indexed.is_empty() || on.is_leading() || on.disk_state() < DiskState::Full {
            return;
        }
        let applied = on.applied();
        let last = match &on.group {
            Some(group) if on.disk_state() < DiskState::Unwritable => group.last().0.max(applied),
            _ => applied,
        };
        for batch in self.take_indexed(|one| one.index > last) {
            if !std::mem::replace(&mut self.forwarded.told, true) {
                tracing::warn!(node = on.name, "reads are passed to the leader: the disk is full");
            }
            for (waiter, (part, _)) in batch.waiters.into_iter().zip(entry::requests(&batch.parts))
            {
                self.forwarded.push(part, waiter, batch.since);
            }
        }
    }

    fn send_passed(&mut self, on: &ReplicaContext) -> bool {
        if self.forwarded.waiting.is_empty() {
            return false;
        }
        if on.is_leading() || on.disk_state() < DiskState::Full {
            let waiting = self.forwarded.take_waiting();
            self.put_back(waiting);
            return true;
        }
        let Some(leader) = on.other_leader() else { return false };
        let mut any = false;
        while self.forwarded.sent.len() < PASSED_MAX
            && let Some(passed) = self.forwarded.take_next()
        {
            let number = self.next_question();
            let part = Bytes::copy_from_slice(&passed.part);
            if !on.send_frame(leader, LinkKind::Bulk, &Frame::ReadPass { number, part }) {
                self.forwarded.queue(passed);
                return any;
            }
            let at = on.now();
            self.forwarded.sent.insert(number, ReadSentToLeader { passed, leader, at });
            any = true;
        }
        any
    }

    /// Handles a read forwarded by a member with a full disk. `failure` is the error to reply with
    /// if this node currently rejects requests.
    pub(crate) fn read_passed(
        &mut self,
        on: &mut ReplicaContext,
        from: NodeId,
        number: u64,
        part: &[u8],
        failure: Option<Error>,
    ) {
        // Only the leader responds. The member resends the read when it knows the leader.
        if !on.is_elected() {
            return;
        }
        let of_member = self.forwarded.taken.iter().filter(|taken| taken.from == from).count();
        let refusal = match entry::check_passed(part) {
            Err(error) => {
                let member = on.name_of(from);
                tracing::warn!(member, from = from.0, %error, "malformed read from a member");
                Some(Error::not_applied(
                    "the leader can't decode the read that was forwarded to it",
                ))
            }
            Ok(()) if of_member >= TAKEN_MAX => Some(Error::Overloaded {
                reason: "the leader has too many forwarded reads in progress; retry later".into(),
            }),
            Ok(()) => failure,
        };
        if let Some(error) = refusal {
            send_answer(on, from, number, on.applied(), &Err(error));
            return;
        }
        let pipeline = SharedSessionState::default();
        let kind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Wide);
        let CommandStartDecision::Go(waiter) = pipeline.enter(kind) else { return };
        self.take_in(on, Consistency::Linearizable, waiter, |out| out.extend_from_slice(part));
        self.forwarded.taken.push(ReadFromFollower { from, number, pipeline });
    }

    fn answer_taken(&mut self, on: &ReplicaContext, cx: &mut Context<'_>) -> bool {
        if self.forwarded.taken.is_empty() {
            return false;
        }
        let mut any = false;
        for taken in std::mem::take(&mut self.forwarded.taken) {
            if on.links.queued_bytes(taken.from) > QUEUED_BYTES_MAX {
                self.forwarded.taken.push(taken);
                continue;
            }
            match taken.pipeline.poll_answer(cx) {
                Poll::Ready(answer) => {
                    any = true;
                    let index = Index(taken.pipeline.seen());
                    send_answer(on, taken.from, taken.number, index, &answer);
                }
                Poll::Pending => self.forwarded.taken.push(taken),
            }
        }
        any
    }

    /// Delivers the leader's reply to a read that this node has forwarded.
    pub(crate) fn passed_answered(
        &mut self,
        on: &mut ReplicaContext,
        number: u64,
        index: Index,
        answer: Bytes,
    ) {
        let Some(sent) = self.forwarded.sent.remove(&number) else { return };
        let answer = decode_answer(answer).unwrap_or_else(|_| {
            Err(Error::not_applied("this node can't decode the leader's reply to a forwarded read"))
        });
        self.served += 1;
        // The session's later reads must not see an older state than this answer.
        sent.passed.waiter.passed_at(index.0);
        on.released.extend(sent.passed.waiter.answer(answer, index.0));
    }
}

fn send_answer(on: &ReplicaContext, to: NodeId, number: u64, index: Index, answer: &Answer) {
    let frame = Frame::ReadPassed { number, index, answer: encode_answer(answer) };
    if !on.send_frame(to, LinkKind::Bulk, &frame) {
        tracing::debug!(to = to.0, number, "an answer is lost; its member asks again");
    }
}

/// Encodes a reply as `0 | reply`, or an error in its own encoding, whose tags begin at 10.
pub(crate) fn encode_answer(answer: &Answer) -> Bytes {
    let mut out = Vec::new();
    match answer {
        Ok(reply) => {
            out.push(0);
            if !reply_codec::encode(reply, &mut out, ANSWER_BYTES_MAX) {
                let text = "this node forwards reads because its disk is full, and the reply is \
                    too large to forward; ask the leader directly";
                out.clear();
                failure::encode(&Error::not_applied(text), &mut out);
            }
        }
        Err(error) => failure::encode(error, &mut out),
    }
    out.into()
}

pub(crate) fn decode_answer(bytes: Bytes) -> Result<Answer, DecodeError> {
    let mut reader = WireReader::new(bytes);
    match reader.u8()? {
        0 => reply_codec::decode(&reader.rest()).map(Ok).ok_or(DecodeError::Tag(0)),
        tag => Ok(Err(failure::decode(tag, &mut reader)?)),
    }
}

#[cfg(test)]
mod tests;
