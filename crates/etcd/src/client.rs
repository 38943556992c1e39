//! Implements a small gRPC client for etcd's API, which works with both Quorate and etcd.
//!
//! The client uses one connection, and has no retries or timeouts. To cancel a call, drop its
//! future, or drop both its [`Receiver`] and its [`Sender`].

use std::future::poll_fn;
use std::io;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use quorate_env::Stream;

use crate::frame::{Deframer, framed};
use crate::messages::{AuthenticateRequest, AuthenticateResponse, Message};
use crate::method::Method;
use crate::status::{Code, Status};

const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// Large enough that many unread streams still leave flow control credit for the others.
const CONNECTION_WINDOW_BYTES: u32 = 256 * STREAM_WINDOW_BYTES;
/// The largest size that protobuf allows. Memory is allocated only as the bytes arrive.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// A connection to a server of etcd's API. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    connection: SendRequest<Bytes>,
    origin: Uri,
    metadata: HeaderMap,
}

impl Client {
    /// Begins HTTP/2 on `stream`, a connection to `addr` (`host:port`). With TLS, the handshake
    /// must have asked for [`crate::ALPN`].
    ///
    /// The returned future drives the connection, so it must run concurrently with the calls. It
    /// ends when the connection is lost, or all clients and calls are dropped.
    ///
    /// # Errors
    /// The connection has failed, or `addr` is not an address.
    pub async fn connect(
        stream: Box<dyn Stream>,
        addr: &str,
    ) -> io::Result<(Self, impl Future<Output = ()> + Send + use<>)> {
        let scheme = if stream.is_encrypted() { "https" } else { "http" };
        let origin = format!("{scheme}://{addr}/").parse().map_err(io::Error::other)?;
        let handshake = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .enable_push(false)
            .handshake(stream);
        let (connection, driver) = handshake.await.map_err(io::Error::other)?;
        let driver = async {
            if let Err(error) = driver.await {
                // Each call in progress receives this error too.
                tracing::debug!(%error, "a gRPC connection has ended");
            }
        };
        let metadata = HeaderMap::from_iter([
            (header::CONTENT_TYPE, crate::grpc::CONTENT_TYPE),
            (header::TE, HeaderValue::from_static("trailers")),
        ]);
        Ok((Self { connection, origin, metadata }, driver))
    }

    /// Sends this metadata with every later call, such as `hasleader` or `grpc-timeout`. The name
    /// must be in lower case.
    ///
    /// # Errors
    /// `value` has characters that a header can't have.
    pub fn set_metadata(&mut self, name: &'static str, value: &str) -> Result<(), Status> {
        let value = HeaderValue::try_from(value).map_err(|_| {
            Status::invalid(format!(
                "the value of the header {name} contains unprintable characters"
            ))
        })?;
        self.metadata.insert(HeaderName::from_static(name), value);
        Ok(())
    }

    /// Authenticates, and stores the token for later calls. Also succeeds if the server has
    /// authentication disabled.
    ///
    /// # Errors
    /// The server refuses the login.
    pub async fn log_in(&mut self, name: &str, password: &str) -> Result<(), Status> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        match self.call::<AuthenticateResponse>(Method::Authenticate, &request).await {
            Ok(response) => self.set_metadata("token", &response.token),
            Err(status) if status.is(&Status::NO_LOGIN_NEEDED) => Ok(()),
            Err(status) => Err(status),
        }
    }

    /// Sends one request, and waits for the one response.
    ///
    /// # Errors
    /// Returns the server's error, or [`Code::Unavailable`] if the connection has failed, in which
    /// case the outcome is unknown.
    pub async fn call<R: Message>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<R, Status> {
        let (mut sender, mut receiver) = self.open(method).await?;
        // A server may reject a call before reading the request. The response gives the reason.
        drop(sender.0.send_data(framed(request), true));
        let response = receiver.next().await?;
        let is_last = receiver.next::<R>().await?.is_none();
        response.filter(|_| is_last).ok_or_else(|| broken("expected exactly one response message"))
    }

    /// Begins a call with any number of requests and responses.
    ///
    /// # Errors
    /// The connection has failed.
    pub async fn open(&self, method: Method) -> Result<(Sender, Receiver), Status> {
        self.open_path(method.path()).await
    }

    /// Like [`Client::open`], but by path, for a method that Quorate does not implement.
    ///
    /// # Errors
    /// The connection has failed, or `path` is not a path.
    pub async fn open_path(&self, path: &'static str) -> Result<(Sender, Receiver), Status> {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query =
            Some(path.try_into().map_err(|_| Status::invalid("the gRPC method path is invalid"))?);
        let mut request = Request::new(());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() =
            Uri::from_parts(uri).map_err(|_| Status::invalid("the gRPC method path is invalid"))?;
        *request.headers_mut() = self.metadata.clone();
        let mut connection = self.connection.clone().ready().await.map_err(lost)?;
        let (head, stream) = connection.send_request(request, false).map_err(lost)?;
        let receiver = Receiver { stage: ResponseState::Head(head), deframer: Deframer::default() };
        Ok((Sender(stream), receiver))
    }
}

