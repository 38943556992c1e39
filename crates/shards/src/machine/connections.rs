//! Opens connections to shard members on other nodes, and accepts connections to local shard
//! members (`docs/design/shards.md`). The two nodes' root group members perform the handshake. The
//! first message then either opens a *link*, which forwards client commands, or contains a
//! [`ShardRequest`] or a [`ResponseAck`]. The shard member accepts or refuses the connection.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::worker::Worker;
use quorate_env::{Env, Mono, Stream};
use quorate_node::Node;
use quorate_node::shards::links::{Connection, RemoteRouter};
use tokio::sync::{oneshot, watch};

use super::ShardHost;
use super::requests::{self, ShardRequest};
use crate::router::remote;
use crate::router::returns::{PopRequeuer, RECEIPT_TIMEOUT, ResponseAck, UnackedPops};

/// The maximum size of a message between nodes. It must fit the largest allowed reply, whose
/// internal encoding can be larger than its encoding in the client's protocol.
pub(crate) const LARGEST_MESSAGE_BYTES: usize = 3 * OUTPUT_BYTES_MAX;
/// How long a node that is shutting down waits for other nodes to close the connections on which
/// they forward client commands.
const LINK_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two attempts to send a `ResponseAck`, which tells another node how many
/// responses arrived before a forwarding connection broke.
const RECEIPT_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The first message on a connection that forwards client commands. Any other first message is a
/// [`ShardRequest`] or a [`ResponseAck`].
const LINK: &[u8] = &[1];
/// The first byte of the response when a member accepts a new connection.
const ACCEPTED: u8 = 1;
/// The first byte of the response when a connection is refused. The reason follows as text.
const REFUSED: u8 = 0;

/// The state shared by all connections that forward client commands to or from this node.
#[derive(Default)]
pub(crate) struct Connections {
    /// The worker thread that encodes and decodes large messages.
    pub(crate) worker: Arc<Worker>,
    /// For each shard, a log index that covers all responses that this node's routers have
    /// received. `WAIT` uses this index. It is 0 only if this node's clients cannot have used the
    /// shard, either remotely or through a local member.
    answered: RefCell<BTreeMap<ShardId, Arc<AtomicU64>>>,
    /// Set to true when this node begins to shut down. Each incoming connection that forwards
    /// client commands holds a receiver.
    leaving: watch::Sender<bool>,
    pub(crate) returns: PopRequeuer,
}

/// A connection that a member on another node has accepted.
pub(crate) struct AcceptedLink {
    pub(crate) connection: Connection,
    node_name: String,
    /// The ID of the connection if it forwards client commands, for use in a later `ResponseAck`.
    /// Versions before 0.6.0 send no ID, and accept no `ResponseAck`.
    link: Option<u64>,
}

/// The shared resources and shutdown signals that a member needs to serve client commands forwarded
/// by another node.
pub(crate) struct ServeContext {
    pub(crate) worker: Arc<Worker>,
    pub(crate) leaving: watch::Receiver<bool>,
    pub(crate) retirement: watch::Receiver<bool>,
    pub(crate) returns: PopRequeuer,
}

impl Connections {
    /// Returns the shared log index that covers all responses received from `shard`.
    pub(crate) fn answered_up_to(&self, shard: ShardId) -> Arc<AtomicU64> {
        Arc::clone(self.answered.borrow_mut().entry(shard).or_default())
    }

    /// Returns the shards that this node's clients may have used, each with a log index that covers
    /// all responses received from the shard.
    pub(crate) fn used(&self) -> Vec<(ShardId, u64)> {
        let answered = self.answered.borrow();
        let indexes = answered.iter().map(|(shard, index)| (*shard, index.load(Ordering::Relaxed)));
        indexes.filter(|(_, index)| *index > 0).collect()
    }

    /// Records that this node has a member of `shard`, so that `WAIT` includes the shard.
    pub(super) fn mark_used(&self, shard: ShardId) {
        self.answered_up_to(shard).fetch_max(1, Ordering::Relaxed);
    }
}

/// Concatenates the fragments of a message. A single fragment is not copied.
pub(crate) fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 { parts.swap_remove(0) } else { parts.concat().into() }
}

/// Queues a heartbeat if one is due, and flushes the connection. Returns true if all queued data
/// has been written.
pub(super) fn flush_with_heartbeat(
    connection: &mut Connection,
    cx: &mut Context<'_>,
) -> io::Result<bool> {
    if connection.is_beat_due(cx)? {
        connection.send(Bytes::new());
    }
    connection.flush(cx)
}

