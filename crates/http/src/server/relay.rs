//! Forwards `/v1/nodes/<member>/...` requests to the named member
//! (`docs/design/administration.md`).
//!
//! Each request uses a new connection to the member's peer port. This node first sends information
//! about the client, and then the request with the client's credentials. The target member
//! authenticates and authorizes the request itself.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use quorate_api::buffers::Charge;
use quorate_api::{duration, size};
use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tower::ServiceExt as _;

use super::Server;
use crate::charged;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::session::{self, Session};
use crate::{body, connection, path};

/// The path prefix of forwarded requests.
pub(super) const PREFIX: &str = "/v1/nodes/";

/// Returns the routes that can be forwarded: short requests whose responses differ between members.
pub(super) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/nodes/{member}/cluster/shards", get(answer))
        .route("/v1/nodes/{member}/commands", post(answer))
        .route("/v1/nodes/{member}/doctor", get(answer))
        .route("/v1/nodes/{member}/history", get(answer))
        .route("/v1/nodes/{member}/settings", get(answer))
        .route("/v1/nodes/{member}/settings/{name}", post(answer))
        .route("/v1/nodes/{member}/settings/{name}/reset", post(answer))
}

/// The timeout of a forwarded request, from the end of the handshake to the end of the response.
const PATIENCE: Duration = Duration::from_secs(5);
/// The limit on concurrent forwarded requests, whose connections no client limit covers.
const REQUESTS_MAX: usize = 32;
const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The size limit of a response. It fits the CLIENT LIST of a node at its connection limit.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
const READ_BYTES: usize = 16 * 1024;
/// The first cluster format in which every member verifies a forwarded session. An older member
/// would execute the request as the user `default`.
const SESSIONS_FORMAT: u64 = 7;
/// The request headers that are forwarded.
const HEADERS: [&str; 3] = ["authorization", "content-type", "idempotency-key"];

/// A request for a connection: the member's name, and the channel for the connection or the error.
type DialRequest = (String, oneshot::Sender<Result<Box<dyn Stream>, String>>);

/// Requests connections to other members, and limits the number of forwarded requests.
#[derive(Debug)]
pub(crate) struct RelayDialer {
    dials: mpsc::Sender<DialRequest>,
    places: Semaphore,
}

impl Server {
    /// Returns a receiver of the requests for connections to other members. Only the first call's
    /// receiver works.
    pub fn dials(&self) -> mpsc::Receiver<DialRequest> {
        let (dials, wanted) = mpsc::channel(REQUESTS_MAX);
        let places = Semaphore::new(REQUESTS_MAX);
        self.client.outlets.relays.get_or_init(|| RelayDialer { dials, places });
        wanted
    }

    /// Serves the request that a member forwards over `stream`, unless this node does not serve
    /// HTTP. The member must be authenticated, because it vouches for the client's certificate
    /// names.
    pub async fn serve_relayed(self: Arc<Self>, mut stream: Box<dyn Stream>) {
        if self.client.outlets.relays.get().is_none() {
            return;
        }
        let reading = async {
            let mut json = vec![0; stream.read_u16_le().await?.into()];
            stream.read_exact(&mut json).await?;
            Ok::<Peer, io::Error>(serde_json::from_slice(&json)?)
        };
        match reading.await {
            Ok(mut peer) => {
                peer.local_addr = stream.local_addr();
                peer.is_forwarded = true;
                connection::serve_for(self, peer, stream).await;
            }
            Err(error) => tracing::debug!(%error, "a member has passed on no request"),
        }
    }
}

async fn answer(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (mut head, body) = request.into_parts();
    let target = head.uri.path_and_query().and_then(|it| it.as_str().strip_prefix(PREFIX));
    let (name, rest) = target.and_then(|it| it.split_once('/')).unwrap_or_default();
    let name = String::from_utf8_lossy(&path::decode(name).unwrap_or_default()).into_owned();
    head.uri = format!("/v1/{rest}").parse().map_err(|_| Problem::unexpected_reply())?;
    let status = client.status().await?;
    if name == status.id {
        let router = head.extensions.remove::<Router>().ok_or_else(Problem::unexpected_reply)?;
        let answer = router.oneshot(Request::from_parts(head, body)).await;
        return Ok(answer.unwrap_or_else(|never| match never {}));
    }
    let members = Vec::from_iter(status.members.iter().map(|member| member.id.as_str()));
    if !members.contains(&name.as_str()) {
        let detail = format!("No member is called {name}. The members are {}.", members.join(", "));
        return Err(Problem::new(ProblemKind::NoSuchPath, detail));
    }
    let body = body::read(&client, body, BODY_BYTES_MAX).await?;
    pass_on(&client, &name, &encoded(&head, &body.bytes)?).await
}

