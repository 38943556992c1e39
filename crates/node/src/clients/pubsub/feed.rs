//! Numbers the messages that this process publishes, and keeps them until every member has
//! acknowledged them. [`super::sources`] is the receiving side.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_api::Message;
use quorate_api::buffers::Charge;
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use super::route::{Ack, Control, Position, Request, next_hop, try_send};
use super::{millis, other_members};

/// How long a message is kept for a member that does not acknowledge it.
const RETENTION: Duration = Duration::from_secs(30);
/// The backlog may use the buffer pool's size divided by this.
const POOL_DIVISOR: usize = 4;
/// Messages are relayed only to a member that has asked for them within this time. Otherwise every
/// message for a dead member would be sent to a live one.
const RELAY_TIME: Duration = Duration::from_secs(5);
/// The maximum number of messages that are sent to one member in one call.
const BURST_MAX: u64 = 1024;

/// Another member's progress in the feed. All values are message numbers.
#[derive(Debug, Default)]
struct PeerProgress {
    /// The member needs no message before this one.
    acked: u64,
    /// The next message to send.
    sent: u64,
    /// The member's last acknowledgement, and when it arrived.
    last_ack: Option<(Ack, Mono)>,
}

impl PeerProgress {
    /// Returns the member's choice of a relay, if it has recently asked for messages.
    fn detour(&self, replica: &Replica) -> Option<u64> {
        let (ack, at) = self.last_ack?;
        (replica.now().since(at) < RELAY_TIME).then_some(ack.detour)
    }
}

/// The sequence of messages that this process has published.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// A random number, other than 0, that distinguishes this process from the member's others.
    id: u64,
    /// When this process started, if it is not the member's first process.
    restarted_at: Option<Mono>,
    backlog: VecDeque<(Message, Mono)>,
    /// The number of the first message in `backlog`.
    first: u64,
    /// When the message before `first` was published.
    dropped_at: Mono,
    charge: Charge,
    receivers: BTreeMap<NodeId, PeerProgress>,
    /// True if a member may have messages to be sent although its link has space.
    has_unsent: bool,
    is_closed: bool,
    /// True during an upgrade from 0.6.0, whose nodes expect messages without numbers.
    pub(super) has_old_members: bool,
}

impl Feed {
    pub(super) fn new(id: u64, restarted_at: Option<Mono>, charge: Charge) -> Self {
        Self { id: id | 1, restarted_at, charge, ..Self::default() }
    }

    fn end(&self) -> u64 {
        self.first + self.backlog.len() as u64
    }

