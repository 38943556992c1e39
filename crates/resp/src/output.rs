//! Buffers encoded replies until they are sent. Replies usually fit into one buffer from the
//! server's pool. For a slow client, the output becomes a queue of chunks, and each chunk is freed
//! once it is sent.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_api::delivery::PoppedElements;
use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_env::Stream;
use tokio::io::AsyncWrite;

use crate::large::ChunkedEncoder;
use crate::server::{BUFFER_BYTES, BUFFER_KEPT_BYTES_MAX, PerThreadServer};

/// Once the buffer for new replies reaches this size, it is queued as a chunk, and a new buffer is
/// started.
///
/// A single growing buffer would need up to twice the memory, and keep all of it until the last
/// byte is sent.
pub(crate) const PIECE_BYTES: usize = 256 * 1024;
/// How many bytes of a large reply are encoded at once. The chunk fits into one of the server's
/// reusable buffers.
const ENCODED_BYTES: usize = BUFFER_KEPT_BYTES_MAX / 2;
/// The limit on bytes encoded per poll, so that other connections do not wait long.
const TURN_BYTES_MAX: usize = 4 * ENCODED_BYTES;
/// The cost in bytes that encoding and freeing one reply element adds to the per-poll limit
/// `TURN_BYTES_MAX`.
///
/// Polls must stay short, because another client's write takes several event loop iterations, and
/// is delayed in each of them.
const ITEM_BYTES: usize = 128;

/// A pub/sub message of at least this size is queued by reference, and shared among subscribers.
/// Shorter messages are cheaper to copy.
const SHARED_BYTES_MIN: usize = BUFFER_BYTES;

/// A chunk of queued output, to which nothing more is appended.
enum OutputChunk {
    Own(Vec<u8>),
    /// A pub/sub message that all subscribers share. The node, not this connection, accounts for
    /// the message's memory.
    Shared(Bytes),
    /// A reply that is encoded when it reaches the front of the queue, and its estimated remaining
    /// size.
    Large(Box<ChunkedEncoder>, usize),
    /// Marks the end of a blocking pop's reply, and holds the popped elements. While the marker is
    /// queued, the client cannot have received the whole reply, so a disconnect can undo the pop.
    Popped(Box<PoppedElements>),
}

impl OutputChunk {
    /// Returns the chunk's encoded bytes, which are empty for `Large` and `Popped`.
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Own(bytes) => bytes,
            Self::Shared(bytes) => bytes,
            Self::Large(..) | Self::Popped(_) => &[],
        }
    }

    fn len(&self) -> usize {
        if let Self::Large(_, left) = self { *left } else { self.bytes().len() }
    }

    fn capacity(&self) -> usize {
        match self {
            Self::Own(bytes) => bytes.capacity(),
            Self::Shared(_) => 0,
            Self::Popped(_) => size_of::<PoppedElements>(),
            Self::Large(_, left) => *left,
        }
    }
}

impl Drop for OutputBuffer {
    /// Discards the unsent output, so that large replies are freed on another thread.
    fn drop(&mut self) {
        self.discard();
    }
}

/// The unsent output of one connection, in order.
pub(crate) struct OutputBuffer {
    server: Rc<PerThreadServer>,
    /// The queued output chunks, which are sent before `last`.
    full: VecDeque<OutputChunk>,
    /// The total length of the chunks in `full`.
    full_bytes: usize,
    /// The total capacity of the chunks in `full`, in bytes.
    full_capacity: usize,
    /// The buffer for the next replies.
    last: Vec<u8>,
    /// The number of bytes already sent of the first chunk in `full`, or of `last` if there is
    /// none.
    sent: usize,
    /// The number of [`OutputChunk::Popped`] markers in `full`, one for each blocking pop whose
    /// reply is not completely sent.
    markers: usize,
}

/// The [`OutputBuffer`] of a connection that is moving to another thread.
pub(crate) struct DetachedOutput {
    full: VecDeque<OutputChunk>,
    last: Vec<u8>,
    sent: usize,
}

impl OutputBuffer {
    pub(crate) fn new(server: Rc<PerThreadServer>) -> Self {
        Self {
            server,
            full: VecDeque::new(),
            full_bytes: 0,
            full_capacity: 0,
            last: Vec::new(),
            sent: 0,
            markers: 0,
        }
    }

    pub(crate) fn detach(mut self) -> DetachedOutput {
        let full = std::mem::take(&mut self.full);
        DetachedOutput { full, last: std::mem::take(&mut self.last), sent: self.sent }
    }

