//! Relays reads and lease renewals to the leader while this follower's disk is full or stalled. The
//! leader executes the command, and returns the reply with its log index.
//!
//! Only commands that are safe to repeat are relayed, because the follower resends a command whose
//! reply is late, and a renewal may already be on its way in a batch. A repeated renewal only
//! extends the lease, but every failure of a renewal is an unknown outcome. Each session relays one
//! command at a time, because a repeated read could otherwise see newer data than a later read.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::{Answer, Error};
use quorate_consensus::codec::{DecodeError, WireReader};
use quorate_consensus::peers::{FRAME_BYTES_MAX, LinkKind};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::reply_codec;

use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::failure;
use crate::encoding::frames::Frame;

/// The leader delays replies to a member while more than this many bytes are queued for it.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size limit for an encoded reply. The rest of a frame is reserved for its header.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RelayKind {
    Read,
    Renewal,
}

impl RelayKind {
    fn of(reply_handle: &ReplyHandle) -> Self {
        if reply_handle.kind().is_write() { Self::Renewal } else { Self::Read }
    }

    /// The most commands of this kind that a follower has in flight. A read's reply may be large.
    fn sent_max(self) -> usize {
        match self {
            Self::Read => 32,
            Self::Renewal => 1024,
        }
    }
}

/// A command of a local client that waits for the leader's reply.
#[derive(Debug)]
struct PendingCommand {
    reply_handle: ReplyHandle,
    part: Bytes,
    since: Mono,
    /// To which leader and when the command was last sent.
    sent: Option<(NodeId, Mono)>,
}

/// The relayed commands of one kind.
#[derive(Debug, Default)]
struct Queue {
    /// The commands that have not been sent to the leader yet, keyed by their session's ID and
    /// their position in that session.
    waiting: BTreeMap<(u64, u64), PendingCommand>,
    /// The session that is served next, in round-robin order.
    next_session: u64,
    numbered: BTreeMap<u64, PendingCommand>,
}

/// The commands that this node relays as a follower.
#[derive(Debug, Default)]
pub(crate) struct RelayQueues {
    reads: Queue,
    renewals: Queue,
    last_session: u64,
    last_number: u64,
}

/// The commands that followers have relayed to this leader, each in an internal session.
#[derive(Debug, Default)]
pub(crate) struct RelayedCommands(BTreeMap<(NodeId, RelayKind, u64), SharedSession>);

impl Queue {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.numbered.is_empty()
    }

    /// Removes a command whose session awaits no earlier reply. Sessions are served round-robin.
    fn take_next(&mut self) -> Option<PendingCommand> {
        let place = self.first_ready(self.next_session).or_else(|| self.first_ready(0))?;
        self.next_session = place.0 + 1;
        self.waiting.remove(&place)
    }

    /// Finds the first ready command, starting at `session`. Only a session's first command can be
    /// ready.
    fn first_ready(&self, mut session: u64) -> Option<(u64, u64)> {
        loop {
            let (place, first) = self.waiting.range((session, 0)..).next()?;
            if first.reply_handle.is_next() {
                return Some(*place);
            }
            session = place.0 + 1;
        }
    }

    /// Removes the commands for which `fits` is true, preserving the order within each session.
    fn take(&mut self, fits: impl Fn(&PendingCommand) -> bool) -> Vec<PendingCommand> {
        let numbered = self.numbered.extract_if(.., |_, it| fits(it)).map(|(_, it)| it);
        numbered.chain(self.waiting.extract_if(.., |_, it| fits(it)).map(|(_, it)| it)).collect()
    }
}

impl RelayQueues {
    #[inline]
    pub(crate) fn has(&self, kind: RelayKind) -> bool {
        match kind {
            RelayKind::Read => !self.reads.is_empty(),
            RelayKind::Renewal => !self.renewals.is_empty(),
        }
    }

    fn queue(&mut self, kind: RelayKind) -> &mut Queue {
        match kind {
            RelayKind::Read => &mut self.reads,
            RelayKind::Renewal => &mut self.renewals,
        }
    }

    fn push(&mut self, reply_handle: ReplyHandle, part: Vec<u8>, since: Mono) {
        let kind = RelayKind::of(&reply_handle);
        match kind {
            RelayKind::Read => reply_handle.pass_on(),
            RelayKind::Renewal => reply_handle.run_alone(),
        }
        let place = reply_handle.place_in_queue(self.last_session + 1);
        self.last_session = self.last_session.max(place.0);
        let command = PendingCommand { reply_handle, part: part.into(), since, sent: None };
        self.queue(kind).waiting.insert(place, command);
    }
}

impl ReplicaContext {
    /// Queues a read or a lease renewal for the leader.
    pub(crate) fn relay(&mut self, reply_handle: ReplyHandle, part: Vec<u8>, since: Mono) {
        if reply_handle.kind().is_rehearsal() {
            return self.take_back(vec![(reply_handle, part)], since);
        }
        tracing::debug!(node = self.name, "a command is relayed to the leader");
        self.relay.push(reply_handle, part, since);
    }

