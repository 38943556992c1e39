//! Stores a point-in-time copy of the state in one durable, checksummed file, and transfers that
//! file to other members.
//!
//! A snapshot becomes visible only when it is complete: the file is written under a temporary name,
//! synced and renamed, and then its directory is synced. Only then may the log be compacted. This
//! crate does not interpret the snapshot's content.

mod file;
mod receive;
mod send;

pub use file::{
    SnapshotEncoder, SnapshotError, SnapshotReader, SnapshotStore, SnapshotWriter,
    StreamingSnapshotReader,
};
pub use receive::{CompletedTransfer, Receiver, SnapshotPieceSink};
pub use send::{PIECE_BYTES, SnapshotPieceReader, TransferPiece, decode_done, encode_done};
