//! Defines the network interface: listeners and byte streams.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::peer::PeerState;

/// Precedes the path in the address of a Unix socket listener.
pub const UNIX_SCHEME: &str = "unix://";
/// The prefix of a listen address that must not be widened. With this prefix, `[::]` accepts no
/// IPv4 clients, and a server adds no listener on `::1` to 127.0.0.1. Only the real network
/// supports the prefix.
#[doc(hidden)]
pub const EXACT_SCHEME: &str = "exact:";

/// One connection, with tokio's poll-style I/O traits, which need no runtime of their own.
///
/// Must: a read of zero bytes into a non-empty buffer means that the other side has closed.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Returns the remote address as `host:port`, for logs and CLIENT LIST.
    fn peer_addr(&self) -> String;
    /// Returns the local address as `host:port`.
    fn local_addr(&self) -> String;
    /// Configures TCP keepalive: after `idle` without traffic, the operating system probes the
    /// peer, and closes the connection if the peer does not respond. `None` disables keepalive.
    /// Does nothing for connections that can't fail undetected.
    ///
    /// # Errors
    /// The operating system rejected the socket option.
    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        let _ = idle;
        Ok(())
    }
    /// Completes the handshake of an accepted connection, if it has one. The first read also
    /// completes the handshake.
    fn poll_handshake(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    /// Returns the user names in the client's verified certificate. Valid only after the handshake.
    fn certified_names(&self) -> &[String] {
        &[]
    }
    /// Returns true if the connection uses TLS. Valid only after the handshake.
    fn is_encrypted(&self) -> bool {
        false
    }
    /// Asks the operating system whether the peer has closed the connection, without reading from
    /// the connection. A stream that cannot tell reports an open connection.
    #[doc(hidden)]
    fn peer_state(&self) -> PeerState {
        PeerState::Open
    }
    /// Registers the connection with the calling thread's executor, instead of the executor of the
    /// thread that opened it.
    ///
    /// # Errors
    /// The operating system rejected the registration. The connection remains usable.
    fn move_to_this_thread(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream for Box<dyn Stream> {
    fn peer_addr(&self) -> String {
        (**self).peer_addr()
    }
    fn local_addr(&self) -> String {
        (**self).local_addr()
    }
    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        (**self).keep_alive(idle)
    }
    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        (**self).poll_handshake(cx)
    }
    fn certified_names(&self) -> &[String] {
        (**self).certified_names()
    }
    fn is_encrypted(&self) -> bool {
        (**self).is_encrypted()
    }
    fn peer_state(&self) -> PeerState {
        (**self).peer_state()
    }
    fn move_to_this_thread(&mut self) -> io::Result<()> {
        (**self).move_to_this_thread()
    }
}

/// Describes a certificate that this node presents to clients or peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The path of the certificate file.
    pub file: String,
    /// The earliest expiry time in the certificate's chain, in Unix seconds.
    pub expires_s: i64,
    /// The host names for which the certificate is valid; see [`is_named`].
    pub names: Vec<String>,
}

/// Returns true if the certificate name `name` matches `host`. A leading `*` matches exactly one
/// label.
pub fn is_named(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (name.strip_prefix("*."), host.split_once('.')) {
        (None, _) => name.eq_ignore_ascii_case(host),
        (Some(domain), Some((_, rest))) => {
            host.parse::<IpAddr>().is_err() && domain.eq_ignore_ascii_case(rest)
        }
        (Some(_), None) => false,
    }
}

/// A bound port that accepts connections.
pub trait Listener {
    /// Polls for the next incoming connection.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;
    /// The bound address as `host:port` (with the real port, if 0 was requested).
    fn local_addr(&self) -> String;
}

/// A future that resolves to a newly opened connection.
pub type ConnectFuture = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>>>>;

/// A future that resolves to the addresses of a host name.
pub type ResolveFuture = Pin<Box<dyn Future<Output = io::Result<Vec<String>>>>>;

/// Opens listeners and connections.
pub trait Net: Send + Sync {
    /// Binds `addr` (`host:port`; port 0 picks a free one).
    ///
    /// # Errors
    /// The address is in use, does not belong to this machine, or is not an address.
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>>;
    /// Binds `addr` like [`Net::listen`], but without TLS, even if other listeners require TLS.
    ///
    /// # Errors
    /// Fails in the same cases as [`Net::listen`].
    fn listen_plain(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.listen(addr)
    }
    /// Creates a Unix socket at `path` with the permission bits `mode`, without TLS. Replaces a
    /// socket file that no process listens on. Dropping the listener removes the file.
    ///
    /// # Errors
    /// The path is in use or cannot be created, or this network has no Unix sockets.
    fn listen_unix(&self, path: &Path, mode: u32) -> io::Result<Box<dyn Listener>> {
        let _ = (path, mode);
        Err(io::Error::new(io::ErrorKind::Unsupported, "this network has no Unix sockets"))
    }
    /// Connects to `addr` (`host:port`; names are resolved at each call).
    fn connect(&self, addr: &str) -> ConnectFuture;
    /// Resolves `addr` (`host:port`) to its current addresses. A host name may have several
    /// addresses, and an IP address is returned unchanged.
    fn resolve(&self, addr: &str) -> ResolveFuture {
        let addr = addr.to_owned();
        Box::pin(std::future::ready(Ok(vec![addr])))
    }
    /// Returns the process's limit on open files and connections, or `None` if there is no limit.
    /// If the limit is below `wanted`, it is first raised as far as the system allows.
    fn files_max(&self, wanted: usize) -> Option<usize> {
        let _ = wanted;
        None
    }
    /// Returns the certificates that this node presents to clients.
    fn certificates(&self) -> Vec<Certificate> {
        Vec::new()
    }
}
