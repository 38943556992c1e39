//! Decides which messages a replica sends to the other members, and when. The node opens and
//! maintains the connections.

mod bundles;
mod commits;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Context;

use quorate_consensus::codec::put_varint;
use quorate_consensus::peers::{FrameKind, LinkKind, Peers};
use quorate_consensus::{Group, GroupId, GroupRole, Index, NodeId, OutgoingMessage, SharedLog};
use quorate_env::{Clock, Mono};

use self::commits::CommitNotifier;
use crate::context::links::bundles::DelayedAppends;
use crate::encoding::frames::Frame;

/// While a link has more bytes queued than this, no snapshot chunks or old entries are read for it.
const QUEUED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The size from which an append counts as large, so that its retransmissions are throttled.
const LARGE_BYTES: usize = 16 * 1024;

/// The connections to the other members.
pub trait Transport {
    /// Queues a frame. `write` appends its payload, and `tail`, which need not be copied, follows.
    ///
    /// An implementation must keep the order of the frames on one link, and must return false only
    /// if the member will never receive this frame.
    fn send(
        &self,
        to: NodeId,
        link: LinkKind,
        kind: FrameKind,
        write: FramePayloadWriter<'_>,
        tail: Option<&bytes::Bytes>,
    ) -> bool;
    /// True when the link is connected.
    fn is_up(&self, to: NodeId, link: LinkKind) -> bool;
    /// The bytes that wait to be sent on the link.
    fn queued_bytes(&self, to: NodeId, link: LinkKind) -> usize;
}

/// Appends the payload of a frame.
pub type FramePayloadWriter<'a> = &'a dyn Fn(&mut Vec<u8>);

impl Transport for Peers {
    fn send(
        &self,
        to: NodeId,
        link: LinkKind,
        kind: FrameKind,
        write: FramePayloadWriter<'_>,
        tail: Option<&bytes::Bytes>,
    ) -> bool {
        self.send_with_tail(to, link, kind, write, tail)
    }

    fn is_up(&self, to: NodeId, link: LinkKind) -> bool {
        self.is_up(to, link)
    }

    fn queued_bytes(&self, to: NodeId, link: LinkKind) -> usize {
        self.queued_bytes(to, link)
    }
}

pub(crate) struct PeerLinks {
    group: GroupId,
    transport: Option<Rc<dyn Transport>>,
    bundles: DelayedAppends<OutgoingMessage>,
    /// The first index of the last large append that was sent to each member.
    last_large: BTreeMap<NodeId, Option<Index>>,
    pub(crate) commits: CommitNotifier,
}

impl PeerLinks {
    pub(crate) fn new(group: GroupId) -> Self {
        let (last_large, commits) = Default::default();
        let bundles = DelayedAppends::new();
        Self { group, transport: None, bundles, last_large, commits }
    }

    pub(crate) fn connect(&mut self, transport: Rc<dyn Transport>) {
        self.transport = Some(transport);
    }

    pub(crate) fn is_up(&self, to: NodeId, link: LinkKind) -> bool {
        self.transport.as_ref().is_some_and(|it| it.is_up(to, link))
    }

    /// The number of bytes queued on the bulk link (the connection for entries and snapshots) to
    /// `to`.
    pub(crate) fn queued_bytes(&self, to: NodeId) -> usize {
        self.transport.as_ref().map_or(0, |it| it.queued_bytes(to, LinkKind::Bulk))
    }

    /// True while the send queue of the bulk link to `to` is over its limit.
    pub(crate) fn is_busy(&self, to: NodeId) -> bool {
        self.queued_bytes(to) > QUEUED_BYTES_MAX
    }

    pub(crate) fn send(
        &self,
        to: NodeId,
        link: LinkKind,
        kind: FrameKind,
        write: FramePayloadWriter<'_>,
    ) -> bool {
        self.transport.as_ref().is_some_and(|it| it.send(to, link, kind, write, None))
    }

    /// Queues `frame` for `to`. Returns false if the link is down.
    pub(crate) fn send_frame(&self, to: NodeId, link: LinkKind, frame: &Frame) -> bool {
        self.send(to, link, FrameKind::Node, &|out| frame.encode(self.group, out))
    }

    /// Sends Raft's `messages`, except for appends that are delayed so that several can be sent
    /// together.
    pub(crate) fn send_raft(
        &mut self,
        messages: &mut Vec<OutgoingMessage>,
        clock: &dyn Clock,
        group: &mut Option<Group>,
    ) {
        if self.transport.is_none() {
            return;
        }
        let mut due = Vec::new();
        for message in messages.drain(..) {
            if message.bulk {
                let bytes = message.entry_bytes();
                if bytes >= LARGE_BYTES && self.is_repeated_too_soon(&message) {
                    continue;
                }
                let waiting_bytes = message.may_wait.then_some(bytes);
                self.bundles.add(message.to, message, waiting_bytes, clock.now(), &mut due);
            } else {
                if message.is_heartbeat() {
                    self.bundles.heartbeat(message.to, clock, &mut due);
                }
                due.push(message);
            }
        }
        self.send_now(due, group);
    }

