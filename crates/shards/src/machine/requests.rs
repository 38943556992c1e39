//! Requests to a shard, wherever it is: to this machine's member if that serves, or else over a
//! connection of their own. The answer is a stream of pieces, and the member makes the next one
//! only as fast as they are taken.

pub(crate) mod codec;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use quorate_api::shards::{ShardId, Slots};
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::links::{Connection, Start};
use tokio::sync::{mpsc, oneshot};

use super::Machine;
use super::backups::PartRequest;
use super::connections::{joined, keep_up, receive};

/// The most connections that a machine has open for [`Machine::ask_shard`]. Further calls wait.
pub(super) const ASKED_MAX: usize = 64;

/// A new kind needs its bytes in [`codec`], and its work in [`ShardRequest::begin`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardRequest {
    /// Its one piece is the reply. A wait is also for all that the member has applied.
    Admin(AdminRequest),
    /// The pieces are for [`Node::hear_key_events`], and never end.
    KeyEvents(Start),
    /// Its one piece has the one of these slots that has about half of their data below it, and
    /// the bytes of all.
    Middle(Slots),
    /// Its part of a backup or of an export.
    Part(PartRequest),
}

/// A piece, the end, or why there are no more.
type Item = Result<Option<Bytes>, Error>;

/// The answer to a request. Dropping it ends the member's work.
#[derive(Debug)]
pub(crate) struct Pieces(mpsc::Receiver<Item>, Option<oneshot::Sender<()>>);

/// Where a member puts the pieces.
pub(super) struct Outlet(mpsc::Sender<Item>, oneshot::Receiver<()>);

/// The only message of the machine that has asked, after its request.
const GO_ON: &[u8] = &[1];

fn stopped() -> Error {
    Error::unknown("the member of the shard has stopped, or can't be reached any more")
}

impl Pieces {
    /// The next piece; `None` after the last one. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Item {
        self.0.recv().await.unwrap_or_else(|| Err(stopped()))
    }

    /// Tells a member that waits for its turn to make the other pieces. Otherwise each shard of a
    /// backup would fill the buffers on its way.
    pub(crate) fn go_on(&mut self) {
        // A member that has ended says so in its next piece.
        self.1.take().and_then(|turn| turn.send(()).ok()).unwrap_or_default();
    }
}

impl Outlet {
    /// Waits until the piece before is taken.
    pub(super) async fn put(&self, piece: Bytes) -> Result<(), Error> {
        self.0.send(Ok(Some(piece))).await.map_err(|_| stopped())
    }

    /// Waits for [`Pieces::go_on`]. Call it once.
    pub(super) async fn await_turn(&mut self) -> Result<(), Error> {
        (&mut self.1).await.map_err(|_| stopped())
    }
}

impl ShardRequest {
    /// Starts the work, on the member's thread. After an error, another member is asked.
    pub(super) fn begin(self, env: &Env, node: &Node) -> Result<Pieces, Error> {
        let (sender, pieces) = mpsc::channel(1);
        let (turn, awaited) = oneshot::channel();
        let outlet = Outlet(sender.clone(), awaited);
        let work: Pin<Box<dyn Future<Output = Result<(), Error>>>> = match self {
            Self::Admin(mut request) => {
                if let AdminRequest::Wait { index, .. } = &mut request {
                    *index = node.applied_index().max(*index);
                }
                let asking = node.administer(request);
                Box::pin(async move { outlet.put(codec::encode_reply(asking.await?)).await })
            }
            Self::Middle(slots) => {
                let node = node.clone();
                Box::pin(async move {
                    let half = node.upper_half(slots).await?;
                    let middle = half
                        .and_then(|(half, bytes)| Some((*half.ranges().first()?.start(), bytes)));
                    let middle =
                        middle.ok_or_else(|| Error::not_applied("one slot has no halves"))?;
                    outlet.put(codec::encode_middle(middle)).await
                })
            }
            Self::Part(request) => Box::pin(request.serve(node.clone(), outlet)),
            Self::KeyEvents(start) => {
                let mut events = node.read_key_events(start)?;
                Box::pin(async move {
                    loop {
                        outlet.put(events.next().await?).await?;
                    }
                })
            }
        };
        env.tasks.spawn(Box::pin(async move {
            let working = async { drop(sender.send(work.await.map(|()| None)).await) };
            first(working, sender.closed()).await;
        }));
        Ok(Pieces(pieces, Some(turn)))
    }
}

