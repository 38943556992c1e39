//! Implements a bidirectional connection for messages of any size. A node uses it to reach a shard
//! of which it has no replica (`docs/design/shards.md`). Each message is split into frames of the
//! form `more u8 | part`.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

use super::beat::KeepaliveTimer;
use super::frame::{Deframer, FrameKind, TURN_BYTES_MAX};
use super::outbox::Outbox;

/// The most bytes of a message in one frame.
const PART_BYTES: usize = 256 * 1024;
/// The buffer space to reserve for reading. It is small because a node may have thousands of these
/// connections.
const READ_BYTES: usize = 16 * 1024;

/// One end of a connection. Whenever its task wakes, the task calls [`receive`](Self::receive),
/// [`is_beat_due`](Self::is_beat_due) and [`flush`](Self::flush), in this order.
pub struct Connection {
    env: Env,
    stream: Box<dyn Stream>,
    beat_every: Duration,
    /// The keepalive state; `None` while keepalives are suspended.
    keepalive: Option<KeepaliveTimer>,
    waiting: VecDeque<Bytes>,
    sending: Outbox,
    buffer: BytesMut,
    deframer: Deframer,
    /// The received parts of the incomplete message, and their total size.
    parts: (Vec<Bytes>, usize),
    message_bytes_max: usize,
    /// True if the last `receive` read all available data from the stream.
    is_listening: bool,
    /// The bytes read and written since this connection last yielded to other tasks.
    turn_bytes: usize,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.stream.peer_addr())
    }
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

impl Connection {
    /// Wraps a stream after its handshake. Receiving a message above `message_bytes_max` is an
    /// error.
    pub fn new(
        env: &Env,
        stream: Box<dyn Stream>,
        beat_every: Duration,
        message_bytes_max: usize,
    ) -> Self {
        Self {
            env: env.clone(),
            stream,
            beat_every,
            keepalive: Some(KeepaliveTimer::new(env, beat_every)),
            waiting: VecDeque::new(),
            sending: Outbox::default(),
            buffer: BytesMut::new(),
            deframer: Deframer::default(),
            parts: (Vec::new(), 0),
            message_bytes_max,
            is_listening: false,
            turn_bytes: 0,
        }
    }

    /// Prepares the connection for another thread, which must call the returned function.
    pub fn detach(self) -> impl FnOnce() -> Self + Send {
        let Self { env, mut stream, waiting, sending, buffer, deframer, parts, .. } = self;
        let (beat_every, message_bytes_max) = (self.beat_every, self.message_bytes_max);
        move || {
            // If the socket cannot move to this thread's executor, it still works on the old one.
            drop(stream.move_to_this_thread());
            let new = Self::new(&env, stream, beat_every, message_bytes_max);
            Self { waiting, sending, buffer, deframer, parts, ..new }
        }
    }

    /// Queues a message. An empty message is a keepalive, which `receive` at the other end does not
    /// return.
    pub fn send(&mut self, message: impl Into<Bytes>) {
        self.waiting.push_back(message.into());
    }

    /// Suspends keepalives: none become due, and a silent peer causes no timeout.
    pub fn rest(&mut self) {
        self.keepalive = None;
    }

    /// Resumes keepalives.
    pub fn wake(&mut self) {
        self.keepalive = Some(KeepaliveTimer::new(&self.env, self.beat_every));
    }

    /// Returns the next complete message, if any. The message is a list of buffers, because copying
    /// a large message into one buffer is slow.
    ///
    /// # Errors The connection is closed or broken, or has delivered a corrupt or oversized
    /// message.
    pub fn receive(&mut self, cx: &mut Context<'_>) -> io::Result<Option<Vec<Bytes>>> {
        self.is_listening = false;
        loop {
            while let Some((_, mut part)) = self.deframer.take(&mut self.buffer).map_err(invalid)? {
                let has_more = part.try_get_u8().map_err(invalid)? != 0;
                self.parts.1 += part.len();
                if self.parts.1 > self.message_bytes_max {
                    return Err(invalid("a message is too large"));
                }
                self.parts.0.extend((!part.is_empty()).then_some(part));
                if !has_more && self.parts.1 > 0 {
                    return Ok(Some(std::mem::take(&mut self.parts).0));
                }
            }
            if self.is_turn_over(cx) {
                return Ok(None);
            }
            if self.buffer.capacity() == self.buffer.len() {
                self.buffer.reserve(READ_BYTES);
            }
            let mut space = (&mut self.buffer).limit(TURN_BYTES_MAX);
            let Poll::Ready(read) = pin!(self.stream.read_buf(&mut space)).poll(cx)? else {
                self.is_listening = true;
                return Ok(None);
            };
            if read == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the peer closed the connection",
                ));
            }
            self.turn_bytes += read;
            self.keepalive.iter_mut().for_each(KeepaliveTimer::heard);
        }
    }

    /// True if the caller must send a keepalive, because the connection has been idle.
    ///
    /// # Errors
    /// The other end has been silent for too long.
    pub fn is_beat_due(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let Some(keepalive) = &mut self.keepalive else { return Ok(false) };
        if !self.is_listening {
            // The caller is not reading at the moment, so do not count this time against the peer.
            keepalive.heard();
        }
        let mut is_due = false;
        while keepalive.poll(cx, &|| 1)?.is_ready() {
            is_due = true;
        }
        Ok(is_due && self.waiting.is_empty() && self.sending.bytes() == 0)
    }

    /// Writes queued messages, and coalesces small ones. Returns true when everything is written.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        while self.sending.bytes() > 0 || self.frame_some() {
            if self.is_turn_over(cx) {
                return Ok(false);
            }
            let writing = Pin::new(&mut self.stream).poll_write(cx, self.sending.chunk());
            let Poll::Ready(written) = writing? else { return Ok(false) };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.sending.advance(written);
            self.turn_bytes += written;
            self.keepalive.iter_mut().for_each(KeepaliveTimer::spoke);
        }
        // Flush, because a TLS stream may still buffer bytes that it has accepted.
        Ok(Pin::new(&mut self.stream).poll_flush(cx)?.is_ready())
    }

    /// Moves the next message parts into the empty outbox as frames. False if nothing is queued.
    fn frame_some(&mut self) -> bool {
        while self.sending.bytes() < PART_BYTES
            && let Some(mut rest) = self.waiting.pop_front()
        {
            let part = rest.split_to(rest.len().min(PART_BYTES));
            let has_more = !rest.is_empty();
            self.sending.push(FrameKind::Node, |out| out.push(has_more.into()), Some(&part));
            if has_more {
                self.waiting.push_front(rest);
            }
        }
        self.sending.bytes() > 0
    }

    fn is_turn_over(&mut self, cx: &Context<'_>) -> bool {
        let is_over = self.turn_bytes >= TURN_BYTES_MAX;
        if is_over {
            self.turn_bytes = 0;
            self.env.tasks.wake_later(cx.waker());
        }
        is_over
    }
}
