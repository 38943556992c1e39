//! Serves the requests of one HTTP connection in order, until either side closes the connection.

mod departure;
mod progress;
mod watchdog;

use std::convert::Infallible;
use std::future::{Future, pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_api::limits;
use quorate_env::Stream;
use tokio::sync::watch;

use crate::client::Stats;
use crate::peer::Peer;
use crate::server::Server;
use departure::DisconnectCheck;
use progress::{ActivityCounters, CountingStream, MonitoredBody};
pub(crate) use watchdog::TimeLimits;

/// How long the server reads and discards a client's remaining bytes after the response.
const LINGER_TIME: Duration = Duration::from_secs(5);

/// Serves HTTP/1.1 on `stream` until the client closes it, a time limit is exceeded, or the server
/// shuts down.
///
/// Any executor can run the future. Dropping it closes the connection. The client then gets no
/// answer to its current request, but the request may still take effect.
pub async fn serve(server: Arc<Server>, stream: Box<dyn Stream>) {
    serve_as(ServeMode::All, server, Peer::of(&stream), stream).await;
}

/// Like [`serve`], for a request that another member forwards on behalf of the client `peer`.
pub(crate) async fn serve_for(server: Arc<Server>, peer: Peer, stream: Box<dyn Stream>) {
    serve_as(ServeMode::All, server, peer, stream).await;
}

/// Serves one request on `stream`, and closes it. `/livez` and `/readyz` work as usual, and other
/// paths get 503 with the reason.
pub async fn turn_away(server: Arc<Server>, stream: Box<dyn Stream>, why: Refusal) {
    serve_as(ServeMode::Refusal(why), server, Peer::of(&stream), stream).await;
}

/// Serves one health check or `/metrics` request on `stream` without authentication, and closes it.
pub async fn serve_probe(server: Arc<Server>, stream: Box<dyn Stream>, is_loading: bool) {
    serve_as(ServeMode::Probe { is_loading }, server, Peer::of(&stream), stream).await;
}

#[derive(Clone, Copy)]
enum ServeMode {
    All,
    Refusal(Refusal),
    Probe { is_loading: bool },
}

/// Why a connection is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node has reached its connection limit.
    Full,
    /// The node is still loading its data after a start.
    Loading,
}

async fn serve_as(offer: ServeMode, server: Arc<Server>, mut peer: Peer, stream: Box<dyn Stream>) {
    peer.account = server.buffers.account();
    let peer = &Arc::new(peer);
    let progress = Arc::new(ActivityCounters::of(Arc::clone(peer)));
    let _open = ConnectionGuard::new(Arc::clone(&server.client.stats));
    let mut shut_down = pin!(shut_down(server.shutdown.clone()));
    let mut overdue = pin!(watchdog::overdue(server.time.clone(), Arc::clone(&progress)));
    let disconnect_check = DisconnectCheck::new(server.client.clock.clone());
    let io = TokioIo::new(CountingStream::new(stream, Arc::clone(&progress), disconnect_check));
    let service = service_fn(|request: Request<Incoming>| {
        progress.request_begins();
        let (server, progress) = (&server, &progress);
        let request = request.map(|body| {
            if body.is_end_stream() {
                return Body::empty();
            }
            Body::new(MonitoredBody::new(body, Arc::clone(progress)))
        });
        async move {
            let response = match offer {
                ServeMode::All => server.answer(peer, request).await,
                ServeMode::Refusal(why) => server.turn_away(peer, request, why).await,
                ServeMode::Probe { is_loading } => {
                    Box::pin(server.answer_probe(peer, request, is_loading)).await
                }
            };
            progress.request_ends();
            Ok::<_, Infallible>(response)
        }
    });
    let mut connection = pin!(protocol().serve_connection(io, service));
    let (mut closing, mut linger) = (false, None);
    poll_fn(|cx| {
        if peer.account.poll_evicted(cx).is_ready() {
            tracing::warn!(
                peer = peer.addr,
                bytes = peer.account.bytes(),
                "closing a stalled HTTP connection, because other clients need its buffer memory"
            );
            return Poll::Ready(());
        }
        if !closing && shut_down.as_mut().poll(cx).is_ready() {
            closing = true;
            connection.as_mut().graceful_shutdown();
        }
        match connection.as_mut().poll(cx) {
            Poll::Ready(Ok(())) => return Poll::Ready(()),
            Poll::Ready(Err(error)) => {
                tracing::debug!(peer = peer.addr, %error, "http connection ended");
                return Poll::Ready(());
            }
            Poll::Pending => {}
        }
        if closing && peer.is_open_ended() {
            return Poll::Ready(());
        }
        if progress.lingers() {
            // Lingering needs a clock for its timeout. Without one, close immediately, even though
            // the response may be lost.
            let Some(limits) = &server.time else { return Poll::Ready(()) };
            let end = linger.get_or_insert_with(|| limits.clock.sleep(LINGER_TIME));
            return end.as_mut().poll(cx);
        }
        overdue
            .as_mut()
            .poll(cx)
            .map(|()| tracing::debug!(peer = peer.addr, "http connection overdue"))
    })
    .await;
}

fn protocol() -> http1::Builder {
    let mut protocol = http1::Builder::new();
    protocol
        .max_buf_size(limits::HTTP_HEADER_BYTES_MAX)
        // hyper's `Date` header would use the system clock, which the simulator does not have.
        .auto_date_header(false)
        // The watchdog enforces this timeout, with the environment's clock.
        .header_read_timeout(None)
        // A client that has closed its sending side still expects its responses.
        .half_close(true);
    protocol
}

/// Resolves when the shutdown signal is set. Never resolves if there is no signal.
async fn shut_down(signal: Option<watch::Receiver<bool>>) {
    if let Some(mut signal) = signal
        && signal.wait_for(|down| *down).await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}

/// A guard that counts a connection as open until it is dropped.
struct ConnectionGuard(Arc<Stats>);

impl ConnectionGuard {
    fn new(stats: Arc<Stats>) -> Self {
        stats.connections.fetch_add(1, Ordering::Relaxed);
        Self(stats)
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
