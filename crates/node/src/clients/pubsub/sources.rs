//! Tracks this node's progress in the [feed](super::feed) of each other member. It requests missing
//! messages again, and reports the gaps that remain.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;
use quorate_replica::Replica;

use super::route::{Ack, AckRequest, ControlMessage, SenderPosition};
use super::{millis, other_members};

/// How often a node with subscribers asks each member for its position, which reveals the loss of
/// the last messages.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between requests to resend, because every message behind a gap causes one.
const RESEND_INTERVAL: Duration = Duration::from_millis(200);
/// A member that leaves the polls unanswered for this long may have died with unsent messages.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How long new subscriptions wait for a starting node's first contact with the other members.
const START_TIME_MAX: Duration = Duration::from_secs(1);

/// Messages from `member` may be missing, for subscribers that connected no later than `until`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    pub(super) member: NodeId,
    pub(super) until: Mono,
}

#[derive(Debug, Default)]
struct PeerFeed {
    /// The ID of the member's feed, or 0 if none is known.
    feed: u64,
    next: u64,
    end: Option<u64>,
    /// The value of `next` in the last acknowledgement.
    acked: u64,
    has_gap: bool,
    requested_at: Option<Mono>,
    resend_requested_at: Option<Mono>,
    is_unanswered: bool,
    detour: u64,
    /// For how long the member has been silent. Only ticks count, so a pause of this node does not.
    silence: Duration,
}

impl PeerFeed {
    fn is_complete(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }
}

#[derive(Debug, Default)]
pub(super) struct PeerFeeds {
    all: BTreeMap<NodeId, PeerFeed>,
    started_at: Mono,
    /// For how long this process has been a member. Only ticks count.
    age: Duration,
    /// The time of the last tick at which some member was too old to number its messages. A
    /// member's restart before this time does not count as a loss of messages.
    pub(super) unnumbered_at: Mono,
}

impl PeerFeeds {
    pub(super) fn new(now: Mono) -> Self {
        Self { started_at: now, ..Self::default() }
    }

    /// Implements [`quorate_api::Channels::is_starting`].
    pub(super) fn is_starting(&self, replica: &Replica) -> bool {
        let is_unknown = |member| self.all.get(&member).is_none_or(|source| source.feed == 0);
        self.age < START_TIME_MAX && other_members(replica).any(is_unknown)
    }

    fn ack(&mut self, replica: &Replica, member: NodeId, request: AckRequest) {
        let now = replica.now();
        let source = self.all.entry(member).or_default();
        source.acked = source.next;
        if request != AckRequest::Nothing {
            source.detour += u64::from(std::mem::replace(&mut source.is_unanswered, true));
            source.requested_at = Some(now);
        }
        let ack = Ack {
            feed: source.feed,
            next: source.next,
            uptime_ms: millis(replica.boottime().since(self.started_at)),
            detour: source.detour,
            is_complete: source.is_complete(),
            request,
        };
        ControlMessage::Ack(ack).send(replica, member, source.detour);
    }

    /// Asks `member` for its position.
    pub(super) fn poll(&mut self, replica: &Replica, member: NodeId) {
        self.ack(replica, member, AckRequest::Position);
    }

    fn request_resend(&mut self, replica: &Replica, member: NodeId) {
        let (source, now) = (self.all.entry(member).or_default(), replica.now());
        source.has_gap =
            source.resend_requested_at.is_some_and(|at| now.since(at) < RESEND_INTERVAL);
        if !source.has_gap {
            source.resend_requested_at = Some(now);
            self.ack(replica, member, AckRequest::Resend);
        }
    }

    /// Checks a received batch of messages from `feed`, which starts with the message number
    /// `first`. Returns how many of its messages are duplicates, or `None` if earlier messages are
    /// missing.
    pub(super) fn admit(
        &mut self,
        replica: &Replica,
        member: NodeId,
        feed: u64,
        first: u64,
    ) -> Option<usize> {
        let source = self.all.entry(member).or_default();
        if feed == source.feed && first > source.next && planted::is(PlantedBug::GapIgnored) {
            source.next = first;
        }
        if feed == source.feed && first <= source.next {
            return Some(usize::try_from(source.next - first).unwrap_or(usize::MAX));
        }
        self.request_resend(replica, member);
        None
    }

    /// Records that the next `count` messages of `member` are queued for delivery. If the queue
    /// `is_full`, requests the remaining messages again.
    pub(super) fn advance(&mut self, replica: &Replica, member: NodeId, count: u64, is_full: bool) {
        if count > 0 {
            let source = self.all.entry(member).or_default();
            source.next += count;
            (source.has_gap, source.silence) = (false, Duration::ZERO);
        }
        if is_full {
            self.request_resend(replica, member);
        }
    }

    /// Handles the report in which `member` states which of its messages it has sent and can still
    /// send. Returns a gap if this node may have missed messages permanently.
    pub(super) fn on_position(
        &mut self,
        replica: &Replica,
        member: NodeId,
        position: SenderPosition,
    ) -> Option<Gap> {
        let now = replica.boottime();
        let ago = |age_ms| Mono(now.0.saturating_sub(Duration::from_millis(age_ms)));
        let source = self.all.entry(member).or_default();
        let mut until = None;
        if position.feed != source.feed {
            until = match source.feed {
                0 => position.restart_age_ms.map(ago).filter(|at| *at > self.unnumbered_at),
                _ => (!source.is_complete()).then_some(now),
            };
            *source =
                PeerFeed { feed: position.feed, detour: source.detour, ..PeerFeed::default() };
        }
        // Only the messages that this node's previous process has acknowledged are known to precede
        // all subscriptions. Their age proves nothing, because a paused machine's clock stops.
        if position.first > source.next.max(position.confirmed) {
            until = Some(now);
        }
        source.next = source.next.max(position.first);
        source.end = position.end.or(source.end);
        (source.is_unanswered, source.silence) = (false, Duration::ZERO);
        if position.sent > source.next {
            self.request_resend(replica, member);
        } else if source.is_complete() {
            self.ack(replica, member, AckRequest::Nothing);
        }
        until.map(|until| Gap { member, until })
    }

    /// Sends the acknowledgements and requests that are due. Returns a gap if a member has been
    /// silent for too long.
    pub(super) fn on_tick(&mut self, replica: &Replica, has_subscribers: bool) -> Option<Gap> {
        let (now, mut gap) = (replica.now(), None);
        self.age += replica.pace().tick;
        let is_starting = self.age < START_TIME_MAX;
        for member in other_members(replica) {
            let source = self.all.entry(member).or_default();
            if has_subscribers && !source.is_complete() && source.silence < SILENCE_MAX {
                source.silence += replica.pace().tick;
                gap = gap.or((source.silence >= SILENCE_MAX)
                    .then_some(Gap { member, until: replica.boottime() }));
            }
            let is_poll_due = source.requested_at.is_none_or(|at| now.since(at) >= POLL_INTERVAL);
            if source.has_gap {
                self.request_resend(replica, member);
            } else if (has_subscribers && is_poll_due) || (is_starting && source.feed == 0) {
                self.poll(replica, member);
            } else if source.acked < source.next {
                self.ack(replica, member, AckRequest::Nothing);
            }
        }
        gap
    }

    /// Forgets the nodes that are no longer members. Returns true if messages may be missing.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) -> bool {
        let removed = self.all.extract_if(.., |node, _| !is_member(*node));
        let may_miss =
            |it: &PeerFeed| !it.is_complete() && (it.feed != 0 || it.silence >= SILENCE_MAX);
        removed.filter(|(_, source)| may_miss(source)).count() > 0
    }
}