    /// True if `append` repeats the last large append while the link still has bytes queued. Until
    /// a member has acknowledged its first append, Raft repeats it after each heartbeat, and on a
    /// slow link the copies would take far longer than the entries that the member is missing.
    #[cold]
    fn is_repeated_too_soon(&mut self, append: &OutgoingMessage) -> bool {
        let first = append.first_entry();
        self.last_large.insert(append.to, first) == Some(first) && self.queued_bytes(append.to) > 0
    }

    /// Sends the delayed appends if a commit is overdue, or if this node is not the leader.
    pub(crate) fn send_bundles(
        &mut self,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
        group: &mut Option<Group>,
    ) {
        let mut due = Vec::new();
        match group.as_ref().and_then(Group::awaits_followers) {
            Some(awaited) => self.bundles.poll(awaited, clock, cx, &mut due),
            None => self.bundles.release(|_| true, clock, &mut due),
        }
        self.send_now(due, group);
    }

    /// On a leader that delays appends, lets the log write in progress complete without a wake-up
    /// if the entry also needs a follower's response. The timer for overdue commits limits the
    /// time until the leader notices the completion.
    pub(crate) fn skip_log_wake_up(
        &mut self,
        log: &SharedLog,
        group: Option<&Group>,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
    ) {
        if !self.bundles.is_empty()
            && let Some(index) = group.and_then(Group::awaits_disk_and_followers)
        {
            let mut log = log.borrow_mut();
            if self.bundles.start_timer(index, log.delay(), clock, cx) {
                log.suppress_wake_up();
            }
        }
    }

    /// Sends all appends that were delayed for batching.
    pub(crate) fn send_all_bundles(&mut self, clock: &dyn Clock, group: &mut Option<Group>) {
        let mut due = Vec::new();
        self.bundles.release(|_| true, clock, &mut due);
        self.send_now(due, group);
    }

    /// Stops delaying the appends for `node` for a while, because its own clients wait for them.
    pub(crate) fn hurry(&mut self, node: NodeId, now: Mono, group: &mut Option<Group>) {
        let mut due = Vec::new();
        self.bundles.hurry(node, now, &mut due);
        self.send_now(due, group);
    }

    /// Handles the loss of the bulk link to `node`, and sends all delayed appends.
    pub(crate) fn lose(&mut self, node: NodeId, clock: &dyn Clock, group: &mut Option<Group>) {
        let mut due = Vec::new();
        self.last_large.remove(&node);
        self.bundles.lose(node, clock, &mut due);
        self.send_now(due, group);
    }

    fn send_now(&self, messages: Vec<OutgoingMessage>, group: &mut Option<Group>) {
        for mut message in messages {
            if let Some(group) = group.as_ref().filter(|_| message.may_wait) {
                group.renew_commit(&mut message);
            }
            let link = if message.bulk { LinkKind::Bulk } else { LinkKind::Control };
            let head = |out: &mut Vec<u8>| {
                put_varint(out, self.group.0);
                message.encode_head(out);
            };
            let sent = self.transport.as_ref().is_some_and(|it| {
                it.send(message.to, link, FrameKind::Raft, &head, message.tail())
            });
            if !sent
                && message.bulk
                && let Some(group) = group
            {
                group.unreachable(message.to);
            }
        }
    }

    /// Schedules a notification to `node` for the moment at which the entry at `index` commits.
    pub(crate) fn owe_commit(&mut self, node: NodeId, index: Index) {
        self.commits.owe(node, index);
    }

    /// Sends the commit index to the members that wait for it.
    pub(crate) fn announce_commit(&mut self, clock: &dyn Clock, group: &mut Option<Group>) {
        if self.commits.is_empty() {
            return;
        }
        // Send the delayed appends first: a member cannot use a commit index without the entries.
        let mut held = Vec::new();
        self.bundles.release(|node| self.commits.is_owed(node), clock, &mut held);
        self.send_now(held, group);
        let Some(group) = group.as_ref().filter(|group| group.role() == GroupRole::Leader) else {
            return self.commits.clear();
        };
        let (index, term) = (group.commit(), group.term());
        for node in self.commits.take_due(index) {
            self.send_frame(node, LinkKind::Control, &Frame::Committed { index, term });
        }
    }
}
