//! Connections to shards on other machines, and from other machines to this one's members
//! (`docs/decisions/0076`). The roots do the handshake. The first message says what the connection
//! is for, and the member accepts or refuses that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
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
use quorate_node::shards::links::{Connection, Visitor};
use tokio::sync::{oneshot, watch};

use super::Machine;
use super::requests::{self, ShardRequest};
use crate::router::remote;

/// Enough for an answer at its limit, which may take more bytes here than in a client's protocol.
pub(crate) const LARGEST_MESSAGE_BYTES: usize = 3 * OUTPUT_BYTES_MAX;
/// How long a machine that shuts down waits for the links to its members to end.
const LEAVING_TIME: Duration = Duration::from_secs(2);

/// The first message of a link for commands. Any other is a [`ShardRequest`].
const LINK: &[u8] = &[1];
/// The first byte of the answer to the first message. A refusal goes on with its reason.
const ACCEPTED: u8 = 1;
const REFUSED: u8 = 0;

/// What all links of a machine have in common.
#[derive(Default)]
pub(crate) struct Connections {
    /// Encodes and decodes large messages.
    pub(crate) worker: Arc<Worker>,
    /// The bytes of large answers that this machine's members have not sent yet.
    unsent_bytes: Arc<AtomicUsize>,
    /// For each shard: an entry at or after all that a link has answered. It is 0 unless a link
    /// or a member of this machine may have answered anything.
    answered: RefCell<BTreeMap<ShardId, Rc<Cell<u64>>>>,
    /// True once the machine shuts down. Each link to one of its members has a receiver.
    leaving: watch::Sender<bool>,
}

/// What a member needs to serve a link.
pub(crate) struct Terms {
    pub(crate) worker: Arc<Worker>,
    pub(crate) unsent_bytes: Arc<AtomicUsize>,
    pub(crate) leaving: watch::Receiver<bool>,
    pub(crate) retirement: watch::Receiver<bool>,
}

impl Connections {
    /// The place for that entry.
    pub(crate) fn answered_up_to(&self, shard: ShardId) -> Rc<Cell<u64>> {
        Rc::clone(self.answered.borrow_mut().entry(shard).or_default())
    }

    /// The shards that clients may have used, each with that entry.
    pub(crate) fn used(&self) -> Vec<(ShardId, u64)> {
        let answered = self.answered.borrow();
        answered.iter().map(|(shard, it)| (*shard, it.get())).filter(|(_, it)| *it > 0).collect()
    }

    /// This machine has got a member of `shard`.
    pub(super) fn note_member(&self, shard: ShardId) {
        self.answered_up_to(shard).update(|index| index.max(1));
    }
}

/// One message of its parts.
pub(crate) fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 { parts.swap_remove(0) } else { parts.concat().into() }
}

/// Sends what is queued, and beats. True when nothing is left.
pub(super) fn keep_up(connection: &mut Connection, cx: &mut Context<'_>) -> io::Result<bool> {
    if connection.is_beat_due(cx)? {
        connection.send(Bytes::new());
    }
    connection.flush(cx)
}

/// The next message. Dropping the future loses nothing.
pub(super) async fn receive(connection: &mut Connection) -> io::Result<Bytes> {
    poll_fn(|cx| match connection.receive(cx)? {
        Some(parts) => Poll::Ready(Ok(joined(parts))),
        None => {
            keep_up(connection, cx).map_or_else(|error| Poll::Ready(Err(error)), |_| Poll::Pending)
        }
    })
    .await
}

fn framed(env: &Env, node: &Node, stream: Box<dyn Stream>) -> Connection {
    Connection::new(env, stream, node.election_timeout(), LARGEST_MESSAGE_BYTES)
}

async fn refuse(mut connection: Connection, why: &str) {
    connection.send([&[REFUSED], why.as_bytes()].concat());
    // The other end closes it. If this one did, the reason could be lost.
    while receive(&mut connection).await.is_ok() {}
}

impl Machine {
    pub(crate) fn connections(&self) -> &Connections {
        &self.0.connections
    }

