//! Serves connections from other members: it performs the accepting side of the handshake, and then
//! reads frames into the inbox.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut as _, BytesMut};
use quorate_env::mux::PEER_MAGIC;
use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::beat::KeepaliveTimer;
use super::dial::{HANDSHAKE_TIME, put_message, take_message};
use super::frame::{Deframer, TURN_BYTES_MAX};
use super::inbox::TrafficKind;
use super::node_info::NodeInfo;
use super::nonce::Nonce;
use super::passwords::{Credential, LOADING, Passwords, UNKNOWN_DIALLER};
use super::secret::{ACCEPTOR, DIALLER};
use super::{
    ConnectionPurpose, FrameKind, HandshakeAcceptance, Hello, Inbox, LinkKind, PeerAdmissionPolicy,
    PeerEvent, Secret, encrypted, frame,
};

/// The initial size of a connection's read buffer, and the minimum space reserved when it grows.
const READ_BYTES: usize = 64 * 1024;
/// The most buffer space that is reserved in advance because the previous frame was large.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// Serves one connection until it ends. Each end sends data or a keepalive once per `beat_every`. A
/// connection for [`ConnectionPurpose::Relay`] or [`ConnectionPurpose::Shard`] is returned after
/// its handshake instead.
pub async fn accept(
    env: &Env,
    secret: &Secret,
    admission: &dyn PeerAdmissionPolicy,
    inbox: &Inbox,
    beat_every: Duration,
    stream: Box<dyn Stream>,
) -> Option<(Hello, Box<dyn Stream>)> {
    let addr = stream.peer_addr();
    let shaken =
        quorate_env::timeout(env, HANDSHAKE_TIME, shake(env, secret, admission, stream)).await;
    let shaken = shaken.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
    let AcceptedConnection { hello, mut stream, is_old } =
        shaken.inspect_err(|error| tracing::debug!(%addr, %error, "handshake failed")).ok()??;
    match hello.purpose {
        ConnectionPurpose::Control | ConnectionPurpose::Bulk => {
            let keepalive = KeepaliveTimer::new(env, beat_every);
            let _speaking = ConnectedPeerGuard::of(admission, &hello.info);
            let _old_link = secret.passwords().filter(|_| is_old).map(Passwords::hold_old_link);
            if let Err(error) = read_frames(admission, inbox, &hello, keepalive, stream).await {
                tracing::debug!(from = hello.info.node.0, %error, "peer connection ended");
            }
        }
        ConnectionPurpose::Join => {
            let verdict = match admission.add_member(hello.info).await {
                Ok(()) => vec![1],
                Err(reason) => [&[0][..], reason.as_bytes()].concat(),
            };
            if let Err(error) = put_message(&mut stream, &verdict).await {
                tracing::debug!(%addr, %error, "the node that asked to be added has disconnected");
            }
        }
        ConnectionPurpose::Probe
        | ConnectionPurpose::MemoryCapacity
        | ConnectionPurpose::TakenOver { .. } => {}
        ConnectionPurpose::Relay | ConnectionPurpose::Shard(_) => return Some((hello, stream)),
    }
    None
}

/// Accepts a relay or shard connection only from this cluster, and only if it names this member.
fn admit_relay(admission: &dyn PeerAdmissionPolicy, hello: &Hello) -> Result<(), String> {
    let own = admission.info();
    if own.cluster.0 == 0 || (own.cluster, own.node) != (hello.info.cluster, hello.to) {
        return Err(format!("another node answers at its address: {}", own.name));
    }
    let is_heard = admission.listens_to(&hello.info);
    is_heard.then_some(()).ok_or_else(|| format!("{} is no longer a member", hello.info.name))
}

/// An incoming connection whose handshake has succeeded.
struct AcceptedConnection {
    hello: Hello,
    stream: Box<dyn Stream>,
    /// True if the connecting node's HELLO announced no authentication key (a password hash or a
    /// data directory ID). Nodes of 0.6.0 never announce one.
    is_old: bool,
}

