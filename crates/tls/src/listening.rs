//! Accepts TLS and plaintext connections on the same port, and distinguishes them by the first
//! byte.

use std::future::{Future, pending};
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::mux::{self, Protocol, TLS_HANDSHAKE};
use quorate_env::net::{Certificate, ConnectFuture, ResolveFuture};
use quorate_env::peer::PeerState;
use quorate_env::{Env, Listener, Net, Stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use crate::acceptor::Acceptor;
use crate::error::TlsError;
use crate::files::Files;
use crate::reasons::{HTTPS_ONLY, TLS_ONLY};
use crate::watched::Renewal;

/// What to do with clients that do not use TLS. Other members are always accepted, because they
/// prove that they know the cluster's secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plain {
    /// Plaintext clients are served normally.
    Allowed,
    /// Plaintext clients receive an error that tells them to use TLS.
    Refused,
}

/// The TLS settings of a server.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tls {
    /// The server's certificates and the configuration for verifying client certificates.
    pub files: Files,
    /// What to do with clients without TLS.
    pub plain: Plain,
    /// The ports whose listeners do not use TLS at all.
    pub plain_ports: Vec<u16>,
    /// A handle that makes the server check its certificate files for changes immediately.
    pub renewal: Renewal,
}

impl Tls {
    /// Uses these files, and refuses clients without TLS.
    pub fn new(files: Files) -> Self {
        Self { files, plain: Plain::Refused, plain_ports: Vec::new(), renewal: Renewal::default() }
    }

    /// Returns true if every client must present a certificate.
    pub fn demands_certificates(&self) -> bool {
        let is_required = self.plain == Plain::Refused && self.plain_ports.is_empty();
        is_required && self.files.clients.as_ref().is_some_and(|it| !it.optional)
    }

    /// Returns a copy of `env` whose listeners accept TLS, and starts a task that reloads changed
    /// certificates.
    ///
    /// # Errors
    /// Fails if a certificate or key file is unreadable or invalid.
    pub fn secure(self, env: &Env) -> Result<Env, TlsError> {
        let Self { files, plain, plain_ports, renewal } = self;
        let (acceptor, watched) = Acceptor::new(env, files)?;
        env.tasks.spawn(Box::pin(watched.renew(env.clone(), renewal)));
        let net = Arc::new(TlsNet { net: Arc::clone(&env.net), acceptor, plain, plain_ports });
        Ok(Env { net, ..env.clone() })
    }
}

/// A network whose listeners accept TLS.
#[derive(Clone)]
pub struct TlsNet {
    net: Arc<dyn Net>,
    acceptor: Acceptor,
    plain: Plain,
    plain_ports: Vec<u16>,
}

impl std::fmt::Debug for TlsNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TlsNet({:?})", self.plain)
    }
}

impl TlsNet {
    /// Listens through `net`.
    pub fn new(net: Arc<dyn Net>, acceptor: Acceptor, plain: Plain) -> Self {
        Self { net, acceptor, plain, plain_ports: Vec::new() }
    }
}

impl Net for TlsNet {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let listener = self.net.listen(addr)?;
        let port = addr.rsplit(':').next().and_then(|port| port.parse().ok());
        if port.is_some_and(|port| self.plain_ports.contains(&port)) {
            return Ok(listener);
        }
        let (acceptor, plain) = (self.acceptor.clone(), self.plain);
        Ok(Box::new(TlsListener { listener, acceptor, plain }))
    }

    fn listen_plain(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen_plain(addr)
    }

    fn listen_unix(&self, path: &Path, mode: u32) -> io::Result<Box<dyn Listener>> {
        self.net.listen_unix(path, mode)
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        self.net.connect(addr)
    }

    fn resolve(&self, addr: &str) -> ResolveFuture {
        self.net.resolve(addr)
    }

    fn files_max(&self, wanted: usize) -> Option<usize> {
        self.net.files_max(wanted)
    }

    fn certificates(&self) -> Vec<Certificate> {
        self.acceptor.certificates()
    }
}

struct TlsListener {
    listener: Box<dyn Listener>,
    acceptor: Acceptor,
    plain: Plain,
}

impl Listener for TlsListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        let stream = ready!(self.listener.poll_accept(cx))?;
        let (acceptor, plain) = (self.acceptor.clone(), self.plain);
        Poll::Ready(Ok(Box::new(LazyStream::New { stream, acceptor, plain })))
    }

    fn local_addr(&self) -> String {
        self.listener.local_addr()
    }
}

/// A future that detects TLS, performs any handshake, and returns the stream for application data.
type AcceptFuture = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// A connection that detects its protocol when it is first read.
enum LazyStream {
    New { stream: Box<dyn Stream>, acceptor: Acceptor, plain: Plain },
    Begun { open: AcceptFuture, peer_addr: String, local_addr: String },
    Done(Box<dyn Stream>),
}

impl LazyStream {
    #[inline]
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut Box<dyn Stream>>> {
        match self {
            Self::Done(stream) => Poll::Ready(Ok(stream)),
            Self::New { .. } | Self::Begun { .. } => self.poll_first_use(cx),
        }
    }

