//! Copies bytes between a connection's socket and its queues, on an I/O thread.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::queues::{CloseState, QUEUED_BYTES_MAX, Queues, clear, register};
use super::wakers::WakerChannel;
use crate::net::Stream;
use crate::tasks::Tasks;

/// The maximum input to discard before closing the socket, in multiples of the queue size. Closing
/// with unread bytes resets the connection, and the reset may overtake the last reply.
const DISCARDED_MAX: usize = 32;

pub(super) struct SocketTask {
    stream: Box<dyn Stream>,
    queues: Arc<Queues>,
    to_loop: Arc<WakerChannel>,
    /// The output that is being written. `sent` counts the bytes that the socket has accepted.
    output: Vec<u8>,
    sent: usize,
    is_shut_down: bool,
    /// True once the pump has yielded to the executor to see whether the socket accepts the final
    /// output.
    has_waited: bool,
}

impl SocketTask {
    pub(super) fn new(
        stream: Box<dyn Stream>,
        queues: Arc<Queues>,
        to_loop: Arc<WakerChannel>,
    ) -> Self {
        Self {
            stream,
            queues,
            to_loop,
            output: Vec::new(),
            sent: 0,
            is_shut_down: false,
            has_waited: false,
        }
    }

    /// Registers the socket with the current I/O thread. Call this on that thread before polling.
    pub(super) fn arrive(&mut self) {
        if let Err(error) = self.stream.move_to_this_thread() {
            tracing::debug!(%error, "the loop goes on watching a socket of an I/O thread");
        }
    }

    /// Copies bytes until the protocol code drops its stream. Output that the socket does not
    /// accept at that point is lost, just as when protocol code drops a socket that it owns
    /// directly.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, tasks: &dyn Tasks) -> Poll<()> {
        let closing = {
            let mut state = self.queues.state();
            register(&mut state.pump, cx.waker());
            state.closing
        };
        match self.poll_write(cx, closing) {
            Poll::Ready(Err(error)) => self.fail(error.kind()),
            // A socket that has just moved to this thread is not known to be writable yet.
            Poll::Pending if closing == CloseState::Dropped && !self.has_waited => {
                self.has_waited = true;
                tasks.wake_later(cx.waker());
                return Poll::Pending;
            }
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        let buffer = &mut [MaybeUninit::uninit(); QUEUED_BYTES_MAX];
        if closing != CloseState::Dropped {
            self.read(cx, buffer);
            return Poll::Pending;
        }
        for _ in 0..DISCARDED_MAX {
            let mut buf = ReadBuf::uninit(buffer);
            let read = Pin::new(&mut self.stream).poll_read(cx, &mut buf);
            if read.is_pending() || buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, closing: CloseState) -> Poll<io::Result<()>> {
        loop {
            while let Some(rest) = self.output.get(self.sent..).filter(|rest| !rest.is_empty()) {
                match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.sent += count,
                }
            }
            if self.sent > 0 {
                ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
                clear(&mut self.output);
                self.sent = 0;
            }
            let mut state = self.queues.state();
            std::mem::swap(&mut state.output, &mut self.output);
            state.is_writing = !self.output.is_empty();
            self.to_loop.wake(state.writer.take());
            if !state.is_writing {
                break;
            }
        }
        if closing != CloseState::Open && !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_shut_down = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads until the socket has no more data, or the input queue is full.
    fn read(&mut self, cx: &mut Context<'_>, buffer: &mut [MaybeUninit<u8>]) {
        let mut state = self.queues.state();
        while state.input_end.is_none() && state.input.len() < QUEUED_BYTES_MAX {
            let mut buf = ReadBuf::uninit(buffer.get_mut(state.input.len()..).unwrap_or_default());
            drop(state);
            let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, &mut buf) else {
                return;
            };
            state = self.queues.state();
            state.input.extend_from_slice(buf.filled());
            if read.is_err() || buf.filled().is_empty() {
                state.input_end = Some(read.map_err(|error| error.kind()));
            }
            self.to_loop.wake(state.reader.take());
        }
    }

    /// Records a write failure, and wakes the protocol task whether it is waiting to read or to
    /// write.
    fn fail(&mut self, error: io::ErrorKind) {
        (self.output, self.sent, self.is_shut_down) = (Vec::new(), 0, true);
        let mut state = self.queues.state();
        state.output = Vec::new();
        state.output_error.get_or_insert(error);
        state.input_end.get_or_insert(Err(error));
        self.to_loop.wake(state.reader.take());
        self.to_loop.wake(state.writer.take());
    }
}

impl Drop for SocketTask {
    fn drop(&mut self) {
        self.fail(io::ErrorKind::BrokenPipe);
    }
}
