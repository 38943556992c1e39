//! Implements etcd's JSON gateway, which serves the gRPC methods as `POST /v3/...` over HTTP/1.1,
//! along with `/version` and `/health`.
//!
//! The HTTP server forwards these requests to the gateway. The request body is read completely
//! first, so a client can't add requests to a watch stream after the stream has started.
//!
//! The gateway has no WebSocket transport, because none of the tested clients uses it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::call::{Call, Metadata};
use crate::method::Method;
use crate::peer::{ClientConnection, ClientInfo, QueuedResponse};
use crate::server::Server;
use crate::services::HealthCriteria;
use crate::stats::CallRecorder;
use crate::status::{Code, Status};
use crate::wire::{CallTransport, Format, RecvResult};
use crate::{ETCD_CLUSTER_VERSION, ETCD_VERSION, services};

/// An HTTP response. The body is the first chunk and, for a stream, a channel with the other
/// chunks.
pub type Response = http::Response<(Bytes, Option<mpsc::Receiver<Bytes>>)>;

/// The path segments after `/v3/` that belong to the gateway. Other paths under `/v3/` may address
/// a node named `v3`.
const SERVICES: [&str; 8] =
    ["kv", "watch", "lease", "cluster", "maintenance", "auth", "lock", "election"];

const METADATA: [&str; 2] = ["grpc-metadata-token", "grpc-metadata-hasleader"];

/// True if the gateway serves `path`.
pub fn takes(path: &str) -> bool {
    matches!(path, "/version" | "/health") || within(path).is_some()
}

/// True if the response for `path` may take arbitrarily long.
pub fn is_open_ended(path: &str) -> bool {
    let method = within(path).and_then(|path| Method::at_json(path).ok());
    matches!(method, Some(Method::Watch | Method::Observe | Method::Lock | Method::Campaign))
}

/// Returns `path` without its version prefix, if it belongs to one of etcd's services.
fn within(path: &str) -> Option<&str> {
    let rest = ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|it| path.strip_prefix(it))?;
    SERVICES.contains(&rest.split('/').next()?).then_some(rest)
}

/// Serves a request for a path that the gateway [`takes`], until the response has ended or the
/// client has disconnected. `read_body` receives the size limit for the body.
pub async fn serve(
    server: Rc<Server>,
    (head, origin): (Parts, ClientInfo),
    read_body: impl AsyncFnOnce(usize) -> Result<Bytes, Status>,
    respond: oneshot::Sender<Response>,
) {
    let peer = Rc::new(ClientConnection::new(origin));
    let (chunks, rest) = mpsc::channel(1);
    let exchange = HttpExchange {
        server: &server,
        peer: &peer,
        requests: RefCell::default(),
        respond: RefCell::new(Some((respond, rest))),
        chunks,
        space: RefCell::new(None),
    };
    let Some(path) = within(head.uri.path()) else { return exchange.report(&head).await };
    let method = match Method::at_json(path).and_then(|method| only_post(&head, method)) {
        Ok(method) => method,
        Err(status) => {
            server.stats.count_failure(&status);
            return exchange.fail(Format::Json, &status).await;
        }
    };
    let tally = CallRecorder::begin(&server, method);
    let format = format_of(method);
    let mut serving = Box::pin(async {
        let metadata = Metadata::of(&head.headers, METADATA);
        let call = Call::begin(&server, &peer, (method, format), metadata).await?;
        let reading = read_body(call.request_bytes_max());
        // Apply the request timeout only to unauthenticated clients. The body of an authenticated
        // client may wait for memory, and only the HTTP server can tell that from a stalled client.
        let body = if call.is_stranger() {
            call.in_time(&exchange, reading).await?
        } else {
            reading.await?
        };
        // Keep the body charged to the buffer pool until the call has ended.
        let _charged = body.clone();
        exchange.requests.replace(RequestBody { body: Some(body), method: Some(method) });
        services::serve(&call, &exchange).await
    });
    let mut unwanted = pin!(exchange.unwanted());
    let result = poll_fn(|cx| match serving.as_mut().poll(cx) {
        Poll::Pending => unwanted.as_mut().poll(cx).map(Ok),
        done @ Poll::Ready(_) => done,
    });
    let result = result.await;
    tally.end(&result);
    match result {
        Err(status) => exchange.fail(format, &status).await,
        // A stream may end without any response.
        Ok(()) => exchange.begin(StatusCode::OK, Bytes::new(), Format::Json),
    }
}

/// Returns the body of the 503 response for `path` on a node that serves no requests for `reason`.
pub fn unavailable(path: &str, reason: &str) -> Bytes {
    let method = within(path).and_then(|path| Method::at_json(path).ok());
    let format = method.map_or(Format::Json, format_of);
    error_response(format, &Status::new(Code::Unavailable, reason.to_owned())).1
}

fn format_of(method: Method) -> Format {
    if method.is_streaming() { Format::JsonLines } else { Format::Json }
}

fn error_response(format: Format, status: &Status) -> (StatusCode, Bytes) {
    let http = StatusCode::from_u16(status.code.http_status());
    let http = http.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let (code, message) = (status.code as u8, &status.message);
    let mut error = json!({ "code": code, "message": message });
    let fields = error.as_object_mut().expect("it is an object");
    fields.extend(status.reason.as_ref().map(|reason| ("reason".into(), json!(reason))));
    if format == Format::JsonLines {
        fields.insert("grpc_code".into(), json!(code));
        fields.insert("http_code".into(), json!(http.as_u16()));
        fields.insert("http_status".into(), json!(http.canonical_reason()));
        error = json!({ "error": error });
    } else {
        fields.insert("error".into(), json!(message));
    }
    (http, Bytes::from(format!("{error}\n")))
}

