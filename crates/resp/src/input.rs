//! Manages a connection's read buffer. The buffer stays small under light traffic, grows to the
//! exact size of a large argument, and is released while the connection is idle.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_env::Stream;
use tokio::io::AsyncReadExt;

use crate::server::{Account, BUFFER_BYTES, BUFFER_KEPT_BYTES_MAX, Server};

/// A read into less space than this is not worth a system call.
const FREE_BYTES_MIN: usize = 4 * 1024;

/// Bytes received and not yet consumed.
pub(crate) struct Input {
    server: Rc<Server>,
    account: Account,
    bytes: Vec<u8>,
    /// Where the unread bytes begin.
    start: usize,
}

/// The [`Input`] of a connection that is moving to another thread.
pub(crate) struct DetachedInput {
    account: Account,
    bytes: Vec<u8>,
    start: usize,
}

/// All connections together hold too many bytes of unfinished commands.
#[derive(Debug)]
pub(crate) struct Overloaded;

impl Input {
    pub(crate) fn new(server: Rc<Server>) -> Self {
        let account = Account::new(&server);
        Self { server, account, bytes: Vec::new(), start: 0 }
    }

    pub(crate) fn detach(self) -> DetachedInput {
        DetachedInput { account: self.account, bytes: self.bytes, start: self.start }
    }

    pub(crate) fn attach(server: Rc<Server>, detached: DetachedInput) -> Self {
        let DetachedInput { account, bytes, start } = detached;
        Self { server, account, bytes, start }
    }

    /// What has not been consumed.
    pub(crate) fn unread(&self) -> &[u8] {
        self.bytes.get(self.start..).unwrap_or_default()
    }

    /// Bytes that could be read without growing.
    pub(crate) fn free_bytes(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Consumes the first `length` unread bytes.
    pub(crate) fn consume(&mut self, length: usize) {
        self.start = self.start.saturating_add(length).min(self.bytes.len());
    }

    /// Grows the buffer towards a command of `needed` bytes.
    ///
    /// The buffer at most doubles, so a client can't reserve much more memory than it has really
    /// sent.
    pub(crate) fn reserve(&mut self, needed: usize) -> Result<(), Overloaded> {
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
        self.hold()
    }

    /// Reserves memory for bytes that can't be consumed yet; false if there are `bytes_max`
    /// already, or the server has no memory for more.
    pub(crate) fn reserve_ahead(&mut self, bytes_max: usize) -> bool {
        let unread = self.unread().len();
        let needed = if self.free_bytes() < FREE_BYTES_MIN { bytes_max } else { 0 };
        if unread < bytes_max && self.reserve(needed).is_ok() {
            return true;
        }
        // The commands that are there must not be refused for memory that they don't need.
        self.bytes.shrink_to_fit();
        let _less = self.hold();
        false
    }

    /// Counts a large buffer against the server's limit. Small ones are not counted.
    fn hold(&mut self) -> Result<(), Overloaded> {
        let capacity = self.bytes.capacity();
        let held = if capacity > BUFFER_KEPT_BYTES_MAX { capacity } else { 0 };
        if self.account.hold(held) { Ok(()) } else { Err(Overloaded) }
    }

    /// Reads what the socket has, up to the space there is. `Ready(Ok(0))`: the client has closed.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<usize>> {
        pin!(stream.read_buf(&mut self.bytes)).poll(cx)
    }

    /// At the end of a turn, returns an empty buffer to the server's pool.
    pub(crate) fn rest(&mut self) {
        if self.start == self.bytes.len() && self.bytes.capacity() > 0 {
            self.start = 0;
            self.server.give_buffer(std::mem::take(&mut self.bytes));
            // Holding nothing is always allowed.
            let _nothing = self.hold();
        }
    }
}
