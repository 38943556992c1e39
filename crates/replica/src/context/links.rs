//! Decides which messages a replica sends to the other members, and when. The node opens and
//! maintains the connections.

mod bundles;
mod commits;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Context;

use quorate_consensus::codec::put_varint;
use quorate_consensus::peers::{FrameKind, LinkKind, Peers};
use quorate_consensus::{Group, GroupId, GroupRole, Index, NodeId, OutgoingMessage};
use quorate_env::Mono;

use self::commits::CommitNotifier;
use crate::context::links::bundles::DelayedAppends;
use crate::context::local::ReplicaContext;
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

    /// True if `append` repeats the last large append while the link still has bytes queued. Until
    /// a member has acknowledged its first append, Raft repeats it after each heartbeat, and on a
    /// slow link the copies would take far longer than the entries that the member is missing.
    #[cold]
    fn is_repeated_too_soon(&mut self, append: &OutgoingMessage) -> bool {
        let first = append.first_entry();
        self.last_large.insert(append.to, first) == Some(first) && self.queued_bytes(append.to) > 0
    }

    /// Schedules a notification to `node` for the moment at which the entry at `index` commits.
    pub(crate) fn owe_commit(&mut self, node: NodeId, index: Index) {
        self.commits.owed.insert(node, index);
    }
}

/// Sending of Raft messages and commit notifications.
impl ReplicaContext {
    /// Sends Raft's `messages`, except for appends that are delayed so that several can be sent
    /// together.
    pub(crate) fn send_raft(&mut self, messages: &mut Vec<OutgoingMessage>) {
        if self.links.transport.is_none() {
            return;
        }
        let mut due = Vec::new();
        for message in messages.drain(..) {
            if message.bulk {
                let bytes = message.entry_bytes();
                if bytes >= LARGE_BYTES && self.links.is_repeated_too_soon(&message) {
                    continue;
                }
                let waiting_bytes = message.may_wait.then_some(bytes);
                self.links.bundles.add(
                    message.to,
                    message,
                    waiting_bytes,
                    self.env.clock.now(),
                    &mut due,
                );
            } else {
                if message.is_heartbeat() {
                    self.links.bundles.heartbeat(message.to, &*self.env.clock, &mut due);
                }
                due.push(message);
            }
        }
        self.send_now(due);
    }

    /// Sends the delayed appends if a commit is overdue, or if this node is not the leader.
    pub(crate) fn send_bundles(&mut self, cx: &mut Context<'_>) {
        let mut due = Vec::new();
        match self.group().and_then(Group::awaits_followers) {
            Some(awaited) => self.links.bundles.poll(awaited, &*self.env.clock, cx, &mut due),
            None => self.links.bundles.release(|_| true, &*self.env.clock, &mut due),
        }
        self.send_now(due);
    }

    /// On a leader that delays appends, keeps the log write in progress from waking the event loop,
    /// if its entry can't commit without a follower's response anyway. The timer for overdue
    /// commits limits the time until the leader notices that the write has completed.
    pub(crate) fn skip_log_wake_up(&mut self, cx: &mut Context<'_>) {
        if !self.links.bundles.is_empty()
            && let Some(index) = self.group().and_then(Group::awaits_disk_and_followers)
        {
            let mut log = self.log.borrow_mut();
            if self.links.bundles.start_timer(index, log.delay(), &*self.env.clock, cx) {
                log.suppress_wake_up();
            }
        }
    }

    /// Sends all appends that were delayed for batching.
    pub(crate) fn send_all_bundles(&mut self) {
        let mut due = Vec::new();
        self.links.bundles.release(|_| true, &*self.env.clock, &mut due);
        self.send_now(due);
    }

    /// Stops delaying the appends for `node` for a while, because its own clients wait for them.
    pub(crate) fn hurry(&mut self, node: NodeId, now: Mono) {
        let mut due = Vec::new();
        self.links.bundles.hurry(node, now, &mut due);
        self.send_now(due);
    }

    /// Handles the loss of the bulk link to `node`, and sends all delayed appends.
    pub(crate) fn bulk_link_down(&mut self, node: NodeId) {
        let mut due = Vec::new();
        self.links.last_large.remove(&node);
        self.links.bundles.lose(node, &*self.env.clock, &mut due);
        self.send_now(due);
    }

    fn send_now(&mut self, messages: Vec<OutgoingMessage>) {
        for mut message in messages {
            if let Some(group) = self.group().filter(|_| message.may_wait) {
                group.renew_commit(&mut message);
            }
            let link = if message.bulk { LinkKind::Bulk } else { LinkKind::Control };
            let head = |out: &mut Vec<u8>| {
                put_varint(out, self.id.0);
                message.encode_head(out);
            };
            let sent = self.links.transport.as_ref().is_some_and(|it| {
                it.send(message.to, link, FrameKind::Raft, &head, message.tail())
            });
            if !sent
                && message.bulk
                && let Some(group) = &mut self.group
            {
                group.unreachable(message.to);
            }
        }
    }

    /// Sends the commit index to the members that wait for it.
    pub(crate) fn announce_commit(&mut self) {
        if self.links.commits.is_empty() {
            return;
        }
        // Send the delayed appends first: a member cannot use a commit index without the entries.
        let mut held = Vec::new();
        self.links.bundles.release(
            |node| self.links.commits.owed.contains_key(&node),
            &*self.env.clock,
            &mut held,
        );
        self.send_now(held);
        let Some(group) = self.group().filter(|group| group.role() == GroupRole::Leader) else {
            return self.links.commits.clear();
        };
        let (index, term) = (group.commit(), group.term());
        for node in self.links.commits.take_due(index) {
            self.links.send_frame(node, LinkKind::Control, &Frame::Committed { index, term });
        }
    }
}
