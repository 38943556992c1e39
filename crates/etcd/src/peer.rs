//! Holds the state of a connected client, and accounts for the memory of its unread responses.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf, Bytes};
use quorate_api::acl::Credentials;
use quorate_api::audit::{Actor, Sender};
use quorate_api::buffers::{Account, Charge, ReleaseCondition};
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE, UNREAD_BYTES_MAX};
use quorate_env::Stream;
use tokio::sync::{Mutex, MutexGuard};

use crate::server::Server;

/// A connection's watchers pause while it has more than this many bytes of unread events.
const CONNECTION_EVENT_BYTES_MAX: usize = UNREAD_BYTES_MAX / 8;

/// The initial and the maximum polling interval of a response that waits for buffer space.
const SPACE_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// The size class of a response. Small responses are counted separately, so that they can overtake
/// the large responses of their connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SizeClass {
    Small,
    Large,
}

impl SizeClass {
    pub(crate) fn of(bytes: usize) -> Self {
        if bytes > OUTPUT_BYTES_PAUSE { Self::Large } else { Self::Small }
    }
}

/// What is known about a client before its first call.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// The client's address, as `host:port`.
    pub addr: String,
    /// The user names in the client's certificate.
    pub certified_names: Vec<String>,
    /// True if the connection uses TLS.
    pub is_encrypted: bool,
    /// The connection's account in the node's buffer pool.
    pub account: Account,
}

impl ClientInfo {
    pub(crate) fn of(stream: &dyn Stream, account: Account) -> Self {
        Self {
            addr: stream.peer_addr(),
            certified_names: stream.certified_names().to_vec(),
            is_encrypted: stream.is_encrypted(),
            account,
        }
    }
}

/// A gRPC connection, or one request to the gateway.
pub(crate) struct ClientConnection {
    pub(crate) origin: ClientInfo,
    /// True once a call on this connection has had an authenticated caller.
    pub(crate) has_logged_in: Cell<bool>,
    /// The last login that was checked after a read barrier.
    pub(crate) confirmed: RefCell<Option<(Bytes, Credentials)>>,
    /// The number of the connection's calls in progress.
    pub(crate) calls: Cell<usize>,
    /// The number of those calls that may stay open indefinitely.
    pub(crate) long_calls: Cell<usize>,
    /// The sender of the latest command.
    sender: RefCell<Option<Rc<Sender>>>,
    /// Locked by the oldest new call that is waiting for the client to read earlier responses.
    next_call: Mutex<()>,
    small: ResponseQueue,
    large: ResponseQueue,
    /// Unread events. They are counted separately, so that slow watchers can't cause other calls to
    /// be rejected.
    events: Arc<ResponseMemory>,
}

/// A connection's responses of one [`SizeClass`].
#[derive(Default)]
struct ResponseQueue {
    backlog: Arc<ResponseMemory>,
    /// Locked by the response that will be sent next once the client has read enough.
    turn: Mutex<()>,
}

/// The part of a connection's account that one kind of response uses. The gateway's responses are
/// dropped by the HTTP server, which may use any thread.
#[derive(Default)]
struct ResponseMemory {
    bytes: AtomicUsize,
    /// The part of `bytes` that has been encoded, and only waits for the client.
    unread: AtomicUsize,
}

impl ClientConnection {
    pub(crate) fn new(origin: ClientInfo) -> Self {
        Self {
            origin,
            has_logged_in: Cell::new(false),
            confirmed: RefCell::default(),
            calls: Cell::new(0),
            long_calls: Cell::new(0),
            sender: RefCell::default(),
            next_call: Mutex::default(),
            small: ResponseQueue::default(),
            large: ResponseQueue::default(),
            events: Arc::default(),
        }
    }

    /// Returns the identity (user and connection) to which this client's commands are attributed.
    /// The result is the same allocation until `user` changes.
    pub(crate) fn sender(&self, server: &Server, user: Option<Bytes>) -> Rc<Sender> {
        let mut latest = self.sender.borrow_mut();
        latest.take_if(|sender| sender.actor.user != user);
        let create = || Rc::new(Sender { actor: self.actor(user), audit: server.audit.clone() });
        Rc::clone(latest.get_or_insert_with(create))
    }

    /// The client as `user`, for the audit log.
    pub(crate) fn actor(&self, user: Option<Bytes>) -> Actor {
        Actor { protocol: "etcd", addr: self.origin.addr.clone(), user }
    }

    fn responses(&self, size: SizeClass) -> &ResponseQueue {
        if size == SizeClass::Small { &self.small } else { &self.large }
    }

    /// Returns whether the client has to read some of `backlog` before more is added.
    fn must_read(&self, backlog: &ResponseMemory) -> bool {
        backlog.bytes.load(Relaxed) > UNREAD_BYTES_FREE && self.origin.account.must_pause()
    }

    /// Returns whether the client has read enough for another response of `size`.
    pub(crate) fn has_space(&self, size: SizeClass) -> bool {
        !self.must_read(&self.responses(size).backlog)
    }

