//! Wraps a connection that has completed its TLS handshake. Callers read and write plaintext, and
//! the underlying connection carries the encrypted bytes.

use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::Stream;
use quorate_env::peer::PeerState;
use rustls::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::reasons::failed;
use crate::wire::Transport;

pub(crate) struct TlsStream {
    tls: Box<Connection>,
    wire: Transport,
    /// A task waits to write, and will be woken when the connection accepts more bytes.
    is_blocked: bool,
    /// True once the peer has been notified that this side sends no more data.
    has_closed: bool,
    certified_names: Vec<String>,
}

impl TlsStream {
    /// `tls` must have completed its handshake.
    pub(crate) fn new(tls: Box<Connection>, wire: Transport) -> Self {
        Self { tls, wire, is_blocked: false, has_closed: false, certified_names: Vec::new() }
    }

    /// Sets the result of [`Stream::certified_names`].
    pub(crate) fn certifying(self, certified_names: Vec<String>) -> Self {
        Self { certified_names, ..self }
    }

    /// Sends the encrypted bytes that are ready, for a task that writes.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = self.wire.poll_send(cx, &mut self.tls);
        self.is_blocked = sent.is_pending();
        sent
    }

    /// Encrypts what `put` writes, and sends as much as the connection accepts.
    fn poll_put(
        &mut self,
        cx: &mut Context<'_>,
        put: impl Fn(&mut rustls::Writer<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            // This is zero while the buffer of unsent bytes is full.
            let taken = put(&mut self.tls.writer())?;
            match self.poll_send(cx) {
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending if taken == 0 => return Poll::Pending,
                Poll::Ready(Ok(())) if taken == 0 => {}
                Poll::Ready(Ok(())) | Poll::Pending => return Poll::Ready(Ok(taken)),
            }
        }
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        loop {
            let mut reader = this.tls.reader();
            // `Read::read` would need the whole buffer to be zeroed first.
            match reader.fill_buf() {
                Ok(heard) => {
                    let heard = heard.get(..buf.remaining()).unwrap_or(heard);
                    buf.put_slice(heard);
                    let taken = heard.len();
                    reader.consume(taken);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // Many clients disconnect without `close_notify`. Truncating a connection gains an
                // attacker nothing, because an incomplete command is not executed.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Ok(()));
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
            ready!(this.wire.poll_receive(cx, &mut this.tls))?;
            let outcome = this.tls.process_new_packets();
            // TLS itself may have to send something (a new key, or an error), even if no task
            // writes. If another task is waiting to write, it will send this, too, and must remain
            // the one that is woken.
            if !this.is_blocked
                && let Poll::Ready(Err(error)) = this.wire.poll_send(cx, &mut this.tls)
            {
                return Poll::Ready(Err(error));
            }
            outcome.map_err(failed)?;
        }
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.get_mut().poll_put(cx, |writer| writer.write(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if bytes.iter().all(|bytes| bytes.is_empty()) {
            return Poll::Ready(Ok(0));
        }
        self.get_mut().poll_put(cx, |writer| writer.write_vectored(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.wire.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.has_closed {
            this.has_closed = true;
            this.tls.send_close_notify();
        }
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.wire.stream).poll_shutdown(cx)
    }
}

impl Stream for TlsStream {
    fn peer_addr(&self) -> String {
        self.wire.stream.peer_addr()
    }

    fn local_addr(&self) -> String {
        self.wire.stream.local_addr()
    }

    fn keep_alive(&self, idle: Option<Duration>) -> io::Result<()> {
        self.wire.stream.keep_alive(idle)
    }

    fn certified_names(&self) -> &[String] {
        &self.certified_names
    }

    fn move_to_this_thread(&mut self) -> io::Result<()> {
        self.wire.stream.move_to_this_thread()
    }

    fn is_encrypted(&self) -> bool {
        true
    }

    fn peer_state(&self) -> PeerState {
        self.wire.stream.peer_state()
    }
}
