//! Batches the writes that a connection makes in one event loop iteration. `h2` flushes after each
//! message of more than a few hundred bytes, which would otherwise cost a system call and a packet
//! per response or event.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use quorate_env::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::inbound::InputBuffer;

/// Buffered output is sent immediately once it reaches this size.
const GATHERED_BYTES_MAX: usize = 64 * 1024;

/// A stream that ignores flushes, and sends its output after each poll of the connection. Clones
/// share the stream.
#[derive(Clone)]
pub(super) struct CorkedStream(Rc<RefCell<State>>);

struct State {
    stream: Box<dyn Stream>,
    inbound: InputBuffer,
    gathered: BytesMut,
    /// Something was written since the stream was last flushed.
    is_unflushed: bool,
}

impl CorkedStream {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self(Rc::new(RefCell::new(State {
            stream,
            inbound: InputBuffer::new(),
            gathered: BytesMut::new(),
            is_unflushed: false,
        })))
    }

    /// Runs the future that uses this stream, and sends its buffered output after each poll.
    pub(super) async fn sending(
        &self,
        mut connection: Pin<&mut impl Future<Output = io::Result<()>>>,
    ) -> io::Result<()> {
        poll_fn(|cx| {
            let ended = connection.as_mut().poll(cx);
            match self.poll_send(cx) {
                Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error)),
                _ => ended,
            }
        })
        .await
    }

    fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State { stream, gathered, is_unflushed, .. } = &mut *self.0.borrow_mut();
        while !gathered.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, gathered))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => gathered.advance(sent),
            }
        }
        if *is_unflushed {
            // Free the buffer, so that an idle connection uses no memory for it.
            *gathered = BytesMut::new();
            ready!(Pin::new(stream).poll_flush(cx))?;
            *is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for CorkedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let State { stream, inbound, .. } = &mut *self.0.borrow_mut();
        inbound.poll_read(cx, stream, buffer)
    }
}

impl AsyncWrite for CorkedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.0.borrow().gathered.len() >= GATHERED_BYTES_MAX {
            ready!(self.poll_send(cx))?;
        }
        let state = &mut *self.0.borrow_mut();
        let taken = bytes.get(..GATHERED_BYTES_MAX).unwrap_or(bytes);
        state.gathered.extend_from_slice(taken);
        state.is_unflushed = true;
        Poll::Ready(Ok(taken.len()))
    }

    /// Returns true, so that `h2` passes large messages on without copying them to its own buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.0.borrow_mut().stream).poll_shutdown(cx)
    }
}
