//! Detects a connection's protocol from its first bytes, so that Redis clients, HTTP clients and
//! peers can share one port.
//!
//! Peers begin with [`PEER_MAGIC`], which is not ASCII. `GET foo` (a Redis inline command) and
//! `GET /x HTTP/1.1` have the same prefix, so if a line starts like an HTTP request, detection
//! reads to the end of the line, up to a limit. The line is HTTP only if it ends in `HTTP/1.x`. A
//! line with an unknown method and a path also counts as HTTP, because its sender can only
//! understand an HTTP response. HTTP/2 begins with a fixed preface, and is served on the ports that
//! accept HTTP.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::net::Stream;
use crate::peer::PeerState;

#[cfg(test)]
mod tests;

/// The first bytes of a connection from another member.
pub const PEER_MAGIC: [u8; 8] = *b"\xf5QUORATE";

/// The first byte from a client that wants to use TLS: the type of a handshake record.
pub const TLS_HANDSHAKE: u8 = 0x16;

/// The length limit for a first line that starts like an HTTP request. A longer line counts as
/// HTTP, and the HTTP server responds that the URI is too long.
const FIRST_LINE_BYTES_MAX: usize = 8 * 1024;

/// The first line from a client of HTTP/2.
const HTTP2_LINE: &[u8] = b"PRI * HTTP/2.0\r\n";

const METHODS: [&[u8]; 9] =
    [b"GET", b"PUT", b"POST", b"HEAD", b"PATCH", b"TRACE", b"DELETE", b"CONNECT", b"OPTIONS"];

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The Redis protocol.
    Resp,
    /// HTTP/1.x, and HTTP/2 for etcd's gRPC.
    Http,
    /// The protocol between the members of a cluster.
    Peer,
}

/// Detects the protocol from a connection's first bytes. Returns `None` if more bytes are needed,
/// which never happens with more than 8 KiB.
pub fn decide(first: &[u8]) -> Option<Protocol> {
    let start = *first.first()?;
    if start == PEER_MAGIC[0] {
        let common = first.len().min(PEER_MAGIC.len());
        return match first.get(..common) == PEER_MAGIC.get(..common) {
            true if common == PEER_MAGIC.len() => Some(Protocol::Peer),
            true => None,
            false => Some(Protocol::Resp),
        };
    }
    if is_http2(first)? {
        return Some(Protocol::Http);
    }
    let has_method = METHODS.iter().any(|method| match first.split_at_checked(method.len()) {
        Some((head, rest)) => head == *method && rest.first().is_none_or(|byte| *byte == b' '),
        None => method.starts_with(first),
    });
    if !has_method && !has_word_and_path(first) {
        return Some(Protocol::Resp);
    }
    // Examine at most this many bytes, so that the result does not depend on how the network has
    // split the data.
    let seen = first.get(..FIRST_LINE_BYTES_MAX).unwrap_or(first);
    match seen.iter().position(|byte| *byte == b'\n') {
        Some(end) if is_request_line(seen.get(..end).unwrap_or_default()) => Some(Protocol::Http),
        Some(_) => Some(Protocol::Resp),
        None if first.len() < FIRST_LINE_BYTES_MAX => None,
        None => Some(if has_method { Protocol::Http } else { Protocol::Resp }),
    }
}

/// Whether `first` is the beginning of HTTP/2; `None`: more bytes are needed.
fn is_http2(first: &[u8]) -> Option<bool> {
    let is_undecided = first.len() < HTTP2_LINE.len() && HTTP2_LINE.starts_with(first);
    (!is_undecided).then(|| first.starts_with(HTTP2_LINE))
}

/// Returns true if `first` starts with a word and a path, such as `PURGE /x`, or is a prefix of
/// that.
fn has_word_and_path(first: &[u8]) -> bool {
    let word = first.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let rest = first.get(word..).unwrap_or_default();
    word > 0 && (b" /".starts_with(rest) || rest.starts_with(b" /"))
}

