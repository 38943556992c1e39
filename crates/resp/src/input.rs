//! Manages a connection's read buffer. The buffer stays small under light traffic, grows to the
//! exact size of a large argument, and is released while the connection is idle.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_env::Stream;
use tokio::io::AsyncReadExt;

use crate::server::{BUFFER_BYTES, BUFFER_KEPT_BYTES_MAX, PerThreadServer};

/// A read into less space than this is not worth a system call.
const FREE_BYTES_MIN: usize = 4 * 1024;

/// Bytes received and not yet consumed.
pub(crate) struct InputBuffer {
    server: Rc<PerThreadServer>,
    bytes: Vec<u8>,
    /// Where the unread bytes begin.
    start: usize,
}

/// The [`InputBuffer`] of a connection that is moving to another thread.
pub(crate) struct DetachedInput {
    bytes: Vec<u8>,
    start: usize,
}

impl InputBuffer {
    pub(crate) fn new(server: Rc<PerThreadServer>) -> Self {
        Self { server, bytes: Vec::new(), start: 0 }
    }

    pub(crate) fn detach(self) -> DetachedInput {
        DetachedInput { bytes: self.bytes, start: self.start }
    }

    pub(crate) fn attach(server: Rc<PerThreadServer>, detached: DetachedInput) -> Self {
        let DetachedInput { bytes, start } = detached;
        Self { server, bytes, start }
    }

    /// Returns the received bytes that have not been consumed.
    pub(crate) fn unread(&self) -> &[u8] {
        self.bytes.get(self.start..).unwrap_or_default()
    }

    /// Returns how many more bytes fit into the buffer without reallocating.
    pub(crate) fn free_bytes(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Consumes the first `length` unread bytes.
    pub(crate) fn consume(&mut self, length: usize) {
        self.start = self.start.saturating_add(length).min(self.bytes.len());
    }

    /// Returns the memory that the buffer uses once it has grown for a command of `needed` bytes.
    #[inline]
    pub(crate) fn size_for(&self, needed: usize) -> usize {
        let unread = self.bytes.len() - self.start;
        let capacity = if unread == 0 { 0 } else { self.bytes.capacity() };
        capacity.max(needed.max(unread) + FREE_BYTES_MIN)
    }

    /// Returns the size to reserve in order to read input that cannot be executed yet, or `None` if
    /// `bytes_max` are already buffered.
    pub(crate) fn size_ahead(&self, bytes_max: usize) -> Option<usize> {
        let unread = self.unread().len();
        let is_full = self.free_bytes() < FREE_BYTES_MIN;
        (unread < bytes_max).then_some(if is_full { bytes_max.min(2 * unread) } else { 0 })
    }

    /// Grows the buffer towards a command of `needed` bytes. The buffer at most doubles, so a
    /// client can't make the node allocate much more memory than it has really sent.
    pub(crate) fn reserve(&mut self, needed: usize) {
        let unread = self.bytes.len() - self.start;
        if unread == 0 {
            self.bytes.clear();
            self.start = 0;
            if self.bytes.capacity() == 0 || self.bytes.capacity() > BUFFER_KEPT_BYTES_MAX {
                self.bytes = self.server.take_buffer();
            }
        }
        let wanted = needed.saturating_sub(unread).max(FREE_BYTES_MIN);
        if self.free_bytes() < wanted {
            drop(self.bytes.drain(..self.start));
            self.start = 0;
        }
        if self.free_bytes() < wanted {
            self.bytes.reserve_exact(wanted.min(unread.max(BUFFER_BYTES)));
        }
    }

    /// Frees most of a buffer that is much larger than its content and the next command.
    pub(crate) fn shrink(&mut self, needed: usize) {
        let wanted = needed.max(self.unread().len());
        if self.bytes.capacity() > BUFFER_KEPT_BYTES_MAX.max(4 * wanted) {
            drop(self.bytes.drain(..self.start));
            self.start = 0;
            self.bytes.shrink_to(BUFFER_BYTES);
        }
    }

    /// Reads from the socket into the buffer's spare capacity. `Ready(Ok(0))` means end of input.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<usize>> {
        pin!(stream.read_buf(&mut self.bytes)).poll(cx)
    }

    /// Returns the buffer to the server's pool if all input is consumed. Called after each poll.
    pub(crate) fn rest(&mut self) {
        if self.start == self.bytes.len() && self.bytes.capacity() > 0 {
            self.start = 0;
            self.server.give_buffer(std::mem::take(&mut self.bytes));
        }
    }
}
