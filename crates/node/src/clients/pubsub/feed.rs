//! Numbers the messages that this process publishes, and keeps them until every member has
//! acknowledged them. [`super::sources`] is the receiving side.
//!
//! The messages of one event loop iteration form a [batch](super::batch). `PUBLISH` may be
//! acknowledged while its batch is still open, because the feed's end is only announced after all
//! batches are sealed: if the process dies earlier, the other members disconnect their subscribers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use quorate_api::Message;
use quorate_api::buffers::Charge;
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::{Frame, MessageBatch};

use super::batch::OpenBatch;
use super::route::{Ack, AckRequest, ControlMessage, SenderPosition, next_hop, try_send};
use super::{millis, other_members};

/// How long a message is kept for a member that does not acknowledge it.
const RETENTION: Duration = Duration::from_secs(30);
/// The backlog may use the buffer pool's size divided by this.
const POOL_DIVISOR: usize = 4;
/// Messages are relayed only to a member that has asked for them within this time. Otherwise every
/// message for a dead member would be sent to a live one.
const RELAY_TIME: Duration = Duration::from_secs(5);
/// One call stops sending batches to a member once it has sent this many
/// messages.
const BURST_MAX: u64 = 1024;

/// Another member's progress in the feed. All values are message numbers.
#[derive(Debug, Default)]
struct PeerProgress {
    /// The member needs no message before this one.
    acked: u64,
    /// The member has acknowledged all messages before this one, possibly before its last start.
    confirmed: u64,
    /// The next message to send.
    sent: u64,
    /// The member's last acknowledgement, and when it arrived.
    last_ack: Option<(Ack, Mono)>,
}

impl PeerProgress {
    /// Returns the number that selects the member's relay for when the direct link is down, or
    /// `None` if the member has sent no recent acknowledgement.
    fn detour(&self, replica: &Replica) -> Option<u64> {
        let (ack, at) = self.last_ack?;
        (replica.now().since(at) < RELAY_TIME).then_some(ack.detour)
    }
}

/// A completed batch of consecutive messages in the backlog.
#[derive(Debug)]
struct SealedBatch {
    messages: MessageBatch,
    numbers: Range<u64>,
    weight: usize,
    /// When the batch was sealed. No member has received any of its messages earlier.
    at: Mono,
}

/// The sequence of messages that this process has published.
#[derive(Debug, Default)]
pub(super) struct OutgoingFeed {
    /// A random, nonzero ID that distinguishes this process from other processes of the same
    /// member.
    id: u64,
    /// When this process started, if it is not the member's first process.
    restarted_at: Option<Mono>,
    /// The messages after `backlog`, which no member has been sent. Empty once the feed is closed.
    open: OpenBatch,
    backlog: VecDeque<SealedBatch>,
    /// The number of the first message in `backlog`.
    first: u64,
    charge: Charge,
    receivers: BTreeMap<NodeId, PeerProgress>,
    /// True if a member may have messages to be sent although its link has space.
    has_unsent: bool,
    /// True once the end is announced. A closed feed accepts no message.
    pub(super) is_closed: bool,
    /// True during an upgrade from 0.6.0, whose nodes expect messages without numbers.
    pub(super) has_old_members: bool,
}

impl OutgoingFeed {
    pub(super) fn new(id: u64, restarted_at: Option<Mono>, charge: Charge) -> Self {
        Self { id: id | 1, restarted_at, charge, ..Self::default() }
    }

    fn end(&self) -> u64 {
        self.backlog.back().map_or(self.first, |batch| batch.numbers.end)
    }

    /// Returns true if the event loop must call [`OutgoingFeed::flush`].
    pub(super) fn needs_flush(&self) -> bool {
        self.open.count > 0 || self.has_unsent
    }

    /// Appends `message`. The next [`OutgoingFeed::flush`] sends it, unless it fills its batch.
    pub(super) fn publish(&mut self, replica: &Replica, message: &Message) {
        assert!(!self.is_closed, "no member would notice the loss of a message after the end");
        if other_members(replica).next().is_none() {
            // There is no member to send to, but a node that is about to join may already have
            // subscribers. Record a gap, so that such a node detects the missed message.
            return self.skip();
        }
        if self.open.push(message) {
            self.seal(replica);
        }
    }

    /// Moves the open batch to the backlog, and sends it to the other members. The backlog's limit
    /// applies only afterwards, so a burst loses nothing while the links have space.
    fn seal(&mut self, replica: &Replica) {
        if self.open.count == 0 {
            return;
        }
        let (numbers, weight) = (self.end()..self.end() + self.open.count, self.open.weight);
        let (messages, at) = (self.open.take(), replica.now());
        self.backlog.push_back(SealedBatch { messages, numbers, weight, at });
        self.charge.set(self.charge.bytes() + weight);
        other_members(replica).for_each(|node| self.send(replica, node));
        let pool = self.charge.account().pool();
        let bytes_max = if pool.is_over_limit() { 0 } else { pool.limit() / POOL_DIVISOR };
        self.drop_while(|feed, _| feed.charge.bytes() > bytes_max && feed.backlog.len() > 1);
    }

    /// Records a message that was acknowledged to its publisher but is not sent. The gap in the
    /// numbers makes every member disconnect its subscribers, so earlier messages are dropped too.
    pub(super) fn skip(&mut self) {
        self.drop_while(|_, _| true);
        let unsent = std::mem::take(&mut self.open).count;
        self.first += unsent + 1;
        // If the feed is closed, the members must confirm its new end.
        self.receivers.values_mut().for_each(|receiver| receiver.last_ack = None);
    }

