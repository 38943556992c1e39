//! Implements the stream that protocol code uses for a connection whose socket is on an I/O thread.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::queues::{CloseState, QUEUED_BYTES_MAX, Queues, clear, register};
use super::wakers::WakerChannel;
use crate::net::Stream;
use crate::peer::{PeerState, PeerWatch};

pub(super) struct QueuedStream {
    queues: Arc<Queues>,
    to_thread: Arc<WakerChannel>,
    socket: PeerWatch,
    peer_addr: String,
    local_addr: String,
    certified_names: Vec<String>,
    is_encrypted: bool,
}

impl QueuedStream {
    pub(super) fn new(
        stream: &mut Box<dyn Stream>,
        queues: Arc<Queues>,
        to_thread: Arc<WakerChannel>,
    ) -> Self {
        Self {
            queues,
            to_thread,
            socket: PeerWatch::attach(stream),
            peer_addr: stream.peer_addr(),
            local_addr: stream.local_addr(),
            certified_names: stream.certified_names().to_vec(),
            is_encrypted: stream.is_encrypted(),
        }
    }
}

impl AsyncRead for QueuedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.queues.state();
        if state.input.is_empty() {
            let Some(end) = state.input_end else {
                register(&mut state.reader, cx.waker());
                return Poll::Pending;
            };
            return Poll::Ready(end.map_err(io::Error::from));
        }
        let was_full = state.input.len() >= QUEUED_BYTES_MAX;
        let count = state.input.len().min(buf.remaining());
        buf.put_slice(state.input.drain(..count).as_slice());
        if state.input.is_empty() {
            clear(&mut state.input);
        }
        self.to_thread.wake(state.pump.take_if(|_| was_full));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QueuedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.queues.state();
        let is_closed = state.closing != CloseState::Open;
        if let Some(error) = state.output_error.or(is_closed.then_some(io::ErrorKind::BrokenPipe)) {
            return Poll::Ready(Err(error.into()));
        }
        let space = QUEUED_BYTES_MAX - state.output.len();
        if space == 0 {
            register(&mut state.writer, cx.waker());
            return Poll::Pending;
        }
        let taken = buf.get(..space).unwrap_or(buf);
        state.output.extend_from_slice(taken);
        self.to_thread.wake(state.pump.take());
        Poll::Ready(Ok(taken.len()))
    }

    /// Returns immediately, as a socket does. Waiting for the queued output would wake the protocol
    /// task a second time for each reply.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.queues.state().output_error.map_or(Ok(()), |error| Err(error.into())))
    }

    /// Waits only while output is pending. A blocked client that has disconnected is therefore
    /// dropped immediately, and no element is popped for it.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.queues.state();
        if let Some(error) = state.output_error {
            return Poll::Ready(Err(error.into()));
        }
        if state.is_writing || !state.output.is_empty() {
            register(&mut state.writer, cx.waker());
            return Poll::Pending;
        }
        state.closing = CloseState::ShutDown;
        self.to_thread.wake(state.pump.take());
        Poll::Ready(Ok(()))
    }
}

impl Stream for QueuedStream {
    fn peer_addr(&self) -> String {
        self.peer_addr.clone()
    }

    fn local_addr(&self) -> String {
        self.local_addr.clone()
    }

    fn certified_names(&self) -> &[String] {
        &self.certified_names
    }

    fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    fn peer_state(&self) -> PeerState {
        self.socket.state()
    }
}

impl Drop for QueuedStream {
    fn drop(&mut self) {
        let mut state = self.queues.state();
        state.closing = CloseState::Dropped;
        self.to_thread.wake(state.pump.take());
    }
}
