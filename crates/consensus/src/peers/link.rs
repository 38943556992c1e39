//! Maintains the outgoing connections to other members, and reconnects whenever a connection
//! breaks.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_env::{Env, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::beat::KeepaliveTimer;
use super::dial::{DialError, dial};
use super::frame::{Deframer, TURN_BYTES_MAX};
use super::outbox::Outbox;
use super::sharding::{IN_SPLIT, PASSING_REFUSAL};
use super::{
    ConnectionPurpose, FrameKind, HandshakeAcceptance, Hello, Inbox, LinkKind, PeerAdmissionPolicy,
    PeerEvent, Secret,
};
use crate::{NodeId, ResourceShare};

/// The most bytes that may be queued on one link. Further frames are dropped, and only Raft
/// messages are sent again.
const QUEUE_BYTES_MAX: usize = 256 * 1024 * 1024;
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The member that a link connects to.
#[derive(Clone, Debug)]
pub(super) struct LinkTarget {
    pub(super) node: NodeId,
    pub(super) instance: u64,
    pub(super) addr: String,
    pub(super) link_kind: LinkKind,
}

/// The dependencies of a link's task.
pub(super) struct LinkContext {
    pub(super) env: Env,
    pub(super) secret: Secret,
    pub(super) admission: Rc<dyn PeerAdmissionPolicy>,
    pub(super) inbox: Inbox,
    pub(super) beat_every: Duration,
}

