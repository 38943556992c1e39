//! Holds the information about the client of an HTTP connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::audit::Actor;
use quorate_api::buffers::Account;
use quorate_env::Stream;
use serde::{Deserialize, Serialize};

/// Information about the client of a connection. It is sent along with a request that is forwarded
/// to another member.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Peer {
    /// The client's address, as `host:port`.
    pub addr: String,
    /// The address to which the client has connected.
    pub(crate) local_addr: String,
    /// The user names in the client's certificate.
    pub certified_names: Vec<String>,
    /// True if the connection uses TLS.
    pub is_encrypted: bool,
    /// True if another member has forwarded the request.
    #[serde(skip)]
    pub(crate) is_forwarded: bool,
    /// The connection's account in the node's buffer pool.
    #[serde(skip)]
    pub account: Account,
    /// The number of live `LongPollGuard` guards.
    #[serde(skip)]
    open_ended: AtomicUsize,
}

impl Peer {
    pub(crate) fn of(stream: &dyn Stream) -> Self {
        Self {
            addr: stream.peer_addr(),
            local_addr: stream.local_addr(),
            certified_names: stream.certified_names().to_vec(),
            is_forwarded: false,
            account: Account::default(),
            open_ended: AtomicUsize::new(0),
            is_encrypted: stream.is_encrypted(),
        }
    }

    /// Marks the current response as one that may take arbitrarily long.
    pub(crate) fn open_ended(self: &Arc<Self>) -> LongPollGuard {
        self.open_ended.fetch_add(1, Ordering::Relaxed);
        LongPollGuard(Arc::clone(self))
    }

    pub(crate) fn is_open_ended(&self) -> bool {
        self.open_ended.load(Ordering::Relaxed) > 0
    }

    /// The client as `user`, for the audit log.
    pub(crate) fn actor(&self, user: Option<Bytes>) -> Actor {
        Actor { protocol: "http", addr: self.addr.clone(), user }
    }
}

/// A guard for a response that may take arbitrarily long, such as a watch or a lock request. While
/// it exists, inactivity does not close the connection. The connection is closed if the client
/// closes its sending side or the server shuts down, which drops the handler and the body.
#[derive(Debug)]
pub(crate) struct LongPollGuard(Arc<Peer>);

impl LongPollGuard {
    /// Wraps `body` so that this guard lives until the body is dropped.
    pub(crate) fn during(self, body: Body) -> Body {
        Body::new(LongPollBody { body, _mark: self })
    }
}

impl Drop for LongPollGuard {
    fn drop(&mut self) {
        self.0.open_ended.fetch_sub(1, Ordering::Relaxed);
    }
}

struct LongPollBody {
    body: Body,
    _mark: LongPollGuard,
}

impl HttpBody for LongPollBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }
}
