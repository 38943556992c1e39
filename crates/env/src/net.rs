//! Network: listeners and byte streams.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

/// One connection, with tokio's poll-style I/O traits, which need no runtime of their own.
///
/// Must: a read of zero bytes into a non-empty buffer means that the other side has closed.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// The other side as `host:port`, for logs and CLIENT LIST.
    fn peer_addr(&self) -> String;
    /// This side as `host:port`.
    fn local_addr(&self) -> String;
    /// Sets that the system checks a silent connection: after `idle` without a byte it asks the
    /// other side for a sign of life, and ends the connection if none comes. `None`: it never asks.
    /// Does nothing for connections that can't disappear silently.
    ///
    /// # Errors
    /// The system refuses this.
    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        let _ = idle;
        Ok(())
    }
    /// Completes the handshake of an accepted connection, if it has one. The first read does that,
    /// too.
    fn poll_handshake(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    /// The user names in the client's verified certificate, after the handshake.
    fn certified_names(&self) -> &[String] {
        &[]
    }
    /// True if it uses TLS, after the handshake.
    fn is_encrypted(&self) -> bool {
        false
    }
    /// From now on the calling thread's executor watches the connection, instead of that of the
    /// thread which has opened it.
    ///
    /// # Errors
    /// The system refuses this. The connection works as before.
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
    fn move_to_this_thread(&mut self) -> io::Result<()> {
        (**self).move_to_this_thread()
    }
}

/// A certificate that this node shows to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The path of its file.
    pub file: String,
    /// When it expires, or the first of the certificates that it depends on: Unix seconds.
    pub expires_s: i64,
    /// The host names that it is for; see [`is_named`].
    pub names: Vec<String>,
}

/// True if `name`, which is from a certificate, is for `host`. A `*` at its start stands for
/// exactly one label.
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

/// A bound port.
pub trait Listener {
    /// The next connection.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;
    /// The bound address as `host:port` (with the real port, if 0 was requested).
    fn local_addr(&self) -> String;
}

/// The future of an attempt to connect.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>>>>;

/// The future of a name lookup.
pub type Resolving = Pin<Box<dyn Future<Output = io::Result<Vec<String>>>>>;

/// Opens listeners and connections.
pub trait Net: Send + Sync {
    /// Binds `addr` (`host:port`; port 0 picks a free one).
    ///
    /// # Errors
    /// The address is in use, does not belong to this machine, or is not an address.
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>>;
    /// As [`Net::listen`], without TLS even if other listeners demand it.
    ///
    /// # Errors
    /// The same.
    fn listen_plain(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.listen(addr)
    }
    /// Connects to `addr` (`host:port`; names are resolved at each call).
    fn connect(&self, addr: &str) -> Connecting;
    /// The present addresses of `addr` (`host:port`). A name may have several; an address is
    /// returned as it is.
    fn resolve(&self, addr: &str) -> Resolving {
        let addr = addr.to_owned();
        Box::pin(std::future::ready(Ok(vec![addr])))
    }
    /// How many files and connections this process may have open. If that is less than `wanted`,
    /// this first raises the limit as far as the system allows. `None`: there is no limit.
    fn files_max(&self, wanted: usize) -> Option<usize> {
        let _ = wanted;
        None
    }
    /// The certificates that clients of this node see.
    fn certificates(&self) -> Vec<Certificate> {
        Vec::new()
    }
}
