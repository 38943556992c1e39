//! Holds the state of a connected client, and accounts for the memory of its unread responses.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf, Bytes};
use quorate_api::acl::Proof;
use quorate_api::audit::Actor;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE, UNREAD_BYTES_MAX};
use quorate_env::Stream;
use tokio::sync::Mutex;

use crate::server::Server;

/// With more unread events, the watchers of a connection wait.
const CONNECTION_EVENT_BYTES_MAX: usize = UNREAD_BYTES_MAX / 8;

/// The first and the longest pause of a response that waits for space.
const SPACE_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// Small responses are counted apart, so that they pass the large ones of their connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

impl Size {
    pub(crate) fn of(bytes: usize) -> Self {
        if bytes > OUTPUT_BYTES_PAUSE { Self::Large } else { Self::Small }
    }
}

/// What is known about a client before its first call.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// Its `host:port`.
    pub addr: String,
    /// The user names in its certificate.
    pub certified_names: Vec<String>,
    /// True if it uses TLS.
    pub is_encrypted: bool,
}

impl Origin {
    pub(crate) fn of(stream: &dyn Stream) -> Self {
        Self {
            addr: stream.peer_addr(),
            certified_names: stream.certified_names().to_vec(),
            is_encrypted: stream.is_encrypted(),
        }
    }
}

/// A gRPC connection, or one request to the gateway.
pub(crate) struct Peer {
    pub(crate) origin: Origin,
    /// True once a call has had a user.
    pub(crate) has_logged_in: Cell<bool>,
    /// The last login that was checked after a read barrier.
    pub(crate) confirmed: RefCell<Option<(Bytes, Proof)>>,
    /// Its calls under way.
    pub(crate) calls: Cell<usize>,
    small: Responses,
    large: Responses,
    /// They are counted apart, so that slow watchers can't get anybody's calls refused.
    events: Arc<Unread>,
}

/// A connection's responses of one [`Size`].
struct Responses {
    unread: Arc<Unread>,
    /// Held by the one that is next when there is space.
    turn: Mutex<()>,
}

/// The gateway's responses are dropped by the HTTP server, which may use any thread.
struct Unread {
    bytes: AtomicUsize,
    /// Grows whenever the client reads.
    taken: AtomicUsize,
    of_all: Arc<AtomicUsize>,
}

impl Peer {
    pub(crate) fn new(server: &Server, origin: Origin) -> Self {
        let responses = || Responses { unread: Unread::new(&server.unread_bytes), turn: ().into() };
        Self {
            origin,
            has_logged_in: Cell::new(false),
            confirmed: RefCell::default(),
            calls: Cell::new(0),
            small: responses(),
            large: responses(),
            events: Unread::new(&server.unread_event_bytes),
        }
    }

    /// The client as `user`, for the audit log.
    pub(crate) fn actor(&self, user: Option<Bytes>) -> Actor {
        Actor { protocol: "etcd", addr: self.origin.addr.clone(), user }
    }

    fn responses(&self, size: Size) -> &Responses {
        if size == Size::Small { &self.small } else { &self.large }
    }

    /// True if a response of this size may be queued now.
    pub(crate) fn has_space(&self, server: &Server, bytes: usize) -> bool {
        let size = Size::of(bytes);
        let is_next = || size == Size::Small || server.large_reads.try_lock().is_ok();
        self.responses(size).unread.has_space(bytes) && is_next()
    }

    /// Waits until it may, and keeps that space. Connections take turns with their large responses.
    pub(crate) async fn await_space(&self, server: &Server, bytes: usize) -> Held {
        let size = Size::of(bytes);
        let Responses { unread, turn } = self.responses(size);
        let _own_turn = turn.lock().await;
        let _turn = if size == Size::Large { Some(server.large_reads.lock().await) } else { None };
        let mut pause = SPACE_PAUSES.0;
        while !unread.has_space(bytes) {
            server.env.clock.sleep(pause).await;
            pause = SPACE_PAUSES.1.min(2 * pause);
        }
        self.reserve(size, bytes)
    }

    /// True if so many bytes of events may be queued. A client that does not read them has to wait
    /// long before the others.
    pub(crate) fn has_space_for_events(&self, bytes: usize) -> bool {
        self.events.bytes.load(Relaxed) <= CONNECTION_EVENT_BYTES_MAX
            && self.events.has_space(bytes)
    }

    /// Its unread bytes, as far as other clients lack that memory.
    pub(crate) fn missed_bytes(&self) -> usize {
        let full = self.all().into_iter().filter(|it| it.of_all.load(Relaxed) > UNREAD_BYTES_MAX);
        full.map(|it| it.bytes.load(Relaxed)).filter(|bytes| *bytes > UNREAD_BYTES_FREE).sum()
    }

    fn all(&self) -> [&Unread; 3] {
        [&self.small.unread, &self.large.unread, &self.events]
    }

    /// How many bytes the client has read.
    pub(crate) fn taken_bytes(&self) -> usize {
        self.all().into_iter().map(|it| it.taken.load(Relaxed)).fold(0, usize::wrapping_add)
    }

    /// Counts `bytes` as unread until they are dropped.
    pub(crate) fn hold(&self, size: Size, bytes: Bytes) -> Held {
        self.responses(size).unread.hold(bytes.len(), bytes)
    }

    /// The same for events.
    pub(crate) fn hold_events(&self, bytes: Bytes) -> Held {
        self.events.hold(bytes.len(), bytes)
    }

    /// Counts a response while it waits to be encoded.
    pub(crate) fn reserve(&self, size: Size, bytes: usize) -> Held {
        self.responses(size).unread.hold(bytes, Bytes::new())
    }

    /// Counts events while they are being encoded.
    pub(crate) fn reserve_for_events(&self, bytes: usize) -> Held {
        self.events.hold(bytes, Bytes::new())
    }
}

impl Unread {
    fn new(of_all: &Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self { bytes: 0.into(), taken: 0.into(), of_all: Arc::clone(of_all) })
    }

    /// When all clients together leave too much unread, only those that keep up get more, and
    /// nothing large.
    fn has_space(&self, bytes: usize) -> bool {
        self.of_all.load(Relaxed) <= UNREAD_BYTES_MAX
            || self.bytes.load(Relaxed) <= UNREAD_BYTES_FREE && bytes <= OUTPUT_BYTES_PAUSE
    }

    fn hold(self: &Arc<Self>, counted: usize, bytes: Bytes) -> Held {
        self.bytes.fetch_add(counted, Relaxed);
        self.of_all.fetch_add(counted, Relaxed);
        Held { bytes, counted, unread: Arc::clone(self) }
    }
}

/// A response on its way to the client.
pub(crate) struct Held {
    bytes: Bytes,
    counted: usize,
    unread: Arc<Unread>,
}

impl Held {
    /// The bytes that it counts as.
    pub(crate) fn counted(&self) -> usize {
        self.counted
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.unread.bytes.fetch_sub(self.counted, Relaxed);
        self.unread.of_all.fetch_sub(self.counted, Relaxed);
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Buf for Held {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.unread.taken.fetch_add(bytes, Relaxed);
        self.bytes.advance(bytes);
    }
}
