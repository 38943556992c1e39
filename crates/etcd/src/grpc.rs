//! Serves one HTTP/2 connection and all of its gRPC calls in a single task.
//!
//! Authenticated clients have no idle timeout, because Kubernetes keeps dozens of idle watches
//! open. Their pings are not rate-limited.

mod cork;
mod inbound;
mod requests;
mod stream;
mod windows;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::HeaderValue;
use quorate_api::limits::{ETCD_CONNECTION_CALLS_MAX, HTTP_HEADER_BYTES_MAX};
use quorate_env::Stream;

use self::cork::CorkedStream;
use self::windows::{CONNECTION_WINDOW_BYTES, FlowControl, STREAM_WINDOW_BYTES};
use crate::peer::{ClientConnection, ClientInfo, QueuedResponse};
use crate::server::Server;

pub(crate) const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// HTTP/2's limit on concurrent streams, beyond which clients queue their calls. Long-lived calls
/// have a lower limit, so they can never occupy all streams and block the queued calls for ever.
const STREAMS_MAX: usize = ETCD_CONNECTION_CALLS_MAX + 1024;
/// The memory budget for queued small frames, at 256 bytes each. Exceeding it closes the
/// connection. A client may fill a stream's window with lease renewals, each in its own frame.
const SMALL_FRAMES_BYTES_MAX: usize = 32 * STREAM_WINDOW_BYTES as usize;
/// No further response is queued on a stream while this many of its bytes are unsent.
const UNSENT_BYTES_MAX: usize = 64 * 1024;
/// The limit on calls that are cancelled before the server accepts them. Exceeding it closes the
/// connection. It is high because all of a client's deadlines may expire while this node is paused.
const EARLY_CANCELS_MAX: usize = 4 * ETCD_CONNECTION_CALLS_MAX;
/// The maximum number of calls that one connection starts per event loop iteration.
const TURN_CALLS_MAX: usize = 256;
/// How long a connection waits for a node that is loading its data.
const LOADING_TIME: Duration = Duration::from_secs(10);
const LOADING_PAUSE: Duration = Duration::from_millis(50);
/// How long a client has for the first frames of HTTP/2.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// The time allowed to log in. A client that misses it gets the same time again to disconnect.
const LOGIN_TIME: Duration = Duration::from_secs(30);

type Connection = h2::server::Connection<CorkedStream, QueuedResponse>;

/// Serves gRPC on `stream` until the client closes it, or the server shuts down. Dropping the
/// future closes the connection, but writes in progress may still take effect.
pub async fn serve(server: Rc<Server>, stream: Box<dyn Stream>) {
    // Delay the handshake while loading, because a client sends calls to every node that has
    // completed a handshake, and never retries a write.
    let (clock, began) = (&server.env.clock, server.env.clock.now());
    while server.api.is_loading() {
        if clock.now().since(began) > LOADING_TIME {
            return;
        }
        clock.sleep(LOADING_PAUSE).await;
    }
    let peer = Rc::new(ClientConnection::new(ClientInfo::of(&stream, server.buffers.account())));
    let cork = CorkedStream::new(stream);
    let serving = async { serve_calls(&server, &peer, handshake(&server, &cork).await?).await };
    let _open = ConnectionGuard::new(&server);
    if let Err(error) = cork.sending(pin!(serving)).await {
        tracing::debug!(peer = peer.origin.addr, %error, "a gRPC connection has ended");
    }
}

/// A guard that counts a connection as open until it is dropped.
struct ConnectionGuard<'a>(&'a Cell<usize>);

impl<'a> ConnectionGuard<'a> {
    fn new(server: &'a Server) -> Self {
        server.stats.connections.update(|open| open + 1);
        Self(&server.stats.connections)
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.update(|open| open - 1);
    }
}

async fn handshake(server: &Server, cork: &CorkedStream) -> io::Result<Connection> {
    let number = |limit: usize| u32::try_from(limit).unwrap_or(u32::MAX);
    let mut handshake = pin!(
        h2::server::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buffer_size(UNSENT_BYTES_MAX)
            .max_header_list_size(number(HTTP_HEADER_BYTES_MAX))
            .max_concurrent_streams(number(STREAMS_MAX))
            .max_pending_accept_reset_streams(EARLY_CANCELS_MAX)
            .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
            .handshake(cork.clone())
    );
    let mut overdue = server.env.clock.sleep(HANDSHAKE_TIME);
    poll_fn(|cx| match handshake.as_mut().poll(cx) {
        Poll::Ready(connection) => Poll::Ready(connection.map_err(io::Error::other)),
        Poll::Pending => overdue.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into())),
    })
    .await
}

async fn serve_calls(
    server: &Rc<Server>,
    peer: &Rc<ClientConnection>,
    mut connection: Connection,
) -> io::Result<()> {
    let (windows, account) = (FlowControl::default(), &peer.origin.account);
    let mut calls = FuturesUnordered::new();
    let (mut shut_down, mut is_closing) = (pin!(server.shut_down()), false);
    let is_unwelcome = Cell::new(false);
    let mut overdue = pin!(overdue(server, peer, &is_unwelcome));
    poll_fn(|cx| {
        if account.poll_evicted(cx).is_ready() {
            tracing::warn!(
                peer = peer.origin.addr,
                bytes = account.bytes(),
                "closing a stalled gRPC connection, because other clients need its buffer memory"
            );
            return Poll::Ready(Ok(()));
        }
        if overdue.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if !is_closing && (is_unwelcome.get() || shut_down.as_mut().poll(cx).is_ready()) {
            is_closing = true;
            connection.graceful_shutdown();
        }
        // Order matters: poll the calls first, so that all ready responses go out in one write.
        while calls.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
        windows.adjust(cx, &mut connection);
        let mut begun = 0;
        while let Poll::Ready(next) = connection.poll_accept(cx) {
            let Some((request, respond)) = next.transpose().map_err(io::Error::other)? else {
                return Poll::Ready(Ok(()));
            };
            calls.push(stream::serve(server, peer, &windows, request, respond));
            begun += 1;
            if begun == TURN_CALLS_MAX {
                server.env.tasks.wake_later(cx.waker());
                break;
            }
        }
        while begun > 0 && calls.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
        windows.adjust(cx, &mut connection);
        peer.report_waiting(windows.incomplete.get());
        Poll::Pending
    })
    .await
}

/// Resolves when the connection must be closed because its client has not logged in. The client is
/// first asked to disconnect, so that it does not lose a call in flight.
async fn overdue(server: &Server, peer: &ClientConnection, is_unwelcome: &Cell<bool>) {
    loop {
        server.env.clock.sleep(LOGIN_TIME).await;
        let is_stranger = !peer.has_logged_in.get()
            && server.tokens.anybody(&server.api.roster().users()).is_none()
            && server.api.roster().users().certified(&peer.origin.certified_names).is_err();
        if is_unwelcome.replace(is_stranger) && is_stranger {
            tracing::debug!(peer = peer.origin.addr, "a gRPC connection is overdue");
            return;
        }
    }
}