    /// Waits until the client has read enough to start another call.
    pub(crate) async fn await_call(&self, server: &Server) {
        let _turn = self.next_call.lock().await;
        pause_while(server, || !self.has_space(SizeClass::Small)).await;
    }

    /// Waits for [`ClientConnection::has_space`]. The connection's other waiting responses of the
    /// same size class are blocked until the returned guard is dropped.
    pub(crate) async fn await_turn(&self, server: &Server, size: SizeClass) -> MutexGuard<'_, ()> {
        let turn = self.responses(size).turn.lock().await;
        pause_while(server, || !self.has_space(size)).await;
        turn
    }

    /// Waits until the client has read enough, and the buffer pool has space for a response that
    /// copies `bytes` of shared data. The reply of a read needs only
    /// [`ClientConnection::await_turn`], because the node has already checked that the pool has
    /// space for that reply.
    pub(crate) async fn await_space(&self, server: &Server, bytes: usize) {
        let _turn = self.await_turn(server, SizeClass::of(bytes)).await;
        pause_while(server, || !self.pool_has_space(bytes)).await;
    }

    fn pool_has_space(&self, bytes: usize) -> bool {
        bytes <= UNREAD_BYTES_FREE || self.origin.account.has_space_for(bytes)
    }

    /// True if `bytes` of events may be queued. A client that does not read its events is paused
    /// long before other clients are affected.
    pub(crate) fn has_space_for_events(&self, bytes: usize) -> bool {
        self.events.bytes.load(Relaxed) <= CONNECTION_EVENT_BYTES_MAX
            && !self.must_read(&self.events)
            && self.pool_has_space(bytes)
    }

    /// Tells the buffer pool whether freeing the connection's memory depends on the client reading
    /// or sending. `incomplete` is the size of the requests that the client has yet to finish
    /// sending. One paused watch does not make a client count as stalled while most of its memory
    /// is in writes that wait for the node.
    pub(crate) fn report_waiting(&self, incomplete: usize) {
        let responses =
            self.small.backlog.unread.load(Relaxed) + self.large.backlog.unread.load(Relaxed);
        let unread = responses + self.events.unread.load(Relaxed);
        let account = &self.origin.account;
        let awaits_client =
            responses > UNREAD_BYTES_FREE || unread + incomplete > account.bytes() / 2;
        account.set_awaited(match awaits_client {
            false => ReleaseCondition::Node,
            true if incomplete > unread => ReleaseCondition::Sending,
            true => ReleaseCondition::Reading,
        });
    }

    /// Counts the response `bytes` as unread until the result is dropped.
    pub(crate) fn hold(&self, size: SizeClass, bytes: Bytes) -> QueuedResponse {
        self.charge(&self.responses(size).backlog, bytes.len(), bytes)
    }

    /// Counts the encoded events in `bytes` as unread until the result is dropped.
    pub(crate) fn hold_events(&self, bytes: Bytes) -> QueuedResponse {
        self.charge(&self.events, bytes.len(), bytes)
    }

    /// Counts a response while it waits to be encoded.
    pub(crate) fn reserve(&self, size: SizeClass, bytes: usize) -> QueuedResponse {
        self.charge(&self.responses(size).backlog, bytes, Bytes::new())
    }

    /// Counts events while they are being encoded.
    pub(crate) fn reserve_for_events(&self, bytes: usize) -> QueuedResponse {
        self.charge(&self.events, bytes, Bytes::new())
    }

    fn charge(
        &self,
        backlog: &Arc<ResponseMemory>,
        counted: usize,
        bytes: Bytes,
    ) -> QueuedResponse {
        let (encoded, charge) = (bytes.len(), self.origin.account.charge(counted));
        backlog.bytes.fetch_add(counted, Relaxed);
        backlog.unread.fetch_add(encoded, Relaxed);
        QueuedResponse { bytes, encoded, charge, backlog: Arc::clone(backlog) }
    }
}

async fn pause_while(server: &Server, is_full: impl Fn() -> bool) {
    let mut pause = SPACE_PAUSES.0;
    while is_full() {
        server.env.clock.sleep(pause).await;
        pause = SPACE_PAUSES.1.min(2 * pause);
    }
}

/// A queued response, whose memory stays charged to the connection until it is dropped.
pub(crate) struct QueuedResponse {
    bytes: Bytes,
    /// The initial length of `bytes`.
    encoded: usize,
    charge: Charge,
    backlog: Arc<ResponseMemory>,
}

impl QueuedResponse {
    /// Returns the number of bytes charged for the response.
    pub(crate) fn counted(&self) -> usize {
        self.charge.bytes()
    }
}

impl Drop for QueuedResponse {
    fn drop(&mut self) {
        self.backlog.bytes.fetch_sub(self.counted(), Relaxed);
        self.backlog.unread.fetch_sub(self.encoded, Relaxed);
    }
}

impl AsRef<[u8]> for QueuedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Buf for QueuedResponse {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.charge.account().record_transfer(bytes);
        self.bytes.advance(bytes);
    }
}