    /// Sends the commands that are new, or whose reply is late.
    pub(crate) fn send_relayed(&mut self, kind: RelayKind, leader: NodeId) {
        let mut queue = std::mem::take(self.relay.queue(kind));
        while queue.numbered.len() < kind.sent_max()
            && let Some(command) = queue.take_next()
        {
            self.relay.last_number += 1;
            // The epoch keeps a restarted node from accepting a reply to an earlier command.
            queue.numbered.insert(self.epoch.wrapping_add(self.relay.last_number), command);
        }
        // Resend after a third of the timeout, which is long enough for a large reply, and leaves
        // time for two more attempts.
        let (now, late) = (self.now(), self.settings.patience / 3);
        let is_in_flight = |(to, at)| to == leader && now.since(at) < late;
        for (&number, command) in &mut queue.numbered {
            if command.sent.is_some_and(is_in_flight) {
                continue;
            }
            let part = command.part.clone();
            let frame = match kind {
                RelayKind::Read => Frame::ReadPass { number, part },
                RelayKind::Renewal => Frame::Renew { number, part },
            };
            if !self.send_frame(leader, LinkKind::Bulk, &frame) {
                break;
            }
            command.sent = Some((leader, now));
        }
        *self.relay.queue(kind) = queue;
    }

    /// Delivers the leader's reply to the relayed command `number`, which reflects `index`.
    pub(crate) fn relay_answered(
        &mut self,
        kind: RelayKind,
        number: u64,
        index: Index,
        answer: Bytes,
    ) {
        let Some(PendingCommand { reply_handle, .. }) =
            self.relay.queue(kind).numbered.remove(&number)
        else {
            return;
        };
        let mut answer = decode_answer(answer).unwrap_or_else(|_| {
            Err(Error::not_applied("this node can't decode the leader's reply"))
        });
        match kind {
            RelayKind::Read => reply_handle.passed_at(index.0),
            RelayKind::Renewal => answer = answer.map_err(|error| unconfirmed(error.reason())),
        }
        // The index keeps the session's later reads from seeing an older state than this reply.
        self.released.extend(reply_handle.answer(answer, index.0));
    }

    /// On each tick: fails the relayed commands that are overdue.
    pub(crate) fn expire_relayed(&mut self) {
        let mut relay = std::mem::take(&mut self.relay);
        let is_overdue = |it: &PendingCommand, progress| self.is_overdue(progress, it.since, false);
        let reads = relay.reads.take(|it| is_overdue(it, CommandStage::Waiting));
        let renewals = relay.renewals.take(|it| is_overdue(it, CommandStage::InFlight));
        self.relay = relay;
        for PendingCommand { reply_handle, part, since, .. } in reads {
            let error = self.no_space(
                "the node has fallen behind and must forward reads to the leader, which did not \
                 respond in time",
            );
            self.expire_read(reply_handle, &part, since, &error);
        }
        for PendingCommand { reply_handle, .. } in renewals {
            self.answer(reply_handle, Err(unconfirmed("no leader responded in time")));
        }
    }

    /// Fails the relayed renewals, whose outcome is unknown.
    pub(crate) fn abandon_renewals(&mut self, reason: &str) {
        for PendingCommand { reply_handle, .. } in self.relay.renewals.take(|_| true) {
            self.answer(reply_handle, Err(unconfirmed(reason)));
        }
    }

    /// Removes all relayed reads, so that this node can execute or fail them itself.
    pub(crate) fn recall_reads(&mut self) -> impl Iterator<Item = (ReplyHandle, Bytes, Mono)> {
        self.relay.reads.take(|_| true).into_iter().map(|it| (it.reply_handle, it.part, it.since))
    }
}

impl RelayedCommands {
    /// Opens the session for a relayed command, unless the command is already executing or its
    /// follower has too many commands here.
    pub(crate) fn open(
        &mut self,
        from: NodeId,
        kind: RelayKind,
        number: u64,
    ) -> Option<&SharedSession> {
        // Accept twice the follower's own limit, because commands that the follower has given up on
        // may still be executing here.
        let count = self.0.range((from, kind, 0)..=(from, kind, u64::MAX)).count();
        if count >= 2 * kind.sent_max() || self.0.contains_key(&(from, kind, number)) {
            return None;
        }
        Some(self.0.entry((from, kind, number)).or_default())
    }

    /// Sends the replies that are ready. If a reply is lost, the follower repeats the command.
    pub(crate) fn answer(&mut self, on: &ReplicaContext, cx: &mut Context<'_>) {
        if self.0.is_empty() {
            return;
        }
        self.0.retain(|&(member, kind, number), session| {
            if kind == RelayKind::Read && on.queued_bytes(member) > QUEUED_BYTES_MAX {
                return true;
            }
            let Poll::Ready(answer) = session.poll_answer(cx) else { return true };
            let (index, answer) = (Index(session.seen()), encode_answer(&answer));
            let frame = match kind {
                RelayKind::Read => Frame::ReadPassed { number, index, answer },
                RelayKind::Renewal => Frame::Renewed { number, index, answer },
            };
            on.send_frame(member, LinkKind::Bulk, &frame);
            false
        });
    }
}

impl Drop for RelayedCommands {
    fn drop(&mut self) {
        self.0.values().for_each(SharedSession::abandon);
    }
}

fn unconfirmed(reason: &str) -> Error {
    Error::unknown(format!("the leader has not confirmed this lease renewal: {reason}"))
}

/// Encodes a reply as `0 | reply`, or an error in its own encoding, whose tags begin at 10.
fn encode_answer(answer: &Answer) -> Bytes {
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

fn decode_answer(bytes: Bytes) -> Result<Answer, DecodeError> {
    let mut reader = WireReader::new(bytes);
    match reader.u8()? {
        0 => reply_codec::decode(&reader.rest()).map(Ok).ok_or(DecodeError::Tag(0)),
        tag => Ok(Err(failure::decode(tag, &mut reader)?)),
    }
}

#[cfg(test)]
mod tests;