impl Machine {
    /// Passes an operator's request to a member of `shard`, here or on another machine. The reply
    /// to [`AdminRequest::ClusterStatus`] has the leader's view of the group, without its figures.
    ///
    /// # Errors
    /// Those of the request, or no member can be reached.
    pub async fn ask_shard(
        &self,
        shard: ShardId,
        request: AdminRequest,
    ) -> Result<AdminReply, Error> {
        codec::decode_reply(self.ask_for_piece(shard, ShardRequest::Admin(request)).await?)
    }

    /// The first piece of the answer of any member of `shard`.
    pub(super) async fn ask_for_piece(
        &self,
        shard: ShardId,
        request: ShardRequest,
    ) -> Result<Bytes, Error> {
        let (mut pieces, _permit) = match self.request_here(shard, request.clone()).await {
            Some(pieces) => (pieces, None),
            None => {
                let permit = self.0.asking.acquire().await.ok();
                (self.request_elsewhere(shard, &request).await?, permit)
            }
        };
        pieces.next().await?.ok_or_else(stopped)
    }

    /// `None` unless this machine's member serves, and accepts the request.
    pub(crate) async fn request_here(
        &self,
        shard: ShardId,
        request: ShardRequest,
    ) -> Option<Pieces> {
        let (asker, answer) = oneshot::channel();
        self.member(shard).filter(|member| member.serves())?.spawn(move |env, node| {
            // The caller may have gone.
            drop(asker.send(request.begin(&env, &node)));
            Box::pin(async {})
        });
        answer.await.ok()?.ok()
    }

    /// Asks the members on other machines, until one accepts the request.
    pub(crate) async fn request_elsewhere(
        &self,
        shard: ShardId,
        request: &ShardRequest,
    ) -> Result<Pieces, Error> {
        let connection = self.connect(shard, Some(request)).await?;
        let ((sender, pieces), (turn, awaited)) = (mpsc::channel(1), oneshot::channel());
        self.0.env.tasks.spawn(Box::pin(async move {
            first(fetch(connection, &sender, awaited), sender.closed()).await;
        }));
        Ok(Pieces(pieces, Some(turn)))
    }
}

/// Takes the pieces from the connection, as fast as they are wanted.
async fn fetch(
    mut connection: Connection,
    sender: &mpsc::Sender<Item>,
    turn: oneshot::Receiver<()>,
) {
    let mut turn = Some(turn);
    loop {
        let is_turn = async {
            match &mut turn {
                Some(turn) => turn.await.unwrap_or_default(),
                None => std::future::pending().await,
            }
            None
        };
        let message = match first(async { Some(receive(&mut connection).await) }, is_turn).await {
            Some(Ok(message)) => message,
            Some(Err(_)) => return,
            None => {
                turn = None;
                connection.send(GO_ON.to_vec());
                continue;
            }
        };
        let item = codec::decode_item(message);
        let is_last = !matches!(item, Ok(Some(_)));
        let broken = poll_fn(|cx| {
            keep_up(&mut connection, cx).map_or(Poll::Ready(false), |_| Poll::Pending)
        });
        if !first(async { sender.send(item).await.is_ok() }, broken).await || is_last {
            return;
        }
    }
}

/// Sends the pieces, until the other end closes the connection.
pub(super) async fn deliver(mut connection: Connection, mut pieces: Pieces) {
    let mut is_done = false;
    let ended = poll_fn(|cx| -> Poll<io::Result<()>> {
        while let Some(parts) = connection.receive(cx)? {
            if joined(parts) != GO_ON {
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }
            pieces.go_on();
        }
        while keep_up(&mut connection, cx)?
            && !is_done
            && let Poll::Ready(item) = pieces.0.poll_recv(cx)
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
