//! Manages the TCP connections between members, which use a custom framing protocol.
//!
//! Each member opens two connections, called links, to every other member, and sends messages only
//! on the links that it opened. The *control* link carries urgent messages (heartbeats, votes, read
//! requests) and the *bulk* link carries large ones (appends, snapshots), so that a large entry
//! never delays a heartbeat. The accepting side sends only keepalives, so that both sides can
//! detect a dead peer. Messages may be lost when a link breaks, and may be reordered between the
//! two links; Raft tolerates both. Within one link, messages stay in order until the sender
//! restarts.

mod beat;
mod cluster_id;
mod connection;
mod dial;
mod encrypted;
mod frame;
mod handshake;
mod inbox;
mod incoming;
mod link;
mod node_info;
mod nonce;
mod outbox;
mod passwords;
mod secret;
mod sharding;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::{Env, Stream};

use crate::{NodeId, Pace};

pub use cluster_id::ClusterId;
pub use connection::Connection;
pub use dial::{DialError, DialledConnection, all_addrs, dial};
pub use frame::{FRAME_BYTES_MAX, FrameKind};
pub use handshake::{ConnectionPurpose, HandshakeAcceptance, Hello, WIRE_FORMAT};
pub use inbox::{Inbox, PeerEvent};
pub use incoming::accept;
pub use node_info::{Formats, NodeInfo};
pub use passwords::Passwords;
pub use secret::Secret;
pub use sharding::{IN_SPLIT, NodeShardingRole, PASSING_REFUSAL, named_shard};

/// One of the two outgoing connections (links) that a node keeps to each other member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    /// The connection for small and urgent messages, such as heartbeats and votes.
    Control,
    /// The connection for messages that may be large, such as appends and snapshots.
    Bulk,
}

/// Returns how many of the handshake decoders (HELLO and WELCOME) accept `bytes`, for fuzzing.
pub(crate) fn decode_handshake(bytes: &bytes::Bytes) -> usize {
    usize::from(Hello::decode(bytes.clone()).is_ok())
        + usize::from(HandshakeAcceptance::decode(bytes.clone()).is_ok())
}

/// Returns the number of complete frames at the start of `buffer`.
pub(crate) fn decode_frames(buffer: &mut bytes::BytesMut) -> usize {
    let mut deframer = frame::Deframer::default();
    std::iter::from_fn(|| deframer.take(buffer).ok().flatten()).count()
}

/// Decides which peers may connect, and describes this node to them. The node crate implements it.
pub trait PeerAdmissionPolicy {
    /// Returns this node's current handshake information.
    fn info(&self) -> NodeInfo;
    /// Returns the handshake information to send to the given member. It differs from `info` only
    /// between the parent and the child of a shard split.
    fn info_for(&self, _: NodeId) -> NodeInfo {
        self.info()
    }
    /// The highest cluster-wide memory limit that this node can adopt, or 0 if it adopts none.
    fn memory_capacity_bytes(&self) -> u64 {
        0
    }
    /// Returns the random IDs of the members' data directories. A peer may authenticate by proving
    /// that it knows one of these IDs, instead of a [password](Passwords).
    fn instances(&self) -> Vec<u64> {
        Vec::new()
    }
    /// Decides whether the authenticated peer that sent `hello` may send us messages. An error is
    /// the reason to show in the peer's log. If this node is waiting to be added, it may adopt the
    /// member ID that `hello` names; the future then resolves once that ID is durable. Also handles
    /// [`ConnectionPurpose::TakenOver`] notifications.
    fn admit(&self, hello: Hello) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>>>>;
    /// Returns whether the already accepted peer process that `info` describes may still send us
    /// messages. Called whenever data from that peer arrives. If false, the connection is closed,
    /// and the peer learns the reason when it connects again.
    fn listens_to(&self, info: &NodeInfo) -> bool;
    /// Reports that an incoming connection from the accepted process `info` has opened or closed.
    fn speaks(&self, info: &NodeInfo, begins: bool);
    /// Returns the factor by which to lengthen the keepalive interval on the links to and from
    /// `node`. The smaller of the two ends' factors applies.
    fn stretch(&self, node: NodeId) -> u32 {
        let _ = node;
        1
    }
    /// Checks the information and wall clock of a peer that has accepted our connection.
    ///
    /// # Errors
    /// The reason why this node rejects the peer; the connection is then closed.
    fn met(&self, info: &NodeInfo, wall_ms: u64) -> Result<(), String>;
    /// Reports that the authenticated node at the address of member `by` rejected our connection
    /// because of `reason`.
    fn turned_away(&self, by: NodeId, reason: &str);
    /// Handles a join request from a node without a cluster. The future resolves to the result.
    fn add_member(
        &self,
        info: NodeInfo,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>>>>;
}

/// This node's outgoing connections (links) to all other members.
pub struct Peers {
    env: Env,
    secret: Secret,
    admission: Rc<dyn PeerAdmissionPolicy>,
    inbox: Inbox,
    beat_every: Duration,
    links: RefCell<BTreeMap<(NodeId, LinkKind), Rc<link::PeerLink>>>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peers({} links)", self.links.borrow().len())
    }
}

