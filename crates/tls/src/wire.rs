//! Transfers encrypted bytes between a `rustls` session and the underlying connection.

use std::io::{self, IoSlice, Read, Write};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use quorate_env::Stream;
use rustls::Connection;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWrite as _, ReadBuf};

/// How much is read at once while much data arrives. `rustls` itself reads only 4 KiB at a time.
const AHEAD_BYTES: usize = 64 * 1024;

/// The connection that carries encrypted bytes.
pub(crate) struct Transport {
    pub(crate) stream: Box<dyn Stream>,
    /// The last read filled its buffer, so there may be more data.
    has_more: bool,
    /// Bytes that were read ahead; those before `at` are already decrypted. Empty, and without
    /// memory, while little data arrives.
    ahead: Vec<u8>,
    at: usize,
}

/// Makes the connection look like a blocking one that returns an error instead of waiting. The task
/// in `cx` is woken later.
struct NonBlockingIo<'a, 'c> {
    stream: &'a mut dyn Stream,
    cx: &'a mut Context<'c>,
    was_filled: bool,
}

fn at_once<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

fn waits<T>(outcome: io::Result<T>) -> Poll<io::Result<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        outcome => Poll::Ready(outcome),
    }
}

impl Read for NonBlockingIo<'_, '_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut buf = ReadBuf::new(bytes);
        at_once(Pin::new(&mut self.stream).poll_read(self.cx, &mut buf))?;
        self.was_filled = buf.remaining() == 0;
        Ok(buf.filled().len())
    }
}

impl Write for NonBlockingIo<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        at_once(Pin::new(&mut self.stream).poll_write(self.cx, bytes))
    }

    fn write_vectored(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        // Most replies are one record, and a plain send is cheaper for the kernel.
        if let [record] = bytes {
            return self.write(record);
        }
        at_once(Pin::new(&mut self.stream).poll_write_vectored(self.cx, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        at_once(Pin::new(&mut self.stream).poll_flush(self.cx))
    }
}

impl Transport {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, has_more: false, ahead: Vec::new(), at: 0 }
    }

    /// Reads what has arrived, without decrypting it yet; 0 at the end.
    pub(crate) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        tls: &mut Connection,
    ) -> Poll<io::Result<usize>> {
        if self.at == self.ahead.len() {
            if !self.has_more {
                (self.ahead, self.at) = (Vec::new(), 0);
                let mut direct = NonBlockingIo { stream: &mut self.stream, cx, was_filled: false };
                let read = tls.read_tls(&mut direct);
                self.has_more = direct.was_filled;
                return waits(read);
            }
            ready!(self.poll_read_ahead(cx))?;
        }
        let mut rest = self.ahead.get(self.at..).unwrap_or_default();
        // At the end of the connection this is empty, which tells `rustls` about the end.
        let read = tls.read_tls(&mut rest)?;
        self.at += read;
        Poll::Ready(Ok(read))
    }

    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.at = 0;
        self.ahead.clear();
        self.ahead.reserve(AHEAD_BYTES);
        let read = pin!(self.stream.read_buf(&mut self.ahead)).poll(cx);
        self.has_more = self.ahead.len() == self.ahead.capacity();
        if self.ahead.is_empty() {
            self.ahead = Vec::new();
        }
        read.map_ok(|_| ())
    }

    /// Sends all encrypted bytes that are ready.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        tls: &mut Connection,
    ) -> Poll<io::Result<()>> {
        let mut at_once = NonBlockingIo { stream: &mut self.stream, cx, was_filled: false };
        while tls.wants_write() {
            if ready!(waits(tls.write_tls(&mut at_once)))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}