/// Encodes the client's information, followed by its request in HTTP/1.0, so that the response ends
/// when the connection closes.
pub(crate) fn encoded(head: &Parts, body: &[u8]) -> Result<Vec<u8>, Problem> {
    let peer = head.extensions.get::<Arc<Peer>>().and_then(|it| serde_json::to_vec(&**it).ok());
    let peer = peer.ok_or_else(Problem::unexpected_reply)?;
    let length = u16::try_from(peer.len()).map_err(|_| Problem::unexpected_reply())?;
    let method = if head.method == Method::POST { "POST" } else { "GET" };
    let line = format!("{method} {} HTTP/1.0\r\ncontent-length: {}\r\n", head.uri, body.len());
    let mut bytes = [&length.to_le_bytes()[..], &peer, line.as_bytes()].concat();
    for name in HEADERS {
        if let Some(value) = head.headers.get(name) {
            bytes.extend([name.as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
    }
    if let Some(Session { forwarded, .. }) = head.extensions.get() {
        bytes.extend(format!("{}: {forwarded}\r\n", session::HEADER).bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(body);
    Ok(bytes)
}

pub(crate) async fn pass_on(
    client: &Client,
    name: &str,
    request: &[u8],
) -> Result<Response, Problem> {
    let unreached = |why: &str| {
        let detail =
            format!("Nothing was changed: forwarding the request to {name} failed: {why}.");
        Problem::new(ProblemKind::NotApplied, detail)
    };
    let (Some(RelayDialer { dials, places }), Some(env)) =
        (client.outlets.relays.get(), &client.env)
    else {
        return Err(unreached("this node does not support forwarding"));
    };
    if client.has_session() && client.health().await?.format < SESSIONS_FORMAT {
        return Err(unreached(
            "a dashboard session is valid on other members only when all of them run version 0.7.0 \
             or later; finish the upgrade, or use the command line",
        ));
    }
    let (asker, dialled) = oneshot::channel();
    let busy = || unreached("too many forwarded requests are in progress on this node");
    let _place = places.try_acquire().map_err(|_| busy())?;
    dials.try_send((name.to_owned(), asker)).map_err(|_| busy())?;
    let dialled = dialled.await.unwrap_or_else(|_| Err("this node has been shut down".to_owned()));
    let stream = dialled.map_err(|why| unreached(&why))?;
    let answer = within(env, exchange(stream, request, client.account().charge(0))).await;
    let response = answer.and_then(|answer| decoded(&answer)).map_err(|why| {
        let detail = format!(
            "No complete response was received from {name}: {why}. A change may have taken effect."
        );
        Problem::new(ProblemKind::Unknown, detail)
    })?;
    if response.status() == StatusCode::UNAUTHORIZED {
        // A 401 would make a browser prompt for a password that this node has already accepted.
        return Err(unreached(
            "that member rejected the credentials; check that the nodes have the same password",
        ));
    }
    Ok(response)
}

/// Returns a receiver that is closed after `PATIENCE`. The timer runs in its own task, because it
/// is bound to its thread, whereas a handler must be `Send`.
fn deadline(env: &Env) -> oneshot::Receiver<()> {
    let (mut running, ended) = oneshot::channel();
    let mut timer = env.clock.sleep(PATIENCE);
    env.tasks.spawn(Box::pin(async move {
        poll_fn(|cx| match running.poll_closed(cx) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => timer.as_mut().poll(cx),
        })
        .await;
    }));
    ended
}

async fn within(env: &Env, work: impl Future<Output = io::Result<Bytes>>) -> Result<Bytes, String> {
    let (mut deadline, mut work) = (pin!(deadline(env)), pin!(work));
    let late = |_| Err(format!("timed out after {}", duration::show(PATIENCE)));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(done.map_err(|error| error.to_string())),
        Poll::Pending => deadline.as_mut().poll(cx).map(late),
    })
    .await
}

async fn exchange(
    mut stream: Box<dyn Stream>,
    request: &[u8],
    mut charge: Charge,
) -> io::Result<Bytes> {
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    loop {
        response.reserve(READ_BYTES);
        let count = stream.read_buf(&mut response).await?;
        if count == 0 {
            return Ok(charged::attach(charge, response.into()));
        }
        if response.len() > ANSWER_BYTES_MAX {
            let limit = size::rounded(ANSWER_BYTES_MAX as u64);
            return Err(io::Error::other(format!("the response exceeds {limit}")));
        }
        charge.set(response.len());
    }
}

/// Parses the status, content type and body of a member's response. Fails if it is incomplete.
fn decoded(bytes: &Bytes) -> Result<Response, String> {
    let parse = || {
        let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
        let mut lines = str::from_utf8(bytes.get(..end)?).ok()?.split("\r\n");
        let body = bytes.slice(end + 4..);
        let (length, mut response) = (body.len(), Response::new(Body::from(body)));
        *response.status_mut() = lines.next()?.split(' ').nth(1)?.parse().ok()?;
        for line in lines {
            let (name, value) = line.split_once(": ")?;
            let name = HeaderName::try_from(name).ok()?;
            if name == header::CONTENT_LENGTH && value.parse() != Ok(length) {
                return None;
            }
            if name == header::CONTENT_TYPE || name == header::RETRY_AFTER {
                response.headers_mut().insert(name, HeaderValue::try_from(value).ok()?);
            }
        }
        Some(response)
    };
    parse().ok_or_else(|| "the member closed the connection".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_response_is_an_error() {
        let whole = "HTTP/1.0 403 Forbidden\r\ncontent-type: a/b\r\ncontent-length: 2\r\n\r\n{}";
        let response = decoded(&whole.into()).unwrap();
        assert_eq!((response.status().as_u16(), response.headers().len()), (403, 1));
        for end in 0..whole.len() {
            assert!(decoded(&Bytes::from(whole).slice(..end)).is_err(), "{end}");
        }
    }
}