/// A connection to one member for one kind of traffic, opened again whenever it breaks.
pub(super) struct PeerLink {
    to: LinkTarget,
    queue: RefCell<Outbox>,
    /// The queue limit for Raft messages, which Raft retries. Other frames are not retried, so they
    /// are subject only to their senders' limits and to `QUEUE_BYTES_MAX`.
    raft_bytes_max: Cell<usize>,
    pub(super) up: Cell<bool>,
    closed: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl PeerLink {
    pub(super) fn new(to: LinkTarget, share: ResourceShare) -> Rc<Self> {
        Rc::new(Self {
            to,
            queue: RefCell::default(),
            raft_bytes_max: Cell::new(share.of(QUEUE_BYTES_MAX)),
            up: Cell::new(false),
            closed: Cell::new(false),
            waker: RefCell::default(),
        })
    }

    pub(super) fn keep_to(&self, share: ResourceShare) {
        self.raft_bytes_max.set(share.of(QUEUE_BYTES_MAX));
    }

    pub(super) fn addr(&self) -> String {
        self.to.addr.clone()
    }

    pub(super) fn is_up(&self) -> bool {
        self.up.get()
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queue.borrow().bytes()
    }

    pub(super) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    pub(super) fn push(
        &self,
        kind: FrameKind,
        write: impl FnOnce(&mut Vec<u8>),
        tail: Option<&Bytes>,
    ) -> bool {
        let mut queue = self.queue.borrow_mut();
        let is_full = queue.bytes() > self.raft_bytes_max.get()
            && (kind == FrameKind::Raft || queue.bytes() > QUEUE_BYTES_MAX);
        if !self.up.get() || is_full {
            return false;
        }
        let queued = queue.push(kind, write, tail);
        drop(queue);
        self.wake();
        queued
    }
}

/// Connects to the link's member and sends frames, and reconnects until the link is closed.
pub(super) async fn run(link: Rc<PeerLink>, parts: LinkContext) {
    let mut backoff = BACKOFF_MIN;
    let mut last_error = String::new();
    let mut down_since = parts.env.clock.now();
    let is_shard = || parts.admission.info_for(link.to.node).sharding.shard() != 0;
    while !link.closed.get() {
        match dial_once(&link, &parts).await {
            Ok(stream) => {
                backoff = BACKOFF_MIN;
                last_error.clear();
                link.up.set(true);
                parts.inbox.push(PeerEvent::Up(link.to.node, link.to.link_kind));
                let keepalive = KeepaliveTimer::new(&parts.env, parts.beat_every);
                let stretch = || parts.admission.stretch(link.to.node);
                let ended = pump(&link, stream, keepalive, &stretch).await;
                link.up.set(false);
                down_since = parts.env.clock.now();
                // Free the queued frames, because they will never reach the peer.
                link.queue.take();
                parts.inbox.push(PeerEvent::Down(link.to.node, link.to.link_kind));
                tracing::debug!(
                    node = link.to.node.0, link = ?link.to.link_kind, ?ended,
                    "link down"
                );
            }
            Err(_) if parts.env.clock.now().since(down_since) < PASSING_REFUSAL && is_shard() => {}
            Err(error) => {
                let text = error.to_string();
                let is_trouble = match &error {
                    DialError::Refused(reason) => !reason.starts_with(IN_SPLIT),
                    error => matches!(error, DialError::Stranger(_)),
                };
                if is_trouble && text != last_error {
                    tracing::warn!(
                        node = link.to.node.0,
                        addr = link.to.addr,
                        error = text,
                        "peer does not let us in"
                    );
                }
                last_error = text;
            }
        }
        let jitter = Duration::from_millis(parts.env.rng.below(20));
        parts.env.clock.sleep(backoff + jitter).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

async fn dial_once(link: &PeerLink, parts: &LinkContext) -> Result<Box<dyn Stream>, DialError> {
    let purpose = match link.to.link_kind {
        LinkKind::Control => ConnectionPurpose::Control,
        LinkKind::Bulk => ConnectionPurpose::Bulk,
    };
    let info = parts.admission.info_for(link.to.node);
    let hello = Hello { purpose, info, to: link.to.node, to_instance: link.to.instance };
    let dialled =
        dial(&parts.env, &parts.secret, &link.to.addr, hello).await.inspect_err(|error| {
            if let DialError::Refused(reason) = error {
                parts.admission.turned_away(link.to.node, reason);
            }
        })?;
    // Warn only for the control link, so that each unencrypted member is reported once, not twice.
    if !dialled.is_encrypted
        && parts.secret.cipher().is_some()
        && link.to.link_kind == LinkKind::Control
    {
        let (node, addr) = (link.to.node.0, &link.to.addr);
        tracing::warn!(node, addr, "the connection to this member is not encrypted");
    }
    let HandshakeAcceptance { info, wall_ms } = &dialled.welcome;
    let mut info = info.clone();
    if info.node.0 == 0 {
        // The peer sent WELCOME before it adopted the node ID from our HELLO.
        info.node = link.to.node;
    }
    parts.admission.met(&info, *wall_ms).map_err(DialError::Refused)?;
    Ok(dialled.stream)
}

/// Sends queued frames until the connection breaks, and coalesces them into as few writes as
/// possible.
pub(super) async fn pump(
    link: &PeerLink,
    stream: Box<dyn Stream>,
    keepalive: KeepaliveTimer,
    stretch: &dyn Fn() -> u32,
) -> io::Result<()> {
    let (beats, deframer, sending) = Default::default();
    let mut pump = OutgoingConnection { stream, keepalive, beats, deframer, sending };
    poll_fn(|cx| {
        if link.closed.get() {
            return Poll::Ready(Ok(()));
        }
        pump.listen(cx)?;
        while let Poll::Ready(due) = pump.keepalive.poll(cx, stretch) {
            let (news, mut queue) = (due?, link.queue.borrow_mut());
            if news.is_some() || (pump.is_idle() && queue.bytes() == 0) {
                queue.push_beat(news);
            }
        }
        let mut turn_bytes = TURN_BYTES_MAX;
        while pump.send(cx, &mut turn_bytes)? {
            std::mem::swap(&mut pump.sending, &mut link.queue.borrow_mut());
            if pump.is_idle() {
                break;
            }
        }
        *link.waker.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    })
    .await
}

/// An established outgoing connection.
struct OutgoingConnection {
    stream: Box<dyn Stream>,
    keepalive: KeepaliveTimer,
    /// The received bytes of an incomplete keepalive frame from the acceptor.
    beats: BytesMut,
    deframer: Deframer,
    sending: Outbox,
}

impl OutgoingConnection {
    fn is_idle(&self) -> bool {
        self.sending.bytes() == 0
    }

    /// Reads the acceptor's keepalives, which are the only frames that it sends.
    fn listen(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut heard = [0_u8; 64];
        loop {
            let mut buffer = ReadBuf::new(&mut heard);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                Poll::Ready(Ok(())) => self.beats.extend_from_slice(buffer.filled()),
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(()),
            }
            if self.deframer.take(&mut self.beats) != Ok(None) || self.beats.len() > heard.len() {
                let text = "the peer that accepted the connection sent unexpected data";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            self.keepalive.heard();
            self.keepalive.told(self.deframer.stretch);
        }
    }

    /// Writes queued frames, and subtracts the processed bytes from `turn_bytes`, the budget until
    /// this task must yield. Returns true when everything is written.
    fn send(&mut self, cx: &mut Context<'_>, turn_bytes: &mut usize) -> io::Result<bool> {
        while !self.is_idle() {
            *turn_bytes -= self.sending.check(*turn_bytes);
            if *turn_bytes == 0 {
                self.keepalive.wake_later(cx);
                return Ok(false);
            }
            let rest = self.sending.chunk();
            let rest = rest.get(..*turn_bytes).unwrap_or(rest);
            match Pin::new(&mut self.stream).poll_write(cx, rest) {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(n)) => {
                    self.sending.advance(n);
                    *turn_bytes -= n;
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(false),
            }
            self.keepalive.spoke();
        }
        // Flush, because a TLS stream may still buffer bytes that it has accepted.
        Ok(Pin::new(&mut self.stream).poll_flush(cx)?.is_ready())
    }
}
