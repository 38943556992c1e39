//! Produces the pieces of an outgoing snapshot, from a snapshot file or from a view of the state.

use bytes::Bytes;
use quorate_consensus::snapshot::{
    PIECE_BYTES, SnapshotEncoder, SnapshotError, SnapshotPieceReader,
};
use quorate_consensus::{GroupId, SnapshotMetadata};
use quorate_engine::EngineError;
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::SnapshotExporter;

/// A piece of a snapshot that has been read for sending.
pub(crate) struct SnapshotPiece {
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    pub(super) total_bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PieceReadError {
    #[error(transparent)]
    File(#[from] SnapshotError),
    #[error(transparent)]
    State(#[from] EngineError),
}

/// Where a snapshot's pieces come from.
pub(super) enum SnapshotSource {
    /// This node's snapshot file.
    File(SnapshotPieceReader),
    /// The state as it was when the transfer began.
    View(Box<StreamingEncoder>),
}

impl SnapshotSource {
    pub(super) fn next_piece(&mut self) -> Result<Option<SnapshotPiece>, PieceReadError> {
        match self {
            Self::File(file) => {
                let total_bytes = file.total_bytes();
                let piece = file.next_piece()?;
                Ok(piece.map(|(offset, bytes)| SnapshotPiece { offset, bytes, total_bytes }))
            }
            Self::View(view) => view.next_piece(),
        }
    }
}

/// Encodes a snapshot from a view of the state, piece by piece, during the transfer.
pub(super) struct StreamingEncoder {
    export: SnapshotExporter,
    encoder: SnapshotEncoder,
    /// The encoded bytes. The first `taken` bytes have already been returned as pieces.
    pending: Vec<u8>,
    taken: usize,
    stream: Vec<u8>,
    pub(super) offset: u64,
    over: bool,
}

impl StreamingEncoder {
    pub(super) fn new(group: GroupId, keyspace: &Keyspace, mark: &SnapshotMetadata) -> Self {
        let (encoder, pending) = SnapshotEncoder::start(group, mark);
        let export = SnapshotExporter::new(keyspace.view());
        Self { export, encoder, pending, taken: 0, stream: Vec::new(), offset: 0, over: false }
    }

    pub(super) fn next_piece(&mut self) -> Result<Option<SnapshotPiece>, PieceReadError> {
        // Encode more than one piece ahead, so that the last piece is recognized: only it carries
        // the total length.
        while !self.over && self.pending.len() - self.taken <= PIECE_BYTES {
            self.pending.drain(..std::mem::take(&mut self.taken));
            self.stream.clear();
            let more = self.export.next(PIECE_BYTES, &mut self.stream)?;
            self.encoder.push(&self.stream, &mut self.pending);
            if !more {
                self.encoder.end(&mut self.pending);
                self.over = true;
            }
        }
        let rest = self.pending.get(self.taken..).unwrap_or_default();
        // Copy the piece: the sender keeps many pieces, and a shared slice would keep a large
        // buffer alive.
        let Some(bytes) = rest.chunks(PIECE_BYTES).next().map(Bytes::copy_from_slice) else {
            return Ok(None);
        };
        self.taken += bytes.len();
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        let last = self.over && self.taken == self.pending.len();
        let total_bytes = if last { self.offset } else { u64::MAX };
        Ok(Some(SnapshotPiece { offset, bytes, total_bytes }))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::{Index, MembershipConfig, Term};
    use quorate_engine::MemoryEngine;
    use quorate_keyspace::EntryContext;

    use super::*;
    use crate::encoding::members::RECOVERED;

    #[test]
    fn the_pieces_of_a_large_value_each_hold_only_their_own_bytes() {
        let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
        keyspace.begin(EntryContext { index: 1, timestamp_ms: 1, seed: 0 });
        keyspace.system_put(RECOVERED, vec![7; 8 * PIECE_BYTES].into()).unwrap();
        keyspace.finish().unwrap();
        let configuration = MembershipConfig::default();
        let mark = SnapshotMetadata { index: Index(1), term: Term(1), configuration };
        let mut source = StreamingEncoder::new(GroupId(1), &keyspace, &mark);
        let (mut end, mut total_bytes) = (0, u64::MAX);
        while let Some(piece) = source.next_piece().unwrap() {
            assert_eq!((piece.offset, total_bytes), (end, u64::MAX));
            (end, total_bytes) = (end + piece.bytes.len() as u64, piece.total_bytes);
            assert!(piece.bytes.try_into_mut().unwrap().capacity() <= PIECE_BYTES);
        }
        assert!(end == total_bytes && end > 8 * PIECE_BYTES as u64);
    }
}