fn only_post(head: &Parts, method: Method) -> Result<Method, Status> {
    let text = if head.headers.contains_key(header::UPGRADE) {
        "Quorate does not support WebSocket: use gRPC, or a POST request, which streams one JSON \
         message per line"
    } else {
        "Method Not Allowed: use POST"
    };
    let is_post = head.method == http::Method::POST;
    is_post.then_some(method).ok_or_else(|| Status::new(Code::Unimplemented, text))
}

/// One request and its response.
struct HttpExchange<'a> {
    server: &'a Server,
    peer: &'a ClientConnection,
    requests: RefCell<RequestBody>,
    /// The channel for the response's head. It is consumed when the first response is sent.
    respond: RefCell<Option<(oneshot::Sender<Response>, mpsc::Receiver<Bytes>)>>,
    chunks: mpsc::Sender<Bytes>,
    space: RefCell<Option<SendReady>>,
}

/// Resolves to true when another chunk can be sent, or to false if the client has disconnected.
type SendReady = Pin<Box<dyn Future<Output = bool>>>;

#[derive(Default)]
struct RequestBody {
    /// The unread part of the body.
    body: Option<Bytes>,
    method: Option<Method>,
}

impl HttpExchange<'_> {
    /// Sends the response's head and first bytes, unless the head has already been sent.
    fn begin(&self, status: StatusCode, first: Bytes, format: Format) {
        let Some((respond, rest)) = self.respond.take() else { return };
        let mut response = Response::new((first, (format == Format::JsonLines).then_some(rest)));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let users = self.server.api.roster().users();
        if !self.peer.has_logged_in.get() && self.server.tokens.anybody(&users).is_none() {
            // Close the connection of an unauthenticated client. Otherwise such clients could hold
            // all of the node's connections.
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Sending fails only if the client has disconnected.
        drop(respond.send(response));
    }

    /// Resolves when the client has disconnected.
    async fn unwanted(&self) {
        let mut closed = pin!(self.chunks.closed());
        poll_fn(|cx| match &mut *self.respond.borrow_mut() {
            Some((respond, _)) => respond.poll_closed(cx),
            None => closed.as_mut().poll(cx),
        })
        .await;
    }

    /// Sends an error with the fields of old and new versions of etcd: clients read either.
    async fn fail(&self, format: Format, status: &Status) {
        let (http, line) = error_response(format, status);
        if self.respond.borrow().is_some() {
            self.begin(http, line, Format::Json);
        } else {
            // Drop any pending reservation, which is no longer polled and would block this send.
            drop(self.space.take());
            drop(self.chunks.send(line).await);
        }
    }

    /// Serves `/version` and `/health`, which need no authentication.
    async fn report(&self, head: &Parts) {
        let (status, body) = if head.uri.path() == "/version" {
            let cluster = ETCD_CLUSTER_VERSION;
            let all =
                json!({ "etcdserver": ETCD_VERSION, "etcdcluster": cluster, "storage": cluster });
            (StatusCode::OK, all)
        } else {
            let lacks = |part| head.uri.query().unwrap_or_default().split('&').all(|it| it != part);
            let needs = HealthCriteria {
                leader: lacks("serializable=true"),
                space: lacks("exclude=NOSPACE"),
            };
            match services::health(self.server, needs).await {
                Ok(()) => (StatusCode::OK, json!({ "health": "true", "reason": "" })),
                Err(why) => {
                    (StatusCode::SERVICE_UNAVAILABLE, json!({ "health": "false", "reason": why }))
                }
            }
        };
        self.begin(status, body.to_string().into(), Format::Json);
    }
}

impl CallTransport for HttpExchange<'_> {
    fn poll_receive(&self, _: &mut Context<'_>, _: usize) -> Poll<RecvResult> {
        let RequestBody { body, method } = &mut *self.requests.borrow_mut();
        let Some(rest) = body.as_mut().filter(|_| method.is_some_and(Method::has_many_requests))
        else {
            return Poll::Ready(Ok(body.take()));
        };
        let mut values =
            serde_json::Deserializer::from_slice(rest).into_iter::<serde_json::Value>();
        // If the JSON is invalid, pass on the rest of the body so that the decoder rejects it.
        let end = values.next().map(|value| value.map_or(rest.len(), |_| values.byte_offset()));
        Poll::Ready(Ok(end.map(|end| rest.split_to(end))))
    }

    fn awaits_memory(&self) -> bool {
        false
    }

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let mut space = self.space.borrow_mut();
        if space.is_none() && self.chunks.capacity() > 0 {
            return Poll::Ready(Ok(()));
        }
        let waiting = space.get_or_insert_with(|| {
            let chunks = self.chunks.clone();
            Box::pin(async move { chunks.reserve().await.is_ok() })
        });
        let is_open = ready!(waiting.as_mut().poll(cx));
        *space = None;
        Poll::Ready(if is_open { Ok(()) } else { Err(Status::CANCELLED) })
    }

    fn send(&self, response: QueuedResponse) -> Result<(), Status> {
        let bytes = Bytes::from_owner(response);
        if self.respond.borrow().is_none() {
            return self.chunks.try_send(bytes).map_err(|_| Status::CANCELLED);
        }
        let is_stream = self.requests.borrow().method.is_some_and(Method::is_streaming);
        let format = if is_stream { Format::JsonLines } else { Format::Json };
        self.begin(StatusCode::OK, bytes, format);
        Ok(())
    }
}