    pub(crate) fn attach(server: Rc<PerThreadServer>, detached: DetachedOutput) -> Self {
        let DetachedOutput { full, last, sent } = detached;
        let full_bytes = full.iter().map(OutputChunk::len).sum();
        let full_capacity = full.iter().map(OutputChunk::capacity).sum();
        let markers = full.iter().filter(|piece| matches!(piece, OutputChunk::Popped(_))).count();
        Self { server, full, full_bytes, full_capacity, last, sent, markers }
    }

    /// Bytes that have not been sent.
    #[inline]
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.full_bytes + self.last.len() - self.sent
    }

    /// Returns the memory that the output occupies, in bytes.
    #[inline]
    pub(crate) fn capacity(&self) -> usize {
        self.full_capacity + self.last.capacity()
    }

    /// Returns the buffer to which the next reply is appended.
    #[inline]
    pub(crate) fn end(&mut self) -> &mut Vec<u8> {
        if self.last.len() >= PIECE_BYTES {
            self.begin_piece();
        }
        if self.last.capacity() == 0 {
            self.last = self.server.take_buffer();
        }
        &mut self.last
    }

    fn begin_piece(&mut self) {
        let mut piece = std::mem::take(&mut self.last);
        piece.shrink_to_fit();
        self.add_piece(OutputChunk::Own(piece));
    }

    fn add_piece(&mut self, piece: OutputChunk) {
        self.full_bytes += piece.len();
        self.full_capacity += piece.capacity();
        self.full.push_back(piece);
    }

    /// Appends bytes that are shared with other connections.
    pub(crate) fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.end().extend_from_slice(bytes);
        }
        if !self.last.is_empty() {
            self.begin_piece();
        }
        self.add_piece(OutputChunk::Shared(bytes.clone()));
    }

    /// Appends a reply of `bytes` at most, to be encoded as the client reads it.
    pub(crate) fn put_large(&mut self, reply: ChunkedEncoder, bytes: usize) {
        if !self.last.is_empty() {
            self.begin_piece();
        }
        self.add_piece(OutputChunk::Large(Box::new(reply), bytes));
    }

    /// Records that the blocking pop's reply that was just appended contains the `popped` elements,
    /// so that a disconnect before the reply is sent can undo the pop.
    pub(crate) fn mark_popped(&mut self, popped: PoppedElements) {
        if self.full.is_empty() {
            // The reply is normally sent in this poll, so queue its buffer without shrinking it,
            // which keeps the buffer reusable.
            let reply = std::mem::take(&mut self.last);
            self.add_piece(OutputChunk::Own(reply));
        } else {
            self.begin_piece();
        }
        self.add_piece(OutputChunk::Popped(Box::new(popped)));
        self.markers += 1;
    }

    /// Returns whether the output contains the reply of a blocking pop that a disconnect would
    /// undo.
    #[inline]
    pub(crate) fn has_popped(&self) -> bool {
        self.markers > 0
    }

    /// Treats all popped elements in the output as delivered, so that a disconnect no longer puts
    /// them back into their keys.
    pub(crate) fn forget_popped(&mut self) {
        self.full.retain(|piece| !matches!(piece, OutputChunk::Popped(_)));
        self.full_capacity -= std::mem::take(&mut self.markers) * size_of::<PoppedElements>();
    }

    /// Discards the output, and returns the popped elements whose replies were not completely
    /// written.
    pub(crate) fn discard(&mut self) -> Vec<PoppedElements> {
        let mut unsent = Vec::new();
        for piece in self.full.drain(..) {
            match piece {
                OutputChunk::Large(reply, _) => self.server.free(reply),
                OutputChunk::Popped(popped) => unsent.push(*popped),
                OutputChunk::Own(_) | OutputChunk::Shared(_) => {}
            }
        }
        self.last.clear();
        (self.full_bytes, self.full_capacity, self.sent, self.markers) = (0, 0, 0, 0);
        unsent
    }

    /// Encodes the next part of a large reply. Returns the cost to count against the per-poll limit
    /// `TURN_BYTES_MAX`, or 0 if the first queued chunk is not a large reply.
    fn encode_next(&mut self) -> usize {
        let Some(OutputChunk::Large(reply, left)) = self.full.front_mut() else { return 0 };
        let (mut piece, items) = (self.server.take_buffer(), reply.items());
        let goes_on = reply.put_next(&mut piece, ENCODED_BYTES);
        let work = ENCODED_BYTES + ITEM_BYTES * (reply.items() - items);
        let before = *left;
        *left = if goes_on { left.saturating_sub(piece.len()) } else { 0 };
        let gone = before - *left;
        if !goes_on && let Some(OutputChunk::Large(spent, _)) = self.full.pop_front() {
            self.server.free(spent);
        }
        self.full_bytes = self.full_bytes + piece.len() - gone;
        self.full_capacity = self.full_capacity + piece.capacity() - gone;
        self.full.push_front(OutputChunk::Own(piece));
        work
    }

    /// Reserves memory for a large reply at once: growing step by step would take up to twice as
    /// much.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        // Start a new buffer for the large reply, or the earlier replies would be copied when the
        // buffer grows.
        if bytes >= PIECE_BYTES && !self.last.is_empty() {
            self.begin_piece();
        }
        self.end().reserve_exact(bytes);
    }

    /// Writes the output to `stream`. Returns `Ready` when all of it is written.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        let sent = self.poll_write::<false>(cx, stream);
        if sent.is_pending() {
            self.forget_sent();
        }
        sent
    }

    /// Sends only the next byte.
    pub(crate) fn poll_send_byte(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        self.poll_write::<true>(cx, stream)
    }

    fn poll_write<const ONE_BYTE: bool>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        let mut encoded = 0;
        let mut has_written = false;
        loop {
            // Yield only before encoding a chunk, so that an encoded chunk is written in the same
            // poll.
            if encoded >= TURN_BYTES_MAX
                && matches!(self.full.front(), Some(OutputChunk::Large(..)))
            {
                self.server.env.tasks.wake_later(cx.waker());
                return Poll::Pending;
            }
            encoded += self.encode_next();
            let piece = self.full.front().map_or(&self.last[..], OutputChunk::bytes);
            let Some(unsent) = piece.get(self.sent..).filter(|bytes| !bytes.is_empty()) else {
                if self.give_first_back() {
                    continue;
                }
                break;
            };
            if ONE_BYTE && std::mem::replace(&mut has_written, true) {
                return Poll::Ready(Ok(()));
            }
            let unsent = if ONE_BYTE { unsent.split_at(1).0 } else { unsent };
            let count = ready!(Pin::new(&mut *stream).poll_write(cx, unsent))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            crate::stats::add(&self.server.counters.bytes_out, count as u64);
            self.sent += count;
        }
        Pin::new(&mut *stream).poll_flush(cx)
    }

    /// Releases the first output chunk after it was sent. Returns false if the output has no more
    /// data to send.
    fn give_first_back(&mut self) -> bool {
        self.sent = 0;
        let Some(piece) = self.full.pop_front() else {
            if self.last.capacity() > 0 {
                self.last.clear();
                self.server.give_buffer(std::mem::take(&mut self.last));
            }
            return false;
        };
        self.full_bytes -= piece.len();
        self.full_capacity -= piece.capacity();
        self.markers -= usize::from(matches!(piece, OutputChunk::Popped(_)));
        if let OutputChunk::Own(piece) = piece {
            self.server.give_buffer(piece);
        }
        true
    }

    /// Frees the already sent part of a large output chunk, while a slow client reads the rest.
    fn forget_sent(&mut self) {
        let piece = match self.full.front_mut() {
            // Keep a shared pub/sub message whole, because other subscribers may still need it.
            Some(OutputChunk::Shared(_)) => return,
            // These chunks contain no encoded bytes to free.
            Some(OutputChunk::Large(..) | OutputChunk::Popped(_)) => return,
            Some(OutputChunk::Own(piece)) => piece,
            None => &mut self.last,
        };
        let unsent = piece.len() - self.sent;
        // An unsent remainder this small is not charged to the memory pool, so it must not keep a
        // large buffer allocated.
        let is_little = unsent <= UNREAD_BYTES_FREE && piece.capacity() > UNREAD_BYTES_FREE;
        if !is_little && (self.sent <= BUFFER_KEPT_BYTES_MAX || self.sent < unsent) {
            return;
        }
        let (bytes, capacity) = (piece.len(), piece.capacity());
        drop(piece.drain(..self.sent));
        piece.shrink_to(BUFFER_BYTES);
        let (gone, given_back) = (bytes - piece.len(), capacity - piece.capacity());
        self.sent = 0;
        if !self.full.is_empty() {
            self.full_bytes -= gone;
            self.full_capacity -= given_back;
        }
    }
}
