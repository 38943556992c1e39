//! Where the pieces of a snapshot come from.

use bytes::Bytes;
use quorate_consensus::snapshot::{PIECE_BYTES, PieceSource, SnapshotEncoder, SnapshotError};
use quorate_consensus::{GroupId, SnapshotMark};
use quorate_engine::EngineError;
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::Export;

/// A piece on its way out.
pub(crate) struct ReadPiece {
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    pub(super) total_bytes: u64,
}

/// Why a piece can't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error(transparent)]
    File(#[from] SnapshotError),
    #[error(transparent)]
    State(#[from] EngineError),
}

/// Where a snapshot's pieces come from.
pub(super) enum Source {
    /// The file that the node keeps.
    File(PieceSource),
    /// The state as it was when the transfer began.
    View(Box<ViewSource>),
}

impl Source {
    pub(super) fn next_piece(&mut self) -> Result<Option<ReadPiece>, Unreadable> {
        match self {
            Self::File(file) => {
                let total_bytes = file.total_bytes();
                let piece = file.next_piece()?;
                Ok(piece.map(|(offset, bytes)| ReadPiece { offset, bytes, total_bytes }))
            }
            Self::View(view) => view.next_piece(),
        }
    }
}

/// Makes a snapshot's bytes as they are sent.
pub(super) struct ViewSource {
    export: Export,
    encoder: SnapshotEncoder,
    /// Encoded, not sent.
    pending: Vec<u8>,
    stream: Vec<u8>,
    pub(super) offset: u64,
    over: bool,
}

impl ViewSource {
    pub(super) fn new(group: GroupId, keyspace: &Keyspace, mark: &SnapshotMark) -> Self {
        let (encoder, pending) = SnapshotEncoder::start(group, mark);
        let export = Export::new(keyspace.view());
        Self { export, encoder, pending, stream: Vec::new(), offset: 0, over: false }
    }

    pub(super) fn next_piece(&mut self) -> Result<Option<ReadPiece>, Unreadable> {
        // Encode more than one piece ahead, so that the last piece is recognized: only it carries
        // the total length.
        while !self.over && self.pending.len() <= PIECE_BYTES {
            self.stream.clear();
            let more = self.export.next(PIECE_BYTES, &mut self.stream)?;
            self.encoder.push(&self.stream, &mut self.pending);
            if !more {
                self.encoder.end(&mut self.pending);
                self.over = true;
            }
        }
        if self.pending.is_empty() {
            return Ok(None);
        }
        let rest = self.pending.split_off(self.pending.len().min(PIECE_BYTES));
        let bytes = Bytes::from(std::mem::replace(&mut self.pending, rest));
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        let last = self.over && self.pending.is_empty();
        let total_bytes = if last { self.offset } else { u64::MAX };
        Ok(Some(ReadPiece { offset, bytes, total_bytes }))
    }
}
