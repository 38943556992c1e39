//! Delegates paths to another front-end, such as etcd's JSON gateway. This crate checks `Host` and
//! `Origin`, and enforces its body size limits and timeouts. The other front-end is responsible for
//! authentication and authorization.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::Frame;
use quorate_api::Error;
use tokio::sync::{mpsc, oneshot};

use crate::body::{self, ChargedBody};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;

/// Another front-end that serves some paths of the HTTP port.
#[derive(Clone, Debug)]
pub struct MountedService {
    /// Returns true for the paths that the front-end serves.
    pub takes: fn(&str) -> bool,
    /// Returns true for the paths whose response may take arbitrarily long. Such a response ends
    /// when the client disconnects.
    pub is_open_ended: fn(&str) -> bool,
    /// Returns the JSON body of the 503 response for a path and a reason in the front-end's format.
    pub unavailable: fn(&str, &str) -> Bytes,
    /// The channel that delivers requests to the front-end.
    pub requests: mpsc::Sender<MountRequest>,
}

/// The response of a [`MountedService`]. The body is the first chunk and, for a stream, a channel
/// with the other chunks.
pub type MountResponse = axum::http::Response<(Bytes, Option<mpsc::Receiver<Bytes>>)>;

/// A request for a [`MountedService`].
#[derive(Debug)]
pub struct MountRequest {
    /// The request's method, path and headers.
    pub head: Parts,
    /// The client that sent the request.
    pub peer: Arc<Peer>,
    /// The request's body.
    pub body: UnreadBody,
    /// The channel for the response. It is closed when the client disconnects.
    pub respond: oneshot::Sender<MountResponse>,
}

/// A request body that has not been read from the connection yet.
#[derive(Debug)]
pub struct UnreadBody {
    peer: Arc<Peer>,
    body: Body,
}

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// The body exceeds the size limit.
    TooLarge,
    /// The body is incomplete.
    Broken,
}

impl UnreadBody {
    /// Waits for memory and reads the body, which stays charged until the result is dropped.
    ///
    /// # Errors
    /// [`BodyError`].
    pub async fn read(self, bytes_max: usize) -> Result<Bytes, BodyError> {
        let body = body::read_charged(&self.peer.account, self.body, bytes_max, None).await;
        let mut body = body.map_err(|problem| match problem.kind() {
            ProblemKind::TooLarge => BodyError::TooLarge,
            _ => BodyError::Broken,
        })?;
        if self.peer.is_open_ended() {
            body.release_overdraft();
        }
        Ok(Bytes::from_owner(body))
    }
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl MountedService {
    /// Forwards a request to the other front-end, and returns its response.
    pub(crate) async fn answer(
        &self,
        peer: &Arc<Peer>,
        (head, body): (Parts, Body),
    ) -> Result<Response, Problem> {
        let open_ended = (self.is_open_ended)(head.uri.path()).then(|| peer.open_ended());
        let (respond, answer) = oneshot::channel();
        let body = UnreadBody { peer: Arc::clone(peer), body };
        let request = MountRequest { head, peer: Arc::clone(peer), body, respond };
        // `send` may wait for space in the channel. Each connection has one request at a time, so
        // the connection limit bounds the number of waiting requests.
        let stopped = |_| Error::Stopped { reason: "this node has been shut down".into() };
        self.requests.send(request).await.map_err(stopped)?;
        let lost = |_| Error::unknown("the node was shut down before it answered");
        Ok(answer.await.map_err(lost)?.map(|(first, rest)| {
            let Some(rest) = rest else { return Body::from(first) };
            let body = Body::new(ChunkedBody { first: Some(first), rest });
            open_ended.into_iter().fold(body, |body, mark| mark.during(body))
        }))
    }
}

struct ChunkedBody {
    first: Option<Bytes>,
    rest: mpsc::Receiver<Bytes>,
}

impl HttpBody for ChunkedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = self.first.take().map_or_else(|| self.rest.poll_recv(cx), |it| Some(it).into());
        next.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