/// The sending half of a call.
#[derive(Debug)]
pub struct Sender(SendStream<Bytes>);

impl Sender {
    /// Queues a request.
    ///
    /// # Errors
    /// The call has ended. Its [`Receiver`] returns the reason.
    pub fn send(&mut self, request: &impl Message) -> Result<(), Status> {
        self.send_bytes(framed(request))
    }

    /// Queues bytes that already include the gRPC message prefix.
    ///
    /// # Errors
    /// As [`Sender::send`].
    pub fn send_bytes(&mut self, bytes: Bytes) -> Result<(), Status> {
        self.0.send_data(bytes, false).map_err(lost)
    }

    /// Tells the server that there are no more requests.
    ///
    /// # Errors
    /// As [`Sender::send`].
    pub fn finish(&mut self) -> Result<(), Status> {
        self.0.send_data(Bytes::new(), true).map_err(lost)
    }
}

/// The receiving half of a call.
#[derive(Debug)]
pub struct Receiver {
    stage: ResponseState,
    deframer: Deframer,
}

#[derive(Debug)]
enum ResponseState {
    Head(ResponseFuture),
    Body(RecvStream),
    Ended(Result<(), Status>),
}

impl Receiver {
    /// Returns the next response, or `None` when the call has ended successfully. Cancel-safe.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn next<R: Message>(&mut self) -> Result<Option<R>, Status> {
        loop {
            if let Some(bytes) = self.deframer.next(RESPONSE_BYTES_MAX)? {
                return R::decode(bytes).map(Some).map_err(broken);
            }
            if let ResponseState::Ended(result) = &self.stage {
                return result.clone().map(|()| None);
            }
            if let Err(status) = self.advance().await {
                self.stage = ResponseState::Ended(Err(status));
            }
        }
    }

    async fn advance(&mut self) -> Result<(), Status> {
        match &mut self.stage {
            ResponseState::Head(head) => {
                let (head, body) = head.await.map_err(lost)?.into_parts();
                self.stage = match Status::read(&head.headers) {
                    Some(result) => ResponseState::Ended(result),
                    None if head.status.is_success() => ResponseState::Body(body),
                    None => return Err(broken(format_args!("the HTTP status is {}", head.status))),
                };
            }
            ResponseState::Body(body) => {
                if let Some(piece) = body.data().await.transpose().map_err(lost)? {
                    body.flow_control().release_capacity(piece.len()).map_err(lost)?;
                    self.deframer.push(piece);
                    return Ok(());
                }
                let trailers = poll_fn(|cx| body.poll_trailers(cx)).await.map_err(lost)?;
                trailers
                    .as_ref()
                    .and_then(Status::read)
                    .ok_or_else(|| broken("the gRPC status is missing"))??;
                if self.deframer.held_bytes() > 0 {
                    return Err(broken("the stream ended in the middle of a message"));
                }
                self.stage = ResponseState::Ended(Ok(()));
            }
            ResponseState::Ended(_) => {}
        }
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn lost(error: h2::Error) -> Status {
    Status::new(Code::Unavailable, format!("the gRPC connection has failed: {error}"))
}

fn broken(why: impl std::fmt::Display) -> Status {
    Status::new(Code::Internal, format!("the server did not send a valid etcd API response: {why}"))
}