    /// Drops the oldest batches while `should_drop` returns true for them.
    fn drop_while(&mut self, should_drop: impl Fn(&Self, &SealedBatch) -> bool) {
        while self.backlog.front().is_some_and(|batch| should_drop(self, batch))
            && let Some(batch) = self.backlog.pop_front()
        {
            self.charge.set(self.charge.bytes() - batch.weight);
            self.first = batch.numbers.end;
        }
    }

    /// Sends the next batches to the member `to`, while its link has
    /// space. The first batch may start with messages that the member already has.
    fn send(&mut self, replica: &Replica, to: NodeId) {
        let (from, feed, end) = (replica.node(), self.id, self.end());
        let receiver = self.receivers.entry(to).or_default();
        receiver.sent = receiver.sent.max(self.first);
        if receiver.sent == end {
            return;
        }
        let direct = next_hop(replica, to, None);
        let Some(hop) = direct.or_else(|| next_hop(replica, to, receiver.detour(replica))) else {
            return;
        };
        // Usually only the last batch is unsent, which needs no search.
        let start = match self.backlog.back() {
            Some(last) if last.numbers.start <= receiver.sent => self.backlog.len() - 1,
            _ => self.backlog.partition_point(|batch| batch.numbers.end <= receiver.sent),
        };
        let burst_end = receiver.sent + BURST_MAX;
        for batch in self.backlog.range(start..).take_while(|batch| batch.numbers.start < burst_end)
        {
            let first = batch.numbers.start;
            let frame = Frame::FeedBatch { from, to, feed, first, batch: batch.messages.clone() };
            if !try_send(replica, hop, &frame) {
                return;
            }
            receiver.sent = batch.numbers.end;
        }
        self.has_unsent |= receiver.sent < end;
    }

    /// Sends the open batch, and continues to send a long backlog. Returns true if another
    /// iteration is needed.
    #[inline]
    pub(super) fn flush(&mut self, replica: &Replica) -> bool {
        let has_unsent = std::mem::take(&mut self.has_unsent);
        if self.open.count > 0 {
            self.seal(replica);
        } else if has_unsent {
            other_members(replica).for_each(|node| self.send(replica, node));
        }
        self.has_unsent
    }

    /// Handles an acknowledgement from the member `from`.
    pub(super) fn on_ack(&mut self, replica: &Replica, from: NodeId, ack: Ack) {
        let now = replica.now();
        let is_older = |batch: &SealedBatch| millis(now.since(batch.at)) > ack.uptime_ms;
        let unwanted = match ack.feed {
            0 => {
                let wanted = self.backlog.get(self.backlog.partition_point(is_older));
                wanted.map_or(self.end(), |batch| batch.numbers.start)
            }
            feed if feed == self.id => ack.next.min(self.end()),
            _ => 0,
        };
        let receiver = self.receivers.entry(from).or_default();
        if ack.feed == self.id {
            receiver.confirmed = receiver.confirmed.max(unwanted);
        }
        receiver.acked = receiver.acked.max(unwanted).max(self.first);
        receiver.sent = receiver.sent.max(receiver.acked);
        receiver.last_ack = Some((ack, now));
        if ack.request == AckRequest::Resend {
            receiver.sent = receiver.acked;
        }
        if ack.request != AckRequest::Nothing {
            self.send_position(replica, from);
            self.send(replica, from);
        }
    }

    fn send_position(&self, replica: &Replica, to: NodeId) {
        let receiver = self.receivers.get(&to);
        let position = SenderPosition {
            feed: self.id,
            first: receiver.map_or(0, |it| it.acked).max(self.first),
            confirmed: receiver.map_or(0, |it| it.confirmed),
            sent: receiver.map_or(0, |it| it.sent),
            restart_age_ms: self.restarted_at.map(|at| millis(replica.now().since(at))),
            end: self.is_closed.then(|| self.end()),
        };
        let detour = receiver.and_then(|it| it.detour(replica)).unwrap_or(0);
        ControlMessage::Position(position).send(replica, to, detour);
    }

    /// Drops the messages that are acknowledged or expired, and retries congested links.
    pub(super) fn on_tick(&mut self, replica: &Replica) {
        if self.backlog.is_empty() {
            return self.backlog.shrink_to_fit();
        }
        self.receivers.retain(|node, _| replica.members().get(*node).is_some());
        let acked = |node| self.receivers.get(&node).map_or(0, |it| it.acked);
        let needed = other_members(replica).map(acked).min().unwrap_or(0);
        let now = replica.now();
        self.drop_while(|_, batch| batch.numbers.end <= needed || now.since(batch.at) > RETENTION);
        self.has_unsent = true;
    }

    /// Announces the end of the feed, so that the other members keep their subscribers when this
    /// process ends. Returns true once every member in reach has confirmed that it has all
    /// messages.
    pub(super) fn close(&mut self, replica: &Replica) -> bool {
        self.seal(replica);
        self.is_closed = true;
        let is_waiting = |node: &NodeId| {
            let receiver = self.receivers.get(node);
            let last_ack = receiver.and_then(|it| it.last_ack);
            !last_ack.is_some_and(|(ack, _)| ack.feed == self.id && ack.is_complete)
                && next_hop(replica, *node, receiver.and_then(|it| it.detour(replica))).is_some()
        };
        let waiting = other_members(replica).filter(|_| !self.has_old_members).filter(is_waiting);
        waiting.map(|node| self.send_position(replica, node)).count() == 0
    }
}
