//! Queues received frames until the next event loop iteration. The queue is bounded, and
//! connections are not read while it is full. Snapshot chunks count against their limit until they
//! are on disk, so a slow disk delays only the connection that delivers them.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::{FrameKind, LinkKind};
use crate::{NodeId, ResourceShare};

/// Connections are not read while more than this many bytes are queued.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Connections that deliver snapshots are not read while more snapshot bytes than this are
/// buffered.
const SNAPSHOT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The kind of traffic on a connection, which determines the limits that apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrafficKind {
    /// The connection delivers messages, but no snapshots.
    Messages,
    /// The connection delivers messages and snapshot chunks.
    Snapshots,
}

/// A received frame, or a change in the state of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// A frame from a member.
    Frame {
        /// The sender.
        from: NodeId,
        /// The kind of frame.
        kind: FrameKind,
        /// The frame's payload.
        payload: Bytes,
    },
    /// Our connection to a member is ready.
    Up(NodeId, LinkKind),
    /// Our connection to a member has broken: queued frames may be lost.
    Down(NodeId, LinkKind),
}

#[derive(Default)]
struct InboxState {
    events: VecDeque<PeerEvent>,
    bytes: usize,
    snapshot_bytes: usize,
    reader: Option<Waker>,
    writers: Vec<Waker>,
    /// For each incoming link: the random ID of the sender's process (`run`) and the newest
    /// connection's number.
    newest: BTreeMap<(NodeId, LinkKind), (u64, u64)>,
    connections: u64,
    share: ResourceShare,
    bytes_max: usize,
    snapshot_bytes_max: usize,
}

/// Identifies one of the successive connections that a peer has opened for a link.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionId {
    link: (NodeId, LinkKind),
    run: u64,
    number: u64,
}

/// A single-threaded queue that passes received frames and link events to the event loop.
#[derive(Clone)]
pub struct Inbox(Rc<RefCell<InboxState>>);

impl Default for Inbox {
    fn default() -> Self {
        Self::new(ResourceShare::WHOLE)
    }
}

impl std::fmt::Debug for Inbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Inbox({})", self.0.borrow().events.len())
    }
}

impl Inbox {
    /// Creates an empty inbox for a member with this `share` of the node's limits.
    pub fn new(share: ResourceShare) -> Self {
        let inbox = Self(Rc::default());
        inbox.keep_to(share);
        inbox
    }

    /// Resizes the inbox's limits to a new `share` of the node's limits.
    pub fn keep_to(&self, share: ResourceShare) {
        let mut state = self.0.borrow_mut();
        (state.share, state.bytes_max) = (share, share.of(WAITING_BYTES_MAX));
        state.snapshot_bytes_max = share.of(SNAPSHOT_BYTES_MAX);
        state.wake_writers();
    }

    pub(super) fn share(&self) -> ResourceShare {
        self.0.borrow().share
    }

    /// Adds an event and wakes the event loop.
    pub(super) fn push(&self, event: PeerEvent) {
        let mut state = self.0.borrow_mut();
        match &event {
            PeerEvent::Frame { kind: FrameKind::Snapshot, payload, .. } => {
                state.snapshot_bytes += payload.len();
            }
            PeerEvent::Frame { payload, .. } => state.bytes += payload.len(),
            PeerEvent::Up(..) | PeerEvent::Down(..) => {}
        }
        state.events.push_back(event);
        if let Some(waker) = state.reader.take() {
            waker.wake();
        }
    }

    /// Registers a new incoming connection of kind `link` from node `from`. `run` is the random ID
    /// of that node's process.
    pub(super) fn connect(&self, from: NodeId, run: u64, link: LinkKind) -> ConnectionId {
        let mut state = self.0.borrow_mut();
        state.connections += 1;
        let source = ConnectionId { link: (from, link), run, number: state.connections };
        state.newest.insert(source.link, (run, source.number));
        source
    }

    /// True if the peer process that opened `source` has since opened a newer connection of the
    /// same kind. Frames that still arrive on `source` would be out of order.
    pub(super) fn is_replaced(&self, source: ConnectionId) -> bool {
        let newest = self.0.borrow().newest.get(&source.link).copied();
        newest.is_some_and(|(run, number)| run == source.run && number > source.number)
    }

    /// Ready when the inbox has space for more frames from a connection with this kind of traffic.
    pub(super) fn poll_space(&self, traffic_kind: TrafficKind, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.borrow_mut();
        let snapshots = traffic_kind == TrafficKind::Snapshots;
        if state.bytes <= state.bytes_max
            && !(snapshots && state.snapshot_bytes > state.snapshot_bytes_max)
        {
            return Poll::Ready(());
        }
        state.writers.push(cx.waker().clone());
        Poll::Pending
    }

    /// Removes the oldest event. A snapshot chunk counts against the limit until [`Inbox::settle`]
    /// is called for it.
    pub fn pop(&self) -> Option<PeerEvent> {
        let mut state = self.0.borrow_mut();
        let event = state.events.pop_front()?;
        match &event {
            PeerEvent::Frame { kind, payload, .. } if *kind != FrameKind::Snapshot => {
                state.bytes -= payload.len();
                state.wake_writers();
            }
            _ => {}
        }
        Some(event)
    }

    /// Releases `payload_bytes` of the snapshot limit, once a chunk is no longer in memory.
    pub fn settle(&self, payload_bytes: usize) {
        let mut state = self.0.borrow_mut();
        state.snapshot_bytes = state.snapshot_bytes.saturating_sub(payload_bytes);
        state.wake_writers();
    }

    /// Wakes `cx` at the next event; ready if there is one already.
    pub fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.borrow_mut();
        if !state.events.is_empty() {
            return Poll::Ready(());
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl InboxState {
    fn wake_writers(&mut self) {
        if self.bytes <= self.bytes_max {
            self.writers.drain(..).for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: FrameKind, bytes: usize) -> PeerEvent {
        PeerEvent::Frame { from: NodeId(1), kind, payload: Bytes::from(vec![0; bytes]) }
    }

    #[test]
    fn unwritten_snapshot_chunks_block_further_chunks_but_not_raft_messages() {
        let inbox = Inbox::default();
        let mut cx = Context::from_waker(Waker::noop());
        let mut is_open = |traffic_kind| inbox.poll_space(traffic_kind, &mut cx).is_ready();
        inbox.push(frame(FrameKind::Snapshot, SNAPSHOT_BYTES_MAX + 1));
        assert!(inbox.pop().is_some());
        assert!(!is_open(TrafficKind::Snapshots), "taken, but not written yet");
        assert!(is_open(TrafficKind::Messages));
        inbox.settle(SNAPSHOT_BYTES_MAX + 1);
        assert!(is_open(TrafficKind::Snapshots));
    }

    #[test]
    fn a_full_inbox_blocks_peer_connections_until_a_frame_is_consumed() {
        let inbox = Inbox::default();
        let mut cx = Context::from_waker(Waker::noop());
        inbox.push(frame(FrameKind::Raft, WAITING_BYTES_MAX + 1));
        assert!(inbox.poll_space(TrafficKind::Messages, &mut cx).is_pending());
        assert!(inbox.pop().is_some());
        assert!(inbox.poll_space(TrafficKind::Messages, &mut cx).is_ready());
    }
}