/// Waits for the next message, and sends heartbeats meanwhile. This function is cancel safe.
pub(super) async fn receive(connection: &mut Connection) -> io::Result<Bytes> {
    poll_fn(|cx| match connection.receive(cx)? {
        Some(parts) => Poll::Ready(Ok(joined(parts))),
        None => flush_with_heartbeat(connection, cx)
            .map_or_else(|error| Poll::Ready(Err(error)), |_| Poll::Pending),
    })
    .await
}

fn framed(env: &Env, node: &Node, stream: Box<dyn Stream>) -> Connection {
    Connection::new(env, stream, node.election_timeout(), LARGEST_MESSAGE_BYTES)
}

async fn refuse(mut connection: Connection, why: &str, returns: &PopRequeuer) {
    connection.send([&[REFUSED], why.as_bytes()].concat());
    // Wait for the peer to close the connection. Closing it here could discard the refusal before
    // the peer has read it.
    while let Ok(message) = receive(&mut connection).await {
        // Accept a `ResponseAck` even on a refused connection. Handling it needs no shard member,
        // and the member may have moved away since the forwarding connection broke.
        if let Some(receipt) = ResponseAck::decode(message) {
            returns.settle(receipt);
        }
    }
}

impl ShardHost {
    pub(crate) fn connections(&self) -> &Connections {
        &self.0.connections
    }

    /// Counts this node's pending operations that put undelivered popped elements back into their
    /// keys.
    pub fn reclaiming(&self) -> usize {
        self.connections().returns.pending()
    }

    /// Opens a link to a member of `shard` on another node. Also returns a channel for the link's
    /// final response count, which a background task then sends to that node as a [`ResponseAck`].
    pub(crate) async fn open_link(
        &self,
        shard: ShardId,
    ) -> Result<(Connection, Option<oneshot::Sender<u64>>), Error> {
        let AcceptedLink { connection, node_name, link } = self.connect(shard, None).await?;
        let Some(link) = link else { return Ok((connection, None)) };
        let (sender, responses) = oneshot::channel();
        let machine = self.clone();
        self.0.env.tasks.spawn(Box::pin(async move {
            let Ok(responses) = responses.await else { return };
            let receipt = ResponseAck { link, responses };
            let clock = &machine.0.env.clock;
            let deadline = clock.now() + RECEIPT_TIMEOUT;
            while let Err(error) = Box::pin(machine.send_receipt(&node_name, shard, receipt)).await
            {
                if clock.now() >= deadline {
                    return tracing::warn!(
                        member = node_name, %shard, %error,
                        "a popped element may have been lost with the connection to this member"
                    );
                }
                clock.sleep(RECEIPT_RETRY_PAUSE).await;
            }
        }));
        Ok((connection, Some(sender)))
    }

    async fn send_receipt(
        &self,
        name: &str,
        shard: ShardId,
        receipt: ResponseAck,
    ) -> io::Result<()> {
        let stream = self.root().dial_shard(name, shard).await.map_err(io::Error::other)?;
        let mut connection = framed(&self.0.env, self.root(), stream);
        connection.send(receipt.encode());
        // Flush before reading, because a node without a member of the shard sends its refusal
        // before it reads the `ResponseAck`.
        poll_fn(|cx| Poll::Ready(connection.flush(cx))).await?;
        receive(&mut connection).await.map(drop)
    }

    /// Connects to a member of `shard` on another node. The connection carries `request`, or client
    /// commands if `request` is `None`. If a node does not respond within an election timeout, the
    /// next candidate is tried in parallel.
    pub(crate) async fn connect(
        &self,
        shard: ShardId,
        request: Option<&ShardRequest>,
    ) -> Result<AcceptedLink, Error> {
        let clock = &self.0.env.clock;
        let root = self.root();
        let mut names = self.candidates(shard);
        names.sort_by_key(|name| !root.reaches(name));
        let mut untried = names.iter();
        let mut reasons = Vec::new();
        let mut attempts: Vec<(&String, Pin<Box<_>>)> = Vec::new();
        loop {
            if let Some(name) = untried.next() {
                attempts.push((name, Box::pin(self.connect_to(name, shard, request))));
            }
            if attempts.is_empty() {
                assert_eq!(reasons.len(), names.len(), "every candidate must have failed once");
                let why = if reasons.is_empty() {
                    "no replica is known".into()
                } else {
                    reasons.join("; ")
                };
                return Err(Error::not_applied(format!(
                    "no node serves shard {shard} ({why}): see `quorate shard list`"
                )));
            }
            let ended = poll_fn(|cx| {
                let mut polls =
                    attempts.iter_mut().map(|(_, pending)| pending.as_mut().poll(cx)).enumerate();
                let found = polls.find(|(_, outcome)| outcome.is_ready());
                found.map_or(Poll::Pending, |(index, outcome)| {
                    outcome.map(|result| Some((index, result)))
                })
            });
            let timeout = async {
                clock.sleep(root.election_timeout()).await;
                None
            };
            match first(ended, timeout).await {
                Some((_, Ok(accepted))) => return Ok(accepted),
                Some((index, Err(why))) => {
                    reasons.push(format!("{}: {why}", attempts.remove(index).0));
                }
                None => {}
            }
        }
    }