    /// Opens a connection to a member of `shard` on another machine, for `request`, or else for
    /// commands. A machine that is silent for an election timeout does not hold the next one up.
    pub(crate) async fn connect(
        &self,
        shard: ShardId,
        request: Option<&ShardRequest>,
    ) -> Result<Connection, Error> {
        let (clock, root) = (&self.0.env.clock, self.root());
        let mut names = self.candidates(shard);
        names.sort_by_key(|name| !root.reaches(name));
        let (mut names, mut reasons) = (names.iter(), Vec::new());
        let mut attempts: Vec<(&String, Pin<Box<_>>)> = Vec::new();
        loop {
            let next = names.next();
            attempts.extend(next.map(|name| (name, Box::pin(self.attempt(name, shard, request)))));
            if attempts.is_empty() {
                let why =
                    if reasons.is_empty() { "none is known".into() } else { reasons.join("; ") };
                return Err(Error::not_applied(format!(
                    "no machine serves shard {shard} ({why}): see `quorate shard list`"
                )));
            }
            let ended = poll_fn(|cx| {
                let mut all = attempts.iter_mut().map(|(_, it)| it.as_mut().poll(cx)).enumerate();
                let found = all.find(|(_, outcome)| outcome.is_ready());
                found.map_or(Poll::Pending, |(at, outcome)| outcome.map(|it| Some((at, it))))
            });
            let late = async {
                clock.sleep(root.election_timeout()).await;
                None
            };
            match first(ended, late).await {
                Some((_, Ok(connection))) => return Ok(connection),
                Some((at, Err(why))) => reasons.push(format!("{}: {why}", attempts.remove(at).0)),
                None => {}
            }
        }
    }

    async fn attempt(
        &self,
        name: &str,
        shard: ShardId,
        request: Option<&ShardRequest>,
    ) -> Result<Connection, String> {
        let (env, root) = (&self.0.env, self.root());
        let mut connection = framed(env, root, root.dial_shard(name, shard).await?);
        connection.send(request.map_or_else(|| LINK.to_vec(), |it| it.encode(env.clock.now())));
        let verdict = receive(&mut connection).await.map_err(|error| error.to_string())?;
        match verdict.split_first() {
            Some((&ACCEPTED, _)) => Ok(connection),
            _ => Err(String::from_utf8_lossy(verdict.get(1..).unwrap_or_default()).into_owned()),
        }
    }

    /// Serves a connection whose handshake has begun at `began`, until it ends.
    pub(super) async fn serve_visitor(
        &self,
        visitor: Visitor,
        mut stream: Box<dyn Stream>,
        began: Mono,
    ) {
        let (env, connections) = (&self.0.env, self.connections());
        let member = match self.member(visitor.shard) {
            _ if *connections.leaving.borrow() => Err("it is shutting down"),
            Some(member) if member.is_retiring() => Err("its member is leaving"),
            Some(member) if member.serves() => Ok(member),
            Some(_) => Err("its member does not serve"),
            None => Err("it has no member"),
        };
        let member = match member {
            Ok(member) => member,
            Err(why) => return refuse(framed(env, self.root(), stream), why).await,
        };
        let terms = Terms {
            worker: Arc::clone(&connections.worker),
            unsent_bytes: Arc::clone(&connections.unsent_bytes),
            leaving: connections.leaving.subscribe(),
            retirement: member.retirement(),
        };
        let (mut is_served, served) = oneshot::channel::<()>();
        member.spawn(move |env, node| {
            // If this fails, the connection works all the same.
            drop(stream.move_to_this_thread());
            let serving = Box::pin(serve(env, node, stream, terms, began));
            Box::pin(async move { first(serving, is_served.closed()).await })
        });
        // The member's thread ends with its last clone, so none is kept while the connection lasts.
        drop(member);
        first(async { drop(served.await) }, self.root().turns_away(&visitor)).await;
    }

    /// Tells the links to this machine's members to end, and waits for that while `draining` runs.
    pub(super) async fn end_links(&self, draining: impl Future<Output = ()>) {
        let leaving = &self.connections().leaving;
        leaving.send_replace(true);
        let late = self.0.env.clock.sleep(LEAVING_TIME);
        draining.await;
        first(leaving.closed(), late).await;
    }
}

/// Runs on the member's thread.
async fn serve(env: Env, node: Node, stream: Box<dyn Stream>, terms: Terms, began: Mono) {
    let mut connection = framed(&env, &node, stream);
    let Ok(opening) = receive(&mut connection).await else { return };
    if opening == LINK {
        connection.send(vec![ACCEPTED]);
        return Box::pin(remote::serve(env, node, connection, terms)).await;
    }
    drop(terms);
    let request = ShardRequest::decode(opening, began)
        .map_err(|error| Error::not_applied(format!("it can't read the request: {error}")));
    match request.and_then(|request| request.begin(&env, &node)) {
        Ok(pieces) => {
            connection.send(vec![ACCEPTED]);
            requests::deliver(connection, pieces).await;
        }
        Err(Error::NotApplied { reason, .. }) => refuse(connection, &reason).await,
        Err(error) => refuse(connection, &error.to_string()).await,
    }
}