/// True for `<method> <target> HTTP/1.<digit>`. But `GET HTTP/1.1` is a Redis command that reads
/// the key `HTTP/1.1`.
fn is_request_line(line: &[u8]) -> bool {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let mut words = line.rsplit(|byte| *byte == b' ');
    let minor = words.next().and_then(|version| version.strip_prefix(b"HTTP/1."));
    minor.is_some_and(|minor| matches!(minor, [b'0'..=b'9'])) && words.count() >= 2
}

/// A connection whose first bytes were already consumed, and are replayed to its reader.
struct ReplayStream {
    first: Vec<u8>,
    at: usize,
    stream: Box<dyn Stream>,
}

/// Returns a stream that yields the already consumed bytes `first`, and then continues with
/// `stream`.
pub fn replay(first: Vec<u8>, stream: Box<dyn Stream>) -> Box<dyn Stream> {
    Box::new(ReplayStream { first, at: 0, stream })
}

/// Waits until data arrives on `stream`. The returned stream still yields that data.
///
/// # Errors
/// The connection failed, or was closed before any data arrived.
pub async fn heard(stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
    first_byte(stream).await.map(|(_, stream)| stream)
}

/// Waits for data like [`heard`], and also returns the first byte.
///
/// # Errors
/// The connection failed, or was closed before any data arrived.
pub async fn first_byte(mut stream: Box<dyn Stream>) -> io::Result<(u8, Box<dyn Stream>)> {
    let mut first = Vec::with_capacity(1024);
    stream.read_buf(&mut first).await?;
    let byte = first.first().copied().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((byte, replay(first, stream)))
}

/// Reads enough of `stream` to detect its protocol. The returned stream starts again at the first
/// byte.
///
/// # Errors
/// The connection failed, or was closed before any data arrived.
pub async fn sniff(stream: Box<dyn Stream>) -> io::Result<(Protocol, Box<dyn Stream>)> {
    detect(stream, None).await.map(|detected| (detected.protocol, detected.stream))
}

/// A connection whose protocol is known.
#[expect(missing_debug_implementations, reason = "a stream has none")]
pub struct DetectedStream {
    /// The detected protocol.
    pub protocol: Protocol,
    /// True if the connection uses HTTP/2.
    pub is_http2: bool,
    /// The connection, which yields all data from its first byte.
    pub stream: Box<dyn Stream>,
}

/// Detects the protocol like [`sniff`], and also the HTTP version. If the port accepts `only` one
/// protocol, every connection is assumed to use that protocol.
///
/// # Errors
/// The connection failed, or was closed before any data arrived.
pub async fn detect(
    mut stream: Box<dyn Stream>,
    only: Option<Protocol>,
) -> io::Result<DetectedStream> {
    let mut first = Vec::with_capacity(1024);
    let protocol = loop {
        if stream.read_buf(&mut first).await? == 0 {
            if first.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // The input ended before a decision, so let the protocol's decoder report the error.
            break only.unwrap_or(Protocol::Resp);
        }
        let decided = match only {
            None => decide(&first),
            Some(Protocol::Http) => is_http2(&first).and(only),
            Some(_) => only,
        };
        if let Some(protocol) = decided {
            break protocol;
        }
        first.reserve(1024);
    };
    let is_http2 = protocol == Protocol::Http && is_http2(&first) == Some(true);
    Ok(DetectedStream { protocol, is_http2, stream: replay(first, stream) })
}

impl AsyncRead for ReplayStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Some(rest) = this.first.get(this.at..).filter(|rest| !rest.is_empty()) {
            let now = rest.get(..rest.len().min(buf.remaining())).unwrap_or(rest);
            buf.put_slice(now);
            this.at += now.len();
            if this.at == this.first.len() {
                (this.first, this.at) = (Vec::new(), 0);
            }
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ReplayStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Stream for ReplayStream {
    fn peer_addr(&self) -> String {
        self.stream.peer_addr()
    }

    fn local_addr(&self) -> String {
        self.stream.local_addr()
    }

    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        self.stream.keep_alive(idle)
    }

    fn certified_names(&self) -> &[String] {
        self.stream.certified_names()
    }

    fn is_encrypted(&self) -> bool {
        self.stream.is_encrypted()
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        self.stream.move_to_this_thread()
    }

    fn peer_state(&self) -> PeerState {
        self.stream.peer_state()
    }
}