    #[cold]
    fn poll_first_use(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut Box<dyn Stream>>> {
        if let Self::New { stream, .. } = self {
            let (peer_addr, local_addr) = (stream.peer_addr(), stream.local_addr());
            let begun = Self::Begun { open: Box::pin(pending()), peer_addr, local_addr };
            if let Self::New { stream, acceptor, plain } = std::mem::replace(self, begun)
                && let Self::Begun { open, .. } = self
            {
                *open = Box::pin(told(stream, acceptor, plain));
            }
        }
        if let Self::Begun { open, .. } = self {
            let opened = ready!(open.as_mut().poll(cx));
            // A future that has ended must not be polled again, but a caller may write after a
            // failed read.
            *open = Box::pin(async { Err(io::ErrorKind::NotConnected.into()) });
            *self = Self::Done(opened?);
        }
        match self {
            Self::Done(stream) => Poll::Ready(Ok(stream)),
            Self::New { .. } | Self::Begun { .. } => Poll::Pending,
        }
    }
}

/// Like [`opened`], and logs failures, with at most one warning per minute.
async fn told(
    stream: Box<dyn Stream>,
    acceptor: Acceptor,
    plain: Plain,
) -> io::Result<Box<dyn Stream>> {
    let (peer, refusing) = (stream.peer_addr(), acceptor.clone());
    opened(stream, acceptor, plain).await.inspect_err(|error| {
        tracing::debug!(peer, %error, "a connection was not secured");
        // Clients that just close the connection are health checks, and not worth a warning.
        let kinds = [io::ErrorKind::InvalidData, io::ErrorKind::ConnectionRefused];
        if kinds.contains(&error.kind())
            && let Some(times) = refusing.refused()
        {
            tracing::warn!(peer, %error, times, "TLS connections of clients fail");
        }
    })
}

async fn opened(
    stream: Box<dyn Stream>,
    acceptor: Acceptor,
    plain: Plain,
) -> io::Result<Box<dyn Stream>> {
    let (first, stream) = mux::first_byte(stream).await?;
    if first == TLS_HANDSHAKE {
        return acceptor.accept(stream).await;
    }
    if plain == Plain::Allowed {
        return Ok(stream);
    }
    let (protocol, mut stream) = mux::sniff(stream).await?;
    let refusal = match protocol {
        Protocol::Peer => return Ok(stream),
        Protocol::Resp => format!("-ERR this port {TLS_ONLY}: turn it on in the client\r\n"),
        Protocol::Http => format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 53\r\n{}\
             connection: close\r\n\r\nThis port {HTTPS_ONLY}: ask it with https://...\r\n",
            quorate_env::browsers::HEADERS.map(|(name, it)| format!("{name}: {it}\r\n")).concat()
        ),
    };
    stream.write_all(refusal.as_bytes()).await?;
    stream.shutdown().await?;
    Err(io::Error::new(io::ErrorKind::ConnectionRefused, "the client does not use TLS"))
}

impl AsyncRead for LazyStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(ready!(self.get_mut().poll_open(cx))?).poll_read(cx, buf)
    }
}

impl AsyncWrite for LazyStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(ready!(self.get_mut().poll_open(cx))?).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(ready!(self.get_mut().poll_open(cx))?).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Done(stream) => Pin::new(stream).poll_flush(cx),
            Self::New { .. } | Self::Begun { .. } => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Done(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::New { stream, .. } => Pin::new(stream).poll_shutdown(cx),
            // Nothing was sent, so there is nothing to shut down. Dropping the connection closes
            // it.
            Self::Begun { .. } => Poll::Ready(Ok(())),
        }
    }
}

impl Stream for LazyStream {
    fn peer_addr(&self) -> String {
        match self {
            Self::New { stream, .. } | Self::Done(stream) => stream.peer_addr(),
            Self::Begun { peer_addr, .. } => peer_addr.clone(),
        }
    }

    fn local_addr(&self) -> String {
        match self {
            Self::New { stream, .. } | Self::Done(stream) => stream.local_addr(),
            Self::Begun { local_addr, .. } => local_addr.clone(),
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_open(cx).map_ok(|_| ())
    }

    fn certified_names(&self) -> &[String] {
        match self {
            Self::Done(stream) => stream.certified_names(),
            Self::New { .. } | Self::Begun { .. } => &[],
        }
    }

    fn is_encrypted(&self) -> bool {
        matches!(self, Self::Done(stream) if stream.is_encrypted())
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        match self {
            Self::New { stream, .. } | Self::Done(stream) => stream.move_to_this_thread(),
            Self::Begun { .. } => Err(io::Error::other("the TLS handshake is still in progress")),
        }
    }

    /// Called only once, right after a connection was accepted.
    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        match self {
            Self::New { stream, .. } | Self::Done(stream) => stream.keep_alive(idle),
            Self::Begun { .. } => Ok(()),
        }
    }

    fn peer_state(&self) -> PeerState {
        match self {
            Self::New { stream, .. } | Self::Done(stream) => stream.peer_state(),
            Self::Begun { .. } => PeerState::Open,
        }
    }
}