    async fn connect_to(
        &self,
        name: &str,
        shard: ShardId,
        request: Option<&ShardRequest>,
    ) -> Result<AcceptedLink, String> {
        let env = &self.0.env;
        let root = self.root();
        let mut connection = framed(env, root, root.dial_shard(name, shard).await?);
        connection
            .send(request.map_or_else(|| LINK.to_vec(), |request| request.encode(env.clock.now())));
        let response = receive(&mut connection).await.map_err(|error| error.to_string())?;
        match response.split_first() {
            Some((&ACCEPTED, rest)) => {
                let link = rest.first_chunk().copied().map(u64::from_be_bytes);
                Ok(AcceptedLink { connection, node_name: name.to_owned(), link })
            }
            _ => Err(String::from_utf8_lossy(response.get(1..).unwrap_or_default()).into_owned()),
        }
    }

    /// Hands an incoming connection to the local member of the requested shard, and waits until the
    /// connection ends. `began` is the time at which the handshake started.
    pub(super) async fn serve_shard_connection(
        &self,
        visitor: RemoteRouter,
        mut stream: Box<dyn Stream>,
        began: Mono,
    ) {
        let env = &self.0.env;
        let connections = self.connections();
        let member = match self.member(visitor.shard) {
            _ if *connections.leaving.borrow() => Err("it is shutting down"),
            Some(member) if member.is_retiring() => Err("its replica is being removed"),
            Some(member) if member.serves() => Ok(member),
            Some(_) => Err("its replica is not serving requests"),
            None => Err("it has no replica of the shard"),
        };
        let member = match member {
            Ok(member) => member,
            Err(why) => {
                return refuse(framed(env, self.root(), stream), why, &connections.returns).await;
            }
        };
        let serve_context = ServeContext {
            worker: Arc::clone(&connections.worker),
            leaving: connections.leaving.subscribe(),
            retirement: member.retirement(),
            returns: connections.returns.clone(),
        };
        let (mut serving_guard, served) = oneshot::channel::<()>();
        member.spawn(move |env, node| {
            // If the socket cannot move to this thread's executor, it keeps working on its original
            // executor.
            drop(stream.move_to_this_thread());
            let serving = Box::pin(serve(env, node, stream, serve_context, began));
            Box::pin(async move { first(serving, serving_guard.closed()).await })
        });
        // The member's thread exits only when its last handle is dropped, so do not hold a handle
        // for the lifetime of the connection.
        drop(member);
        first(async { drop(served.await) }, self.root().turns_away(&visitor)).await;
    }

    /// Asks other nodes to stop forwarding client commands to this node, and runs `draining`. Then
    /// waits until their connections have closed, or until a timeout.
    pub(super) async fn close_links(&self, draining: impl Future<Output = ()>) {
        let leaving = &self.connections().leaving;
        leaving.send_replace(true);
        let timeout = self.0.env.clock.sleep(LINK_CLOSE_TIMEOUT);
        draining.await;
        first(leaving.closed(), timeout).await;
    }
}

/// Reads a connection's first message, and then serves either forwarded client commands or one
/// [`ShardRequest`]. Runs on the member's thread.
async fn serve(
    env: Env,
    node: Node,
    stream: Box<dyn Stream>,
    serve_context: ServeContext,
    began: Mono,
) {
    let mut connection = framed(&env, &node, stream);
    let Ok(opening) = receive(&mut connection).await else { return };
    let returns = serve_context.returns.clone();
    if opening == LINK {
        let sent_pops = UnackedPops::new(&env, returns);
        connection.send([[ACCEPTED].as_slice(), &sent_pops.link.to_be_bytes()].concat());
        return Box::pin(remote::serve(env, node, connection, serve_context, sent_pops)).await;
    }
    drop(serve_context);
    if let Some(receipt) = ResponseAck::decode(opening.clone()) {
        returns.settle(receipt);
        connection.send(vec![ACCEPTED]);
        // The peer closes the connection after it has read the response.
        return drop(receive(&mut connection).await);
    }
    let request = ShardRequest::decode(opening, began).map_err(|error| {
        Error::not_applied(format!("the remote node can't decode the request: {error}"))
    });
    match request.and_then(|request| request.start(&env, &node)) {
        Ok(pieces) => {
            connection.send(vec![ACCEPTED]);
            requests::send_response(connection, pieces).await;
        }
        Err(Error::NotApplied { reason, .. }) => refuse(connection, &reason, &returns).await,
        Err(error) => refuse(connection, &error.to_string(), &returns).await,
    }
}