    fn get(&self, number: u64) -> Option<&(Message, Mono)> {
        self.backlog.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Appends `message`, and sends it to the other members.
    pub(super) fn publish(&mut self, replica: &Replica, message: &Message) {
        if other_members(replica).next().is_none() {
            // A node that is about to join may already have subscribers.
            return self.skip(replica.now());
        }
        if self.is_closed {
            self.forget_acks();
        }
        self.backlog.push_back((message.clone(), replica.now()));
        self.charge.set(self.charge.bytes() + message.weight());
        other_members(replica).for_each(|node| self.send(replica, node));
        let pool = self.charge.account().pool();
        let bytes_max = if pool.is_over_limit() { 0 } else { pool.limit() / POOL_DIVISOR };
        if self.charge.bytes() > bytes_max {
            self.drop_while(|feed, _| feed.charge.bytes() > bytes_max && feed.backlog.len() > 1);
        }
    }

    /// Records a message that was acknowledged to its publisher but is not sent. The gap in the
    /// numbers makes every member disconnect its subscribers.
    pub(super) fn skip(&mut self, now: Mono) {
        self.drop_while(|_, _| true);
        (self.first, self.dropped_at) = (self.first + 1, now);
        self.forget_acks();
    }

    /// Makes [`Feed::close`] wait for new confirmations, because the end of the feed has moved.
    fn forget_acks(&mut self) {
        self.receivers.values_mut().for_each(|receiver| receiver.last_ack = None);
    }

    /// Drops the oldest messages while `should_drop` returns true for their time.
    fn drop_while(&mut self, should_drop: impl Fn(&Self, Mono) -> bool) {
        while self.backlog.front().is_some_and(|(_, at)| should_drop(self, *at))
            && let Some((message, at)) = self.backlog.pop_front()
        {
            self.charge.set(self.charge.bytes() - message.weight());
            (self.first, self.dropped_at) = (self.first + 1, at);
        }
    }

    /// Sends the next messages to `to`, as far as its link has space.
    fn send(&mut self, replica: &Replica, to: NodeId) {
        let (from, feed, first, end) = (replica.node(), self.id, self.first, self.end());
        let receiver = self.receivers.entry(to).or_default();
        receiver.sent = receiver.sent.max(first);
        if receiver.sent == end {
            return;
        }
        let direct = next_hop(replica, to, None);
        let Some(hop) = direct.or_else(|| next_hop(replica, to, receiver.detour(replica))) else {
            return;
        };
        let burst_end = end.min(receiver.sent + BURST_MAX);
        let skipped = usize::try_from(receiver.sent - first).unwrap_or(usize::MAX);
        for (number, (message, _)) in (receiver.sent..burst_end).zip(self.backlog.range(skipped..))
        {
            let frame = Frame::FeedMessage { from, to, feed, number, message: message.clone() };
            if !try_send(replica, hop, &frame) {
                return;
            }
            receiver.sent += 1;
        }
        self.has_unsent |= burst_end < end;
    }

    /// Continues to send a long backlog. Returns true if another iteration is needed.
    #[inline]
    pub(super) fn send_unsent(&mut self, replica: &Replica) -> bool {
        if std::mem::take(&mut self.has_unsent) {
            other_members(replica).for_each(|node| self.send(replica, node));
        }
        self.has_unsent
    }

    /// Handles an acknowledgement from the member `from`.
    pub(super) fn on_ack(&mut self, replica: &Replica, from: NodeId, ack: Ack) {
        let now = replica.now();
        let is_older = |(_, at): &(_, Mono)| millis(now.since(*at)) > ack.uptime_ms;
        let unwanted = match ack.feed {
            0 => self.first + self.backlog.partition_point(is_older) as u64,
            feed if feed == self.id => ack.next.min(self.end()),
            _ => 0,
        };
        let receiver = self.receivers.entry(from).or_default();
        receiver.acked = receiver.acked.max(unwanted).max(self.first);
        receiver.sent = receiver.sent.max(receiver.acked);
        receiver.last_ack = Some((ack, now));
        if ack.request == Request::Resend {
            receiver.sent = receiver.acked;
        }
        if ack.request != Request::Nothing {
            self.send_position(replica, from);
            self.send(replica, from);
        }
    }

    fn send_position(&self, replica: &Replica, to: NodeId) {
        let receiver = self.receivers.get(&to);
        let first = receiver.map_or(0, |it| it.acked).max(self.first);
        let skipped = first.checked_sub(1).and_then(|number| self.get(number));
        let age_ms = |at| millis(replica.now().since(at));
        let position = Position {
            feed: self.id,
            first,
            skipped_age_ms: age_ms(skipped.map_or(self.dropped_at, |(_, at)| *at)),
            sent: receiver.map_or(0, |it| it.sent),
            restart_age_ms: self.restarted_at.map(age_ms),
            end: self.is_closed.then(|| self.end()),
        };
        let detour = receiver.and_then(|it| it.detour(replica)).unwrap_or(0);
        Control::Position(position).send(replica, to, detour);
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
        self.drop_while(|feed, at| feed.first < needed || now.since(at) > RETENTION);
        self.has_unsent = true;
    }

    /// Announces the end of the feed, so that the other members keep their subscribers when this
    /// process ends. Returns true once every member in reach has confirmed that it has all
    /// messages.
    pub(super) fn close(&mut self, replica: &Replica) -> bool {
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
