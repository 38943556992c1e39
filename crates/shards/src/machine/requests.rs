//! Sends internal requests to a shard: to the local member if it can serve them, and otherwise over
//! a dedicated connection to another node. A response is a stream of byte chunks, called pieces.
//! The stream has backpressure, so the member produces pieces only as fast as they are consumed.

pub(crate) mod codec;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use quorate_api::namespace::Namespaces;
use quorate_api::shards::{ShardId, Slots};
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::links::{Connection, StartPosition};
use tokio::sync::{mpsc, oneshot};

use super::ShardHost;
use super::backups::PartRequest;
use super::connections::{flush_with_heartbeat, joined, receive};

/// The maximum number of connections that a node keeps open for [`ShardHost::ask_shard`].
/// Additional calls wait.
pub(super) const REMOTE_REQUESTS_MAX: usize = 64;

/// An internal request to a shard. A new variant needs an encoding in [`codec`] and a handler in
/// [`ShardRequest::start`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardRequest {
    /// An administrative request, whose response is a single encoded reply. For `WAIT`, the member
    /// raises the awaited log index to at least its own applied index.
    Admin(AdminRequest),
    /// Requests an endless stream of keyspace events, which [`Node::hear_key_events`] decodes.
    KeyEvents(StartPosition),
    /// Requests the slot that divides the data of the given slots roughly in half, and the total
    /// size of that data in bytes.
    Median(Slots),
    /// Requests the estimated size of the keys that eviction must keep.
    /// Requires cluster format 5.
    KeptBytes,
    /// Requests the reason why the shard's search indexes do not fit these namespaces, or an empty
    /// response. Requires cluster format 5.
    IndexConflict(Namespaces),
    /// Requests the shard's part of a backup or an export.
    Part(PartRequest),
}

/// One item of a response stream: a chunk of bytes, `None` at the end of the stream, or an error.
type ChunkResult = Result<Option<Bytes>, Error>;

/// The receiving end of a shard's response stream. Dropping it cancels the request on the member.
#[derive(Debug)]
pub(crate) struct ChunkReceiver {
    items: mpsc::Receiver<ChunkResult>,
    resume: Option<oneshot::Sender<()>>,
}

/// The sending end of a response stream, to which the shard member writes.
pub(super) struct ChunkSender {
    items: mpsc::Sender<ChunkResult>,
    resume: oneshot::Receiver<()>,
}

/// Tells a remote member to resume a paused response stream. This is the only message that the
/// requesting node sends after the request itself.
const RESUME: &[u8] = &[1];

fn stopped() -> Error {
    Error::unknown("the shard's replica has stopped or become unreachable")
}

impl ChunkReceiver {
    /// Returns the next chunk of the response, or `None` at the end. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> ChunkResult {
        self.items.recv().await.unwrap_or_else(|| Err(stopped()))
    }

    /// Tells a member that paused after its first chunk to send the rest of the response. A backup
    /// reads one shard at a time; without the pause, every other shard would fill its buffers.
    pub(crate) fn go_on(&mut self) {
        // Ignore a failed send: if the member has stopped, the next read of the stream reports it.
        if let Some(resume) = self.resume.take() {
            resume.send(()).unwrap_or_default();
        }
    }
}

impl ChunkSender {
    /// Sends one chunk of the response, after waiting until the previous chunk has been consumed.
    pub(super) async fn put(&self, piece: Bytes) -> Result<(), Error> {
        self.items.send(Ok(Some(piece))).await.map_err(|_| stopped())
    }

    /// Pauses until the requester calls [`ChunkReceiver::go_on`]. Must be called at most once.
    pub(super) async fn wait_for_resume(&mut self) -> Result<(), Error> {
        (&mut self.resume).await.map_err(|_| stopped())
    }
}

impl ShardRequest {
    /// Starts executing the request, and returns the response stream. Must run on the member's
    /// thread. If this returns an error, the requester tries another member.
    pub(super) fn start(self, env: &Env, node: &Node) -> Result<ChunkReceiver, Error> {
        let (sender, pieces) = mpsc::channel(1);
        let (resume, resume_receiver) = oneshot::channel();
        let output = ChunkSender { items: sender.clone(), resume: resume_receiver };
        let work: Pin<Box<dyn Future<Output = Result<(), Error>>>> = match self {
            Self::Admin(mut request) => {
                if let AdminRequest::Wait { index, .. } = &mut request {
                    *index = node.applied_index().max(*index);
                }
                let reply = node.administer(request);
                Box::pin(async move { output.put(codec::encode_reply(reply.await?)).await })
            }
            Self::Median(slots) => {
                let node = node.clone();
                Box::pin(async move {
                    let half = node.upper_half(slots).await?;
                    let median = half
                        .and_then(|(half, bytes)| Some((*half.ranges().first()?.start(), bytes)));
                    let median = median.ok_or_else(|| {
                        Error::not_applied("a shard with only one slot can't be split")
                    })?;
                    output.put(codec::encode_median(median)).await
                })
            }
            Self::KeptBytes => {
                let node = node.clone();
                Box::pin(
                    async move { output.put(codec::encode_size(node.kept_bytes().await?)).await },
                )
            }
            Self::IndexConflict(namespaces) => {
                let node = node.clone();
                Box::pin(async move {
                    node.catch_up().await?;
                    output.put(node.index_conflict(&namespaces).unwrap_or_default().into()).await
                })
            }
            Self::Part(request) => Box::pin(request.serve(node.clone(), output)),
            Self::KeyEvents(start) => {
                let mut events = node.read_key_events(start)?;
                Box::pin(async move {
                    loop {
                        output.put(events.next().await?).await?;
                    }
                })
            }
        };
        env.tasks.spawn(Box::pin(async move {
            let working = async { drop(sender.send(work.await.map(|()| None)).await) };
            first(working, sender.closed()).await;
        }));
        Ok(ChunkReceiver { items: pieces, resume: Some(resume) })
    }
}