/// Performs the accepting side of the handshake. Returns `None` if the peer was rejected.
async fn shake(
    env: &Env,
    secret: &Secret,
    admission: &dyn PeerAdmissionPolicy,
    mut stream: Box<dyn Stream>,
) -> io::Result<Option<AcceptedConnection>> {
    let mut magic = [0; PEER_MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    let said = take_message(&mut stream).await?;
    let (mut hello, nonce) = match Hello::decode(said.clone()) {
        Ok(hello) if magic == PEER_MAGIC => hello,
        Ok(_) => return Ok(None),
        Err(error) => return refuse_hello(stream, &error.to_string()).await.map(|()| None),
    };
    let Some(credential) = &Credential::for_acceptor(secret, admission, (&hello, &nonce)) else {
        tracing::debug!(addr = %stream.peer_addr(), "refused a node that lacks the password");
        let reason = if secret.is_loading() { LOADING } else { UNKNOWN_DIALLER };
        return refuse_hello(stream, reason).await.map(|()| None);
    };
    credential.mask(&nonce, [&mut hello.info.instance, &mut hello.to_instance]);
    let is_old = !nonce.announces(credential.key(secret));
    let mut info = admission.info();
    if hello.purpose == ConnectionPurpose::MemoryCapacity {
        info.max_memory_bytes = admission.memory_capacity_bytes();
    }
    let Some(mut stream) = prove(env, (secret, credential), info, stream, (&said, nonce)).await?
    else {
        return Ok(None);
    };
    let verdict = match hello.purpose {
        _ if let Some(why) = admission.info().mismatch(&hello.info) => Err(why),
        ConnectionPurpose::Control
        | ConnectionPurpose::Bulk
        | ConnectionPurpose::TakenOver { .. } => admission.admit(hello.clone()).await,
        ConnectionPurpose::Probe | ConnectionPurpose::MemoryCapacity => Ok(()),
        ConnectionPurpose::Relay | ConnectionPurpose::Shard(_) => admit_relay(admission, &hello),
        // The caller accepts or rejects a join request once the membership change is committed.
        ConnectionPurpose::Join => return Ok(Some(AcceptedConnection { hello, stream, is_old })),
    };
    match verdict {
        Ok(()) => put_message(&mut stream, &[1]).await?,
        Err(reason) => {
            put_message(&mut stream, &[&[0][..], reason.as_bytes()].concat()).await?;
            stream.shutdown().await?;
            return Ok(None);
        }
    }
    Ok(Some(AcceptedConnection { hello, stream, is_old }))
}

/// Rejects a HELLO by sending an empty WELCOME and then the reason. Peers of every wire format can
/// read this reply.
async fn refuse_hello(mut stream: Box<dyn Stream>, reason: &str) -> io::Result<()> {
    put_message(&mut stream, b"").await?;
    put_message(&mut stream, reason.as_bytes()).await
}

/// Sends WELCOME, and exchanges the proofs of the secret. Returns the connection if the dialler
/// knows the secret; it is encrypted if both sides can do that.
async fn prove(
    env: &Env,
    (secret, credential): (&Secret, &Credential),
    info: NodeInfo,
    mut stream: Box<dyn Stream>,
    (hello, nonce): (&[u8], Nonce),
) -> io::Result<Option<Box<dyn Stream>>> {
    let secret = credential.key(secret);
    let mut welcome = HandshakeAcceptance { info, wall_ms: env.clock.wall_ms() };
    let own = Nonce::draw(env, welcome.info.run);
    credential.mask(&own, [&mut welcome.info.instance]);
    if let Some(shared) = &secret.accepted().find(|it| nonce.offer(it, b"").is_some()) {
        let ours = welcome.encode(&own.offering(shared, hello));
        put_message(&mut stream, &ours).await?;
        return encrypted::accepted(shared, stream, [hello, &ours]).await;
    }
    let ours = welcome.encode(&own);
    put_message(&mut stream, &ours).await?;
    put_message(&mut stream, &secret.prove(ACCEPTOR, &[hello, &ours])).await?;
    let proof = take_message(&mut stream).await?;
    let reason: &[u8] = if !secret.verify(DIALLER, &[hello, &ours], &proof) {
        b"\0this node has another cluster secret"
    } else if secret.cipher().is_some_and(|cipher| cipher.is_required()) {
        b"\0this node requires certificates of other members: run a newer version"
    } else {
        return Ok(Some(stream));
    };
    put_message(&mut stream, reason).await?;
    Ok(None)
}

pub(super) async fn read_frames(
    admission: &dyn PeerAdmissionPolicy,
    inbox: &Inbox,
    hello: &Hello,
    keepalive: KeepaliveTimer,
    stream: Box<dyn Stream>,
) -> io::Result<()> {
    let from = hello.info.node;
    let link =
        if hello.purpose == ConnectionPurpose::Bulk { LinkKind::Bulk } else { LinkKind::Control };
    let source = inbox.connect(from, hello.info.run, link);
    let buffer = BytesMut::with_capacity(READ_BYTES);
    let unsent = Vec::new();
    let (traffic_kind, frame_bytes, turn_bytes) = (TrafficKind::Messages, 0, 0);
    let mut deframer = Deframer::default();
    let mut incoming = IncomingConnection {
        stream,
        buffer,
        frame_bytes,
        turn_bytes,
        traffic_kind,
        keepalive,
        unsent,
    };
    loop {
        loop {
            match deframer.take(&mut incoming.buffer) {
                Ok(Some((kind, payload))) => {
                    incoming.frame_bytes = payload.len();
                    if kind == FrameKind::Snapshot {
                        incoming.traffic_kind = TrafficKind::Snapshots;
                    }
                    inbox.push(PeerEvent::Frame { from, kind, payload });
                }
                Ok(None) => break,
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
        incoming.keepalive.told(deframer.stretch);
        if poll_fn(|cx| incoming.poll(inbox, &|| admission.stretch(from), cx)).await? == 0 {
            return Ok(());
        }
        if !admission.listens_to(&hello.info) {
            return Err(io::Error::other("the connecting node is no longer accepted as a peer"));
        }
        if inbox.is_replaced(source) {
            return Err(io::Error::other("the node has opened a newer connection"));
        }
    }
}

/// A guard that registers an incoming connection with [`PeerAdmissionPolicy`] until it is dropped.
struct ConnectedPeerGuard<'a> {
    admission: &'a dyn PeerAdmissionPolicy,
    info: &'a NodeInfo,
}

impl<'a> ConnectedPeerGuard<'a> {
    fn of(admission: &'a dyn PeerAdmissionPolicy, info: &'a NodeInfo) -> Self {
        admission.speaks(info, true);
        Self { admission, info }
    }
}

impl Drop for ConnectedPeerGuard<'_> {
    fn drop(&mut self) {
        self.admission.speaks(self.info, false);
    }
}

/// An incoming connection that delivers frames. This end sends only keepalives on it.
struct IncomingConnection {
    stream: Box<dyn Stream>,
    buffer: BytesMut,
    /// The size of the last frame. The read buffer is sized for a similar next frame, because
    /// growing the buffer later would copy it.
    frame_bytes: usize,
    /// The bytes read since this connection last yielded to other tasks.
    turn_bytes: usize,
    traffic_kind: TrafficKind,
    keepalive: KeepaliveTimer,
    unsent: Vec<u8>,
}

impl IncomingConnection {
    /// Reads into the buffer; 0 means that the connection has ended.
    fn poll(
        &mut self,
        inbox: &Inbox,
        stretch: &dyn Fn() -> u32,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if inbox.poll_space(self.traffic_kind, cx).is_pending() {
            // The inbox is full and reading is paused, so do not count this time against the peer.
            self.keepalive.heard();
        } else if self.turn_bytes >= TURN_BYTES_MAX {
            self.keepalive.wake_later(cx);
        } else if let Poll::Ready(read) = self.poll_read(cx)? {
            self.keepalive.heard();
            self.turn_bytes += read;
            return Poll::Ready(Ok(read));
        }
        self.turn_bytes = 0;
        while let Poll::Ready(due) = self.keepalive.poll(cx, stretch) {
            let news = due?;
            // An unsent earlier keepalive is enough, unless there is a new multiplier to announce.
            if self.unsent.is_empty() || news.is_some() {
                frame::put_beat(&mut self.unsent, news);
            }
        }
        self.send(cx)?;
        Poll::Pending
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // Space for a large frame is already reserved. Growing the buffer near its end would copy
        // it.
        let is_large = self.buffer.len() > READ_BYTES_MAX;
        if !is_large && self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            let frame = (self.frame_bytes + self.frame_bytes / 4).min(READ_BYTES_MAX);
            self.buffer.reserve(READ_BYTES.max(frame));
        }
        let mut space = (&mut self.buffer).limit(TURN_BYTES_MAX - self.turn_bytes);
        pin!(self.stream.read_buf(&mut space)).poll(cx)
    }

    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.unsent) {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(n)) => drop(self.unsent.drain(..n)),
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(()),
            }
        }
        // Flush, because a TLS stream may still buffer bytes that it has accepted.
        match Pin::new(&mut self.stream).poll_flush(cx) {
            Poll::Ready(flushed) => flushed,
            Poll::Pending => Ok(()),
        }
    }
}