impl Peers {
    /// Creates an empty set of links. A link is closed if its peer sends nothing for several
    /// election timeouts.
    pub fn new(
        env: Env,
        secret: Secret,
        admission: Rc<dyn PeerAdmissionPolicy>,
        inbox: Inbox,
        pace: Pace,
    ) -> Rc<Self> {
        let beat_every = pace.election_timeout();
        Rc::new(Self { env, secret, admission, inbox, beat_every, links: RefCell::default() })
    }

    /// Limits the send queues of existing links to `share` of the node's limits. New links take
    /// their share from the inbox.
    pub fn keep_to(&self, share: crate::ResourceShare) {
        self.links.borrow().values().for_each(|link| link.keep_to(share));
    }

    /// Opens and closes links so that they match `members` (node ID, data directory ID, address),
    /// which must not include this node.
    pub fn keep(&self, members: &[(NodeId, u64, String)]) {
        let mut links = self.links.borrow_mut();
        links.retain(|(node, _), link| {
            let kept =
                members.iter().any(|(member, _, addr)| member == node && *addr == link.addr());
            if !kept {
                link.close();
            }
            kept
        });
        for (node, instance, addr) in members {
            for link_kind in [LinkKind::Control, LinkKind::Bulk] {
                links.entry((*node, link_kind)).or_insert_with(|| {
                    let to = link::LinkTarget {
                        node: *node,
                        instance: *instance,
                        addr: addr.clone(),
                        link_kind,
                    };
                    let link = link::PeerLink::new(to, self.inbox.share());
                    let parts = link::LinkContext {
                        env: self.env.clone(),
                        secret: self.secret.clone(),
                        admission: Rc::clone(&self.admission),
                        inbox: self.inbox.clone(),
                        beat_every: self.beat_every,
                    };
                    self.env.tasks.spawn(Box::pin(link::run(Rc::clone(&link), parts)));
                    link
                });
            }
        }
    }

    /// Queues a frame; `write` appends its payload. False when the link is down or its queue is
    /// full. Then nothing was queued, and the peer will never get the frame.
    pub fn send(
        &self,
        to: NodeId,
        link_kind: LinkKind,
        kind: FrameKind,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        self.send_with_tail(to, link_kind, kind, write, None)
    }

    /// Like `send`, for a payload that ends with `tail`. A large tail is not copied.
    pub fn send_with_tail(
        &self,
        to: NodeId,
        link_kind: LinkKind,
        kind: FrameKind,
        write: impl FnOnce(&mut Vec<u8>),
        tail: Option<&bytes::Bytes>,
    ) -> bool {
        let links = self.links.borrow();
        links.get(&(to, link_kind)).is_some_and(|link| link.push(kind, write, tail))
    }

    /// True when the link to `to` is connected.
    pub fn is_up(&self, to: NodeId, link_kind: LinkKind) -> bool {
        self.links.borrow().get(&(to, link_kind)).is_some_and(|link| link.is_up())
    }

    /// Returns the bytes that wait to be sent on the link to `to`. Snapshots are sent only as fast
    /// as this queue empties.
    pub fn queued_bytes(&self, to: NodeId, link_kind: LinkKind) -> usize {
        self.links.borrow().get(&(to, link_kind)).map_or(0, |link| link.queued_bytes())
    }

    /// Serves an incoming connection until it ends. A connection that relays a client request, or
    /// that is for a shard, is returned to the caller after the handshake instead.
    pub async fn serve(&self, stream: Box<dyn Stream>) -> Option<(Hello, Box<dyn Stream>)> {
        let Self { env, secret, admission, inbox, beat_every, .. } = self;
        accept(env, secret, &**admission, inbox, *beat_every, stream).await
    }

    /// Opens a connection to the member `to`, for [`ConnectionPurpose::Relay`] or
    /// [`ConnectionPurpose::Shard`].
    ///
    /// # Errors
    /// A human-readable reason why the connection failed.
    pub async fn open(
        &self,
        to: NodeId,
        addr: &str,
        purpose: ConnectionPurpose,
    ) -> Result<Box<dyn Stream>, String> {
        let hello = Hello { to, ..Hello::to_anyone(self.admission.info(), purpose) };
        match dial(&self.env, &self.secret, addr, hello).await {
            Ok(dialled) => Ok(dialled.stream),
            Err(error) => Err(format!("{addr}: {error}")),
        }
    }

    /// Asks the node at `addr` for its info, or to add us to its cluster
    /// (`ConnectionPurpose::Join`).
    ///
    /// # Errors
    /// The node can't be reached, or refuses.
    pub async fn ask(
        &self,
        addr: &str,
        purpose: ConnectionPurpose,
    ) -> Result<HandshakeAcceptance, DialError> {
        let hello = Hello::to_anyone(self.admission.info(), purpose);
        let dialled = dial(&self.env, &self.secret, addr, hello).await?;
        Ok(dialled.welcome)
    }
}
