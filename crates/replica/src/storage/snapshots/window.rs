//! Keeps the most recent pieces of a snapshot transfer, so that they can be sent again. A broken
//! link loses the pieces in transit, and a snapshot that is streamed from a keyspace view can't be
//! read again from the middle.

use std::collections::VecDeque;

use quorate_consensus::ResourceShare;
use quorate_consensus::snapshot::PIECE_BYTES;

use super::source::SnapshotPiece;

/// The most pieces in a resend buffer. This covers a link's queue and the socket buffers at both
/// ends, with the usual Linux limits.
const PIECES_MAX: usize = 64;
/// The total size limit for the resend buffers from all replicas of a process to one other node.
const ALL_BYTES_MAX: usize = 4 * PIECES_MAX * PIECE_BYTES;

pub(super) struct ResendBuffer {
    pieces: VecDeque<SnapshotPiece>,
    /// The number of leading `pieces` that have been sent.
    sent: usize,
    pieces_max: usize,
}

impl ResendBuffer {
    pub(super) fn new(share: ResourceShare) -> Self {
        let pieces_max = PIECES_MAX.min(share.of(ALL_BYTES_MAX) / PIECE_BYTES);
        Self { pieces: VecDeque::new(), sent: 0, pieces_max }
    }

    /// Appends the next piece. A full buffer drops its oldest piece, if that has been sent.
    pub(super) fn push(&mut self, piece: SnapshotPiece) {
        if self.pieces.len() >= self.pieces_max && self.sent > 0 {
            self.pieces.pop_front();
            self.sent -= 1;
        }
        self.pieces.push_back(piece);
    }

    /// Returns the next piece to send, and marks it as sent.
    pub(super) fn take_unsent(&mut self) -> Option<&SnapshotPiece> {
        let piece = self.pieces.get(self.sent)?;
        self.sent += 1;
        Some(piece)
    }

    pub(super) fn is_all_sent(&self) -> bool {
        self.sent == self.pieces.len()
    }

    /// The offset after the last piece that was read.
    pub(super) fn end(&self) -> u64 {
        self.pieces.back().map_or(0, |last| last.offset + last.bytes.len() as u64)
    }

    /// Marks everything from `offset` on as unsent. Returns false if the buffer no longer has the
    /// piece at `offset`.
    pub(super) fn rewind(&mut self, offset: u64) -> bool {
        let offsets = self.pieces.iter().map(|piece| piece.offset);
        let found = offsets.chain([self.end()]).position(|start| start == offset);
        self.sent = found.unwrap_or(self.sent);
        found.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resend_buffer_rewinds_only_to_the_start_of_a_piece_that_it_still_holds() {
        let mut window = ResendBuffer::new(ResourceShare::WHOLE);
        for offset in (0..200).step_by(2) {
            window.push(SnapshotPiece { offset, bytes: "ab".into(), total_bytes: u64::MAX });
            assert_eq!(window.take_unsent().map(|piece| piece.offset), Some(offset));
        }
        let oldest = 200 - 2 * PIECES_MAX as u64;
        for wrong in [oldest - 2, oldest + 1, 202] {
            assert!(!window.rewind(wrong) && window.is_all_sent(), "{wrong}");
        }
        assert!(window.rewind(oldest));
        assert_eq!(std::iter::from_fn(|| window.take_unsent().map(drop)).count(), PIECES_MAX);
        assert!(window.rewind(200) && window.is_all_sent());
    }
}
