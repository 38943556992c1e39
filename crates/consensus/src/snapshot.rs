//! Snapshots: a frozen state in one durable file with checksums, and its transfer to another
//! member.
//!
//! A file becomes visible only when it is complete: temporary name, sync, rename, directory sync.
//! Only then may the log be cut. Only the node crate knows what the bytes mean.

mod file;
mod receive;
mod send;

pub use file::{
    PieceReader, SnapshotEncoder, SnapshotError, SnapshotReader, SnapshotStore, SnapshotWriter,
};
pub use receive::{Arrival, Receiver, Sink};
pub use send::{PIECE_BYTES, Piece, PieceSource, decode_done, encode_done};
