//! Serves a new connection, or sends the client an error that explains why the connection is
//! refused.

use std::future::poll_fn;
use std::net::SocketAddrV6;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use quorate_api::Answer;
use quorate_api::acl::Caller;
use quorate_env::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::connection::{Connection, ExitReason};
use crate::encode::{self, Protocol};
use crate::server::PerThreadServer;
use crate::stats;

/// A refused client has this long to stop writing and read the reason.
const GOODBYE_TIME: Duration = Duration::from_secs(1);

/// Keeps a connection in the registry, whichever thread serves the connection.
struct RegistryGuard<'a> {
    server: &'a PerThreadServer,
    id: u64,
}

impl Drop for RegistryGuard<'_> {
    fn drop(&mut self) {
        self.server.shared.registry.leave(self.id);
        self.server.unauthenticated.leave(self.id);
        self.server.redirected.borrow_mut().remove(&self.id);
    }
}

/// Returns an IPv4 address in the form that Redis shows. A listener on `::` reports such an address
/// as `[::ffff:10.0.0.1]:6379`.
fn unmapped(addr: String) -> String {
    match addr.parse::<SocketAddrV6>().map(|it| (it.ip().to_ipv4_mapped(), it.port())) {
        Ok((Some(ip), port)) => format!("{ip}:{port}"),
        _ => addr,
    }
}

fn open(server: &Rc<PerThreadServer>, stream: Box<dyn Stream>) -> (Connection, RegistryGuard<'_>) {
    let now = server.env.clock.now();
    let (peer, local) = (unmapped(stream.peer_addr()), unmapped(stream.local_addr()));
    let profile = server.shared.registry.enter(peer, local, now);
    let registration = RegistryGuard { server, id: profile.id };
    (Connection::new(Rc::clone(server), profile, stream), registration)
}

/// Serves one connection until either side closes it.
pub async fn serve(server: Rc<PerThreadServer>, stream: Box<dyn Stream>) {
    if server.is_draining() || server.is_full() {
        return turn_away(server, stream).await;
    }
    stats::add(&server.counters.accepted, 1);
    let (mut connection, _registration) = open(&server, stream);
    while poll_fn(|cx| connection.poll(cx)).await == ExitReason::Moving {
        // Keep the session with the node while the connection is on another thread, because a later
        // WAIT needs the log index of the session's last write.
        let (detached, mut node) = connection.detach();
        let Some(returned) = server.serve_on_front(detached).await else { return };
        node.resume();
        connection = Connection::attach(Rc::clone(&server), *returned, node);
    }
    connection.session.close();
}

/// Serves the in-process connection that executes an HTTP request's commands. The connection uses
/// RESP3 and is logged in as `caller`. The connection limit has already counted the HTTP client.
pub async fn serve_caller(server: Rc<PerThreadServer>, stream: Box<dyn Stream>, caller: Caller) {
    let (mut connection, _registration) = open(&server, stream);
    let session = &mut connection.session;
    session.profile.is_http.set(true);
    *session.profile.library.write() = "http".to_owned();
    session.set_protocol(Protocol::Resp3);
    session.log_in_caller(caller);
    poll_fn(|cx| connection.poll(cx)).await;
    connection.session.close();
}

/// Closes a new connection that the node cannot serve, and tells the client that there are too many
/// connections.
///
/// During a shutdown, the client receives no reply, as with Redis. Clients reconnect after a closed
/// connection, but many applications exit if their login receives an error.
pub async fn turn_away(server: Rc<PerThreadServer>, stream: Box<dyn Stream>) {
    if !server.is_draining() {
        say_goodbye(&server, stream, &server.too_many()).await;
    }
}

/// Sends `answer` to a refused client, and closes the connection.
async fn say_goodbye(server: &PerThreadServer, mut stream: Box<dyn Stream>, answer: &Answer) {
    let mut late = server.env.clock.sleep(GOODBYE_TIME);
    let mut leaving = pin!(async {
        let mut buffer = server.take_buffer();
        encode::put_answer(&mut buffer, Protocol::Resp2, answer);
        stream.write_all(&buffer).await?;
        stream.shutdown().await?;
        // Closing with unread bytes resets the connection, and the reset may overtake the answer.
        while stream.read_buf(&mut buffer).await? > 0 {
            buffer.clear();
        }
        std::io::Result::Ok(())
    });
    // Errors don't matter: the client may have disconnected.
    poll_fn(|cx| {
        if leaving.as_mut().poll(cx).is_ready() { Poll::Ready(()) } else { late.as_mut().poll(cx) }
    })
    .await;
}