impl ShardHost {
    /// Sends an administrative request to a local or remote member of `shard`. The reply to
    /// [`AdminRequest::ClusterStatus`] contains the leader's view of the group, but no metrics.
    ///
    /// # Errors
    /// The request fails, or no member of the shard is reachable.
    pub async fn ask_shard(
        &self,
        shard: ShardId,
        request: AdminRequest,
    ) -> Result<AdminReply, Error> {
        codec::decode_reply(self.request_first_piece(shard, ShardRequest::Admin(request)).await?)
    }

    /// Sends `request` to a local or remote member of `shard`, and returns the first chunk of the
    /// response.
    pub(super) async fn request_first_piece(
        &self,
        shard: ShardId,
        request: ShardRequest,
    ) -> Result<Bytes, Error> {
        let (mut pieces, _permit) = match self.request_local(shard, request.clone()).await {
            Some(pieces) => (pieces, None),
            None => {
                let permit = self.0.request_permits.acquire().await.ok();
                (self.request_remote(shard, &request).await?, permit)
            }
        };
        pieces.next().await?.ok_or_else(stopped)
    }

    /// Sends `request` to the local member of `shard`. Returns `None` if no local member is
    /// serving, or if the member rejects the request.
    pub(crate) async fn request_local(
        &self,
        shard: ShardId,
        request: ShardRequest,
    ) -> Option<ChunkReceiver> {
        let (sender, response) = oneshot::channel();
        self.member(shard).filter(|member| member.serves())?.spawn(move |env, node| {
            // The send fails only if the caller no longer waits for the result.
            drop(sender.send(request.start(&env, &node)));
            Box::pin(async {})
        });
        response.await.ok()?.ok()
    }

    /// Tries the members of `shard` on other nodes until one of them accepts `request`.
    pub(crate) async fn request_remote(
        &self,
        shard: ShardId,
        request: &ShardRequest,
    ) -> Result<ChunkReceiver, Error> {
        let connection = self.connect(shard, Some(request)).await?.connection;
        let (sender, pieces) = mpsc::channel(1);
        let (resume, resume_receiver) = oneshot::channel();
        self.0.env.tasks.spawn(Box::pin(async move {
            first(receive_response(connection, &sender, resume_receiver), sender.closed()).await;
        }));
        Ok(ChunkReceiver { items: pieces, resume: Some(resume) })
    }
}

/// Forwards response chunks from `connection` to `sender`, only as fast as they are consumed. Also
/// forwards the `resume` signal to the remote member.
async fn receive_response(
    mut connection: Connection,
    sender: &mpsc::Sender<ChunkResult>,
    resume: oneshot::Receiver<()>,
) {
    let mut resume = Some(resume);
    loop {
        let resumed = async {
            match &mut resume {
                Some(resume) => resume.await.unwrap_or_default(),
                None => std::future::pending().await,
            }
            None
        };
        let message = match first(async { Some(receive(&mut connection).await) }, resumed).await {
            Some(Ok(message)) => message,
            Some(Err(_)) => return,
            None => {
                resume = None;
                connection.send(RESUME.to_vec());
                continue;
            }
        };
        let item = codec::decode_item(message);
        let is_last = !matches!(item, Ok(Some(_)));
        let broken = poll_fn(|cx| {
            flush_with_heartbeat(&mut connection, cx).map_or(Poll::Ready(false), |_| Poll::Pending)
        });
        if !first(async { sender.send(item).await.is_ok() }, broken).await || is_last {
            return;
        }
    }
}

/// Writes the response stream `pieces` to `connection`, and returns when the requester closes the
/// connection.
pub(super) async fn send_response(mut connection: Connection, mut pieces: ChunkReceiver) {
    let mut is_done = false;
    let ended = poll_fn(|cx| -> Poll<io::Result<()>> {
        while let Some(parts) = connection.receive(cx)? {
            if joined(parts) != RESUME {
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }
            pieces.go_on();
        }
        while flush_with_heartbeat(&mut connection, cx)?
            && !is_done
            && let Poll::Ready(item) = pieces.items.poll_recv(cx)
        {
            let item = item.unwrap_or_else(|| Err(stopped()));
            is_done = !matches!(item, Ok(Some(_)));
            connection.send(codec::encode_item(&item));
        }
        Poll::Pending
    });
    let ended = ended.await;
    tracing::debug!(?ended, "the connection of a request has ended");
}
