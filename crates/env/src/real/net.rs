//! Implements `Net` with TCP sockets that have `TCP_NODELAY` set.

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::unix_socket;
use crate::net::{ConnectFuture, EXACT_SCHEME, Listener, Net, ResolveFuture, Stream};
use crate::peer::PeerState;

/// How many connections may wait to be accepted: the most that Linux allows by default. Further
/// clients try again only after a second or more.
const BACKLOG: u32 = 4096;

/// macOS can reject an open file limit above this value even if the hard limit is unlimited.
const OPEN_MAX: u64 = 10_240;

/// The number of unanswered keepalive probes after which a connection is closed.
const KEEP_ALIVE_QUESTIONS: u32 = 3;

#[derive(Debug)]
pub(super) struct RealNet;

#[derive(Debug)]
struct RealListener(TcpListener);

#[derive(Debug)]
pub(super) struct RealStream(pub(super) TcpStream);

impl Net for RealNet {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        use std::net::ToSocketAddrs as _;
        let mut failure = io::Error::new(
            io::ErrorKind::InvalidInput,
            "the host name does not resolve to any address",
        );
        let exact = addr.strip_prefix(EXACT_SCHEME);
        for addr in exact.unwrap_or(addr).to_socket_addrs()? {
            let socket = if exact.is_some() { exact_socket(addr) } else { socket(addr) };
            match socket.and_then(|socket| bind(socket, addr)) {
                Ok(listener) => return Ok(Box::new(RealListener(listener))),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn listen_unix(&self, path: &Path, mode: u32) -> io::Result<Box<dyn Listener>> {
        unix_socket::listen(path, mode, BACKLOG)
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        let addr = addr.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            Ok(Box::new(RealStream::new(stream)?) as Box<dyn Stream>)
        })
    }

    fn resolve(&self, addr: &str) -> ResolveFuture {
        let addr = addr.to_owned();
        Box::pin(async move {
            let mut found: Vec<String> = Vec::new();
            for one in tokio::net::lookup_host(addr).await? {
                let text = one.to_string();
                if !found.contains(&text) {
                    found.push(text);
                }
            }
            Ok(found)
        })
    }

    fn files_max(&self, wanted: usize) -> Option<usize> {
        let limit = getrlimit(Resource::Nofile);
        let possible = limit.maximum.unwrap_or(u64::MAX).min(wanted as u64);
        let current = raise_limit(limit.current?, possible, |files| {
            setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..limit }).is_ok()
        });
        Some(usize::try_from(current).unwrap_or(usize::MAX))
    }
}

/// Raises the open file limit from `current` towards `wanted`, and returns the resulting limit.
/// `try_set` returns whether the system has accepted a value.
pub(super) fn raise_limit(current: u64, wanted: u64, try_set: impl Fn(u64) -> bool) -> u64 {
    let candidates = [wanted, wanted.min(OPEN_MAX)];
    candidates.into_iter().find(|&files| files > current && try_set(files)).unwrap_or(current)
}

fn socket(addr: std::net::SocketAddr) -> io::Result<TcpSocket> {
    if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// Creates a socket that accepts only the address family of `addr`.
fn exact_socket(addr: std::net::SocketAddr) -> io::Result<TcpSocket> {
    let socket = socket(addr)?;
    if addr.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    Ok(socket)
}

/// Binds with `SO_REUSEADDR`, so that a restarted node gets its port back at once. It does not
/// allow two listeners on one port.
fn bind(socket: TcpSocket, addr: std::net::SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

impl RealStream {
    /// Wraps `stream` with `TCP_NODELAY`. Replies are already batched per event loop iteration, so
    /// Nagle's algorithm would only delay them.
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self(stream))
    }
}

fn is_of_the_client(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted)
}

impl Listener for RealListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        loop {
            // A client that disconnected while it waited is not a failure of the listener.
            match std::task::ready!(self.0.poll_accept(cx)) {
                Ok((stream, _)) => {
                    if let Ok(stream) = RealStream::new(stream) {
                        return Poll::Ready(Ok(Box::new(stream)));
                    }
                }
                Err(error) if is_of_the_client(&error) => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn local_addr(&self) -> String {
        self.0.local_addr().map(|addr| addr.to_string()).unwrap_or_default()
    }
}

/// Polls `socket` for a hang-up, which the kernel reports even if unread bytes precede the end.
pub(super) fn peer_state_of(socket: &impl std::os::fd::AsFd) -> PeerState {
    // Other systems report the end of the peer's data as `HUP`, and only to a poll for input.
    #[cfg(target_os = "linux")]
    let (requested, reset, finished) = (PollFlags::RDHUP, PollFlags::HUP, PollFlags::RDHUP);
    #[cfg(not(target_os = "linux"))]
    let (requested, reset, finished) = (PollFlags::IN, PollFlags::ERR, PollFlags::HUP);

    let mut polled = [PollFd::new(socket, requested)];
    if let Err(error) = rustix::event::poll(&mut polled, Some(&Timespec::default())) {
        tracing::debug!(%error, "could not poll a socket, which therefore counts as open");
    }
    let events = polled[0].revents();
    if events.intersects(reset | PollFlags::ERR) {
        PeerState::Reset
    } else if events.intersects(finished) {
        PeerState::Finished
    } else {
        PeerState::Open
    }
}

impl Stream for RealStream {
    fn peer_addr(&self) -> String {
        self.0.peer_addr().map(|addr| addr.to_string()).unwrap_or_default()
    }

    fn local_addr(&self) -> String {
        self.0.local_addr().map(|addr| addr.to_string()).unwrap_or_default()
    }

    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        if let Some(idle) = idle {
            // As in Redis, all probes together take as long as the idle time before them.
            let between = (idle / KEEP_ALIVE_QUESTIONS).max(Duration::from_secs(1));
            sockopt::set_tcp_keepidle(&self.0, idle)?;
            sockopt::set_tcp_keepintvl(&self.0, between)?;
            sockopt::set_tcp_keepcnt(&self.0, KEEP_ALIVE_QUESTIONS)?;
        }
        Ok(sockopt::set_socket_keepalive(&self.0, idle.is_some())?)
    }

    /// Registers a duplicate of the descriptor before replacing the original, so that a failure
    /// leaves the connection usable.
    fn move_to_this_thread(&mut self) -> io::Result<()> {
        self.0 = TcpStream::from_std(self.0.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    fn peer_state(&self) -> PeerState {
        peer_state_of(&self.0)
    }
}

impl AsyncRead for RealStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for RealStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
