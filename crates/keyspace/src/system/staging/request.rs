//! Reads the pieces of a staged request as one buffer. A request can have hundreds of megabytes,
//! so the pieces are copied only where a caller needs contiguous bytes from several of them.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};

/// The unread bytes of a staged transaction, or of a script's staged effects.
#[derive(Debug, Default)]
pub struct StagedRequest {
    /// No piece is empty.
    pieces: VecDeque<Bytes>,
    remaining: usize,
}

impl StagedRequest {
    /// Returns the unread bytes in one buffer.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        self.copy_to_bytes(self.remaining)
    }
}

impl FromIterator<Bytes> for StagedRequest {
    fn from_iter<I: IntoIterator<Item = Bytes>>(pieces: I) -> Self {
        let pieces: VecDeque<_> = pieces.into_iter().filter(|piece| !piece.is_empty()).collect();
        Self { remaining: pieces.iter().map(Bytes::len).sum(), pieces }
    }
}

impl Buf for StagedRequest {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "advanced beyond the end of a staged request");
        self.remaining -= count;
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.len() <= count) {
            count -= piece.len();
        }
        if let Some(piece) = self.pieces.front_mut() {
            piece.advance(count);
        }
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        assert!(length <= self.remaining, "read beyond the end of a staged request");
        if let Some(piece) = self.pieces.front().filter(|piece| length <= piece.len()) {
            let shared = piece.slice(..length);
            self.advance(length);
            return shared;
        }
        let mut joined = Vec::with_capacity(length);
        joined.put(self.take(length));
        joined.into()
    }
}
