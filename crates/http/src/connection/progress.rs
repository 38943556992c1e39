//! Tracks a connection's activity for the watchdog: whether bytes are being transferred, and
//! whether the client or the server has to act next.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use quorate_api::buffers::ReleaseCondition;
use quorate_api::limits;
use quorate_env::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::departure::DisconnectCheck;
use crate::peer::Peer;

/// The activity counters of a connection. They are atomic because they are shared with handlers,
/// which are `Send`. Nothing relies on the order in which the fields change.
#[derive(Debug, Default)]
pub(super) struct ActivityCounters {
    moved: AtomicU64,
    requests: AtomicU64,
    answering: AtomicBool,
    in_head: AtomicBool,
    wants_body: AtomicBool,
    refused_body: AtomicBool,
    lingers: AtomicBool,
    unread: AtomicBool,
    /// The client, which tracks [`LongPollGuard`](crate::peer::LongPollGuard) responses.
    peer: Arc<Peer>,
}

/// A snapshot of a connection's activity counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ActivitySnapshot {
    /// Bytes read and written.
    pub(super) moved: u64,
    /// Requests whose head has arrived.
    pub(super) requests: u64,
    /// A part of a request's head has arrived.
    pub(super) in_head: bool,
    /// True if the node is processing a request, and is not waiting for the client.
    pub(super) owes_answer: bool,
    /// All requests are answered, and the client has received the answers.
    pub(super) between_requests: bool,
}

impl ActivityCounters {
    pub(super) fn of(peer: Arc<Peer>) -> Self {
        Self { peer, ..Self::default() }
    }

    pub(super) fn look(&self) -> ActivitySnapshot {
        let is_open_ended = self.peer.is_open_ended();
        let answering = is_open_ended || self.answering.load(Ordering::Relaxed);
        let in_head = !is_open_ended && self.in_head.load(Ordering::Relaxed);
        // An open-ended response may stay idle indefinitely, but the client must read what is sent.
        let waits_for_client = self.wants_body.load(Ordering::Relaxed)
            || is_open_ended && self.unread.load(Ordering::Relaxed);
        ActivitySnapshot {
            moved: self.moved.load(Ordering::Relaxed),
            requests: self.requests.load(Ordering::Relaxed),
            in_head,
            owes_answer: answering && !waits_for_client,
            between_requests: !answering && !in_head && !self.unread.load(Ordering::Relaxed),
        }
    }

    pub(super) fn request_begins(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.in_head.store(false, Ordering::Relaxed);
        self.set_waiting(&self.wants_body, false);
        self.answering.store(true, Ordering::Relaxed);
    }

    pub(super) fn request_ends(&self) {
        self.answering.store(false, Ordering::Relaxed);
    }

    /// True if the server has closed its side, and is draining the client's remaining bytes.
    pub(super) fn lingers(&self) -> bool {
        self.lingers.load(Ordering::Relaxed)
    }

    /// True if the client may be sending bytes that nobody will read: a refused body, or the rest
    /// of a refused request head.
    fn has_unread(&self) -> bool {
        self.refused_body.load(Ordering::Relaxed) || self.in_head.load(Ordering::Relaxed)
    }

    /// Sets `wants_body` or `unread`, and tells the buffer pool whether the client has to act.
    fn set_waiting(&self, flag: &AtomicBool, is_waiting: bool) {
        flag.store(is_waiting, Ordering::Relaxed);
        self.peer.account.set_awaited(if self.unread.load(Ordering::Relaxed) {
            ReleaseCondition::Reading
        } else if self.wants_body.load(Ordering::Relaxed) {
            ReleaseCondition::Sending
        } else {
            ReleaseCondition::Node
        });
    }

