//! Lets any thread check whether the peer of a connection has closed it, even before the task that
//! owns the connection has noticed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Empty, ReadBuf};

use crate::net::Stream;

/// What the operating system knows about the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The peer has not closed the connection.
    Open,
    /// The peer has finished sending. TCP does not reveal whether the peer has closed its socket or
    /// is still reading, until something is written to the connection.
    Finished,
    /// Nothing can be delivered to the peer any more.
    Reset,
}

type LockedStream = Mutex<Box<dyn Stream>>;

fn lock(stream: &LockedStream) -> MutexGuard<'_, Box<dyn Stream>> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A handle that reports the [`PeerState`] of a stream. The handle does not keep the stream open,
/// and needs no file descriptor of its own.
#[derive(Debug)]
pub struct PeerWatch(Weak<LockedStream>);

impl PeerWatch {
    /// Replaces `stream` with an equivalent stream that the returned handle can inspect.
    pub fn attach(stream: &mut Box<dyn Stream>) -> Self {
        let original = std::mem::replace(stream, Box::new(tokio::io::empty()));
        let certified_names = original.certified_names().to_vec();
        let shared = Arc::new(Mutex::new(original));
        let watch = Self(Arc::downgrade(&shared));
        *stream = Box::new(WatchedStream { shared, certified_names });
        watch
    }

    /// Returns the peer's current state. A stream that was dropped counts as reset.
    pub fn state(&self) -> PeerState {
        self.0.upgrade().map_or(PeerState::Reset, |stream| lock(&stream).peer_state())
    }
}

/// The placeholder that [`PeerWatch::attach`] needs in order to move a stream.
impl Stream for Empty {
    fn peer_addr(&self) -> String {
        String::new()
    }

    fn local_addr(&self) -> String {
        String::new()
    }
}

struct WatchedStream {
    shared: Arc<LockedStream>,
    certified_names: Vec<String>,
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.shared)).poll_read(cx, buf)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.shared)).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.shared)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.shared)).poll_shutdown(cx)
    }
}

impl Stream for WatchedStream {
    fn peer_addr(&self) -> String {
        lock(&self.shared).peer_addr()
    }

    fn local_addr(&self) -> String {
        lock(&self.shared).local_addr()
    }

    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        lock(&self.shared).keep_alive(idle)
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.shared).poll_handshake(cx)
    }

    fn certified_names(&self) -> &[String] {
        &self.certified_names
    }

    fn is_encrypted(&self) -> bool {
        lock(&self.shared).is_encrypted()
    }

    fn peer_state(&self) -> PeerState {
        lock(&self.shared).peer_state()
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        lock(&self.shared).move_to_this_thread()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::Env;

    async fn until(env: &Env, watch: &PeerWatch, state: PeerState) {
        let deadline = env.clock.now() + Duration::from_secs(10);
        while watch.state() != state {
            assert!(env.clock.now() < deadline, "{:?} instead of {state:?}", watch.state());
            env.clock.sleep(Duration::from_millis(1)).await;
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_client_close_is_detected_despite_unread_bytes_and_a_write_then_causes_a_reset() {
        crate::real::run(async {
            let env = crate::real::env();
            let mut listener = env.net.listen("127.0.0.1:0").unwrap();
            let mut client = env.net.connect(&listener.local_addr()).await.unwrap();
            let mut server = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
            let watch = PeerWatch::attach(&mut server);
            client.write_all(b"unread").await.unwrap();
            assert_eq!(watch.state(), PeerState::Open);
            drop(client);
            until(&env, &watch, PeerState::Finished).await;
            server.write_all(b"*").await.unwrap();
            until(&env, &watch, PeerState::Reset).await;
        })
        .unwrap();
    }
}
