//! Buffers outgoing frames. Small frames are coalesced in one buffer. A large frame shares its
//! entry's bytes with the log and the other links, and its checksum is computed incrementally.
//!
//! A large entry remains one frame, because older members could not reassemble several frames.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};

use super::frame::{self, FRAME_BYTES_MAX, FrameKind, HEADER_BYTES, TURN_BYTES_MAX};

/// When an outbox is empty, its memory above this size is freed.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// The frames that wait to be written to one connection.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The queued data up to the end of the last large frame. No chunk is empty.
    parts: VecDeque<OutboxChunk>,
    /// The small frames that follow `parts`, coalesced in one buffer.
    last: Vec<u8>,
    /// The number of bytes of `last` that have been sent.
    sent: usize,
    /// The unsent bytes in `parts`.
    part_bytes: usize,
}

#[derive(Debug)]
enum OutboxChunk {
    Ready(Bytes),
    /// The header of a large frame whose checksum `sum` does not cover the `unchecked` payload yet.
    Header {
        kind: FrameKind,
        payload_bytes: usize,
        sum: u32,
        unchecked: [Bytes; 2],
    },
}

impl Outbox {
    /// Returns the number of queued bytes that have not been sent yet.
    pub(super) fn bytes(&self) -> usize {
        self.part_bytes + self.last.len() - self.sent
    }

    /// Queues a frame whose payload is the output of `write` followed by `tail`. Returns false if
    /// the payload is too large.
    pub(super) fn push(
        &mut self,
        kind: FrameKind,
        write: impl FnOnce(&mut Vec<u8>),
        tail: Option<&Bytes>,
    ) -> bool {
        debug_assert_eq!(self.sent, 0, "an outbox is filled first, and then sent");
        let start = self.last.len();
        self.last.extend_from_slice(&frame::header(kind, 0, 0));
        write(&mut self.last);
        let payload_bytes = self.last.len() - start - HEADER_BYTES + tail.map_or(0, Bytes::len);
        if payload_bytes > FRAME_BYTES_MAX {
            self.last.truncate(start);
            return false;
        }
        if payload_bytes > TURN_BYTES_MAX {
            self.end_large(kind, start, tail.cloned().unwrap_or_default());
            return true;
        }
        if let Some(tail) = tail {
            self.last.extend_from_slice(tail);
        }
        let sum = crc32c::crc32c(self.last.get(start + HEADER_BYTES - 1..).unwrap_or_default());
        if let Some(header) = self.last.get_mut(start..start + HEADER_BYTES) {
            header.copy_from_slice(&frame::header(kind, payload_bytes, sum));
        }
        true
    }

    /// Moves the buffer `last`, in which a large frame begins at `start`, and `tail` into `parts`.
    #[cold]
    fn end_large(&mut self, kind: FrameKind, start: usize, tail: Bytes) {
        let written = Bytes::from(std::mem::take(&mut self.last));
        self.part_bytes += written.len() + tail.len();
        let unchecked = [written.slice(start + HEADER_BYTES..), tail];
        let payload_bytes = unchecked.iter().map(Bytes::len).sum();
        let ready = |bytes: Bytes| (!bytes.is_empty()).then_some(OutboxChunk::Ready(bytes));
        let payload = unchecked.clone().map(ready);
        self.parts.extend(ready(written.slice(..start)));
        let sum = frame::empty_sum(kind);
        self.parts.push_back(OutboxChunk::Header { kind, payload_bytes, sum, unchecked });
        self.parts.extend(payload.into_iter().flatten());
    }

    /// Queues a keepalive frame, see [`frame::put_beat`].
    pub(super) fn push_beat(&mut self, stretch: Option<u8>) {
        frame::put_beat(&mut self.last, stretch);
    }

    /// If a large frame is next, checksums up to `bytes_max` more of its bytes. Returns the number
    /// of bytes that were checksummed.
    pub(super) fn check(&mut self, bytes_max: usize) -> usize {
        let Some(first) = self.parts.front_mut() else { return 0 };
        let OutboxChunk::Header { kind, payload_bytes, sum, unchecked } = first else { return 0 };
        let mut checked = 0;
        for bytes in &mut *unchecked {
            let piece = bytes.split_to(bytes.len().min(bytes_max - checked));
            *sum = crc32c::crc32c_append(*sum, &piece);
            checked += piece.len();
        }
        if unchecked.iter().all(Bytes::is_empty) {
            let header = frame::header(*kind, *payload_bytes, *sum);
            *first = OutboxChunk::Ready(Bytes::copy_from_slice(&header));
        }
        checked
    }

    /// Returns the next bytes to send; empty until [`Outbox::check`] completes a pending checksum.
    pub(super) fn chunk(&self) -> &[u8] {
        match self.parts.front() {
            Some(OutboxChunk::Ready(bytes)) => bytes,
            Some(OutboxChunk::Header { .. }) => &[],
            None => self.last.get(self.sent..).unwrap_or_default(),
        }
    }

    /// Marks the first `count` bytes of the current chunk as sent.
    pub(super) fn advance(&mut self, count: usize) {
        if let Some(OutboxChunk::Ready(bytes)) = self.parts.front_mut() {
            bytes.advance(count);
            self.part_bytes -= count;
            if bytes.is_empty() {
                self.parts.pop_front();
            }
            return;
        }
        self.sent += count;
        if self.sent == self.last.len() {
            self.last.clear();
            self.last.shrink_to(KEPT_BYTES_MAX);
            self.sent = 0;
        }
    }
}