    fn moves(&self, bytes: usize) {
        self.peer.account.record_transfer(bytes);
        self.moved.fetch_add(u64::try_from(bytes).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn reads(&self, bytes: usize) {
        self.moves(bytes);
        if bytes > 0 && !self.answering.load(Ordering::Relaxed) {
            self.in_head.store(true, Ordering::Relaxed);
        }
    }
}

/// A stream whose bytes are counted.
pub(super) struct CountingStream {
    stream: Box<dyn Stream>,
    progress: Arc<ActivityCounters>,
    /// True once the server has shut down its sending side.
    shut: bool,
    discarded: usize,
    /// A byte that was read to see whether the client is still there.
    ahead: Option<u8>,
    disconnect_check: DisconnectCheck,
}

impl CountingStream {
    pub(super) fn new(
        stream: Box<dyn Stream>,
        progress: Arc<ActivityCounters>,
        disconnect_check: DisconnectCheck,
    ) -> Self {
        Self { stream, progress, shut: false, discarded: 0, ahead: None, disconnect_check }
    }

    /// Fails if the client has closed its sending side. hyper does not read while it responds,
    /// because half-closed connections are allowed.
    fn check_client(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if self.ahead.is_none() && Pin::new(&mut self.stream).poll_read(cx, &mut buffer)?.is_ready()
        {
            self.ahead = Some(*buffer.filled().first().ok_or(io::ErrorKind::ConnectionAborted)?);
            // hyper may be waiting for this byte.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }

    /// Reads what the client still sends, up to a limit. Closing a connection with unread bytes
    /// resets it, and the reset may reach the client before the answer (RFC 9112, section 9.6).
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut scrap = [0; 8 * 1024];
        while self.discarded < limits::HTTP_LINGER_BYTES_MAX {
            let mut buffer = ReadBuf::new(&mut scrap);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
            // A client that has disconnected needs nothing more.
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
            self.discarded += buffer.filled().len();
        }
        Poll::Ready(Ok(()))
    }

    fn count(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.progress.set_waiting(&self.progress.unread, written.is_pending());
        if let Poll::Ready(Ok(bytes)) = written {
            self.progress.moves(bytes);
        }
        written
    }
}

impl AsyncRead for CountingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = match self.ahead.take_if(|_| buffer.remaining() > 0) {
            Some(byte) => {
                buffer.put_slice(&[byte]);
                // Read more now. Otherwise `check_client` would consume the next byte again, and a
                // whole body would arrive one byte at a time.
                if buffer.remaining() > 0 {
                    let _more = Pin::new(&mut self.stream).poll_read(cx, buffer)?;
                }
                Poll::Ready(Ok(()))
            }
            None => Pin::new(&mut self.stream).poll_read(cx, buffer),
        };
        self.progress.reads(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for CountingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(sent) = self.disconnect_check.take_sent() {
            return self.count(Poll::Ready(Ok(sent)));
        }
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.count(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(sent) = self.disconnect_check.take_sent() {
            return self.count(Poll::Ready(Ok(sent)));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.count(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper flushes each time it is polled, once it has written all that it has buffered.
        if self.progress.peer.is_open_ended() {
            self.check_client(cx)?;
        } else if self.progress.look().owes_answer && self.check_client(cx).is_err() {
            let Self { disconnect_check, stream, .. } = &mut *self;
            let _pending = disconnect_check.poll(cx, stream)?;
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.shut {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.shut = true;
            self.progress.lingers.store(self.progress.has_unread(), Ordering::Relaxed);
        }
        if self.progress.lingers() { self.poll_linger(cx) } else { Poll::Ready(Ok(())) }
    }
}

/// A request body that records when it is waiting for the client.
pub(super) struct MonitoredBody {
    body: Incoming,
    progress: Arc<ActivityCounters>,
    ended: bool,
}

impl MonitoredBody {
    pub(super) fn new(body: Incoming, progress: Arc<ActivityCounters>) -> Self {
        Self { body, progress, ended: false }
    }
}

impl Drop for MonitoredBody {
    fn drop(&mut self) {
        if !self.ended && !self.body.is_end_stream() {
            self.progress.refused_body.store(true, Ordering::Relaxed);
        }
    }
}

impl Body for MonitoredBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.progress.set_waiting(&self.progress.wants_body, frame.is_pending());
        self.ended |= matches!(frame, Poll::Ready(None));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
