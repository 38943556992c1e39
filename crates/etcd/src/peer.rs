//! The other end of a connection, and the responses that it has not read.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::{Buf, Bytes};
use quorate_api::acl::Proof;
use quorate_api::audit::Actor;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE, UNREAD_BYTES_MAX};
use quorate_env::Stream;

use crate::server::Server;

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
    unread: Arc<Unread>,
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
        let of_all = Arc::clone(&server.unread_bytes);
        Self {
            origin,
            has_logged_in: Cell::new(false),
            confirmed: RefCell::default(),
            calls: Cell::new(0),
            unread: Arc::new(Unread { bytes: 0.into(), taken: 0.into(), of_all }),
        }
    }

    /// The client as `user`, for the audit log.
    pub(crate) fn actor(&self, user: Option<Bytes>) -> Actor {
        Actor { protocol: "etcd", addr: self.origin.addr.clone(), user }
    }

    /// True if a response of this size may be queued. When all clients together leave too much
    /// unread, only those that keep up get more, and nothing large.
    pub(crate) fn has_space(&self, bytes: usize) -> bool {
        self.unread.of_all.load(Relaxed) <= UNREAD_BYTES_MAX
            || self.unread.bytes.load(Relaxed) <= UNREAD_BYTES_FREE && bytes <= OUTPUT_BYTES_PAUSE
    }

    /// A number that changes whenever the client reads.
    pub(crate) fn progress(&self) -> usize {
        self.unread.taken.load(Relaxed)
    }

    /// Counts `bytes` as unread until they are dropped.
    pub(crate) fn hold(&self, bytes: Bytes) -> Held {
        let counted = bytes.len();
        self.unread.bytes.fetch_add(counted, Relaxed);
        self.unread.of_all.fetch_add(counted, Relaxed);
        Held { bytes, counted, unread: Arc::clone(&self.unread) }
    }
}

/// A response on its way to the client.
pub(crate) struct Held {
    bytes: Bytes,
    counted: usize,
    unread: Arc<Unread>,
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
