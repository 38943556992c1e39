//! Reads a snapshot file in pieces for transfer to another member.

use bytes::Bytes;
use quorate_env::DiskFile;

use super::{SnapshotError, SnapshotStore};
use crate::codec::{DecodeError, WireReader, put_bytes, put_varint};
use crate::{GroupId, Index, Term};

/// The maximum number of snapshot bytes in one piece.
pub const PIECE_BYTES: usize = 256 * 1024;

/// A part of a snapshot file in transit. The network frame has a checksum, and the file's own
/// checksums protect the data end to end, from the sender's disk to the receiver's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferPiece {
    /// The Raft group to which the snapshot belongs.
    pub group: GroupId,
    /// The sender's term.
    pub term: Term,
    /// The index of the last entry that the snapshot includes.
    pub index: Index,
    /// Distinguishes several transfers of the same snapshot.
    pub transfer: u64,
    /// The offset of this piece in the file.
    pub offset: u64,
    /// The file's length. If the sender does not know the length in advance, this is `u64::MAX` in
    /// all pieces but the last.
    pub total_bytes: u64,
    /// The file's content at `offset`.
    pub bytes: Bytes,
}

impl TransferPiece {
    /// Appends the encoded piece to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for number in
            [self.group.0, self.term.0, self.index.0, self.transfer, self.offset, self.total_bytes]
        {
            put_varint(out, number);
        }
        put_bytes(out, &self.bytes);
    }

    /// Reads what [`TransferPiece::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are not a valid encoding of a piece.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let piece = Self {
            group: GroupId(reader.varint()?),
            term: Term(reader.varint()?),
            index: Index(reader.varint()?),
            transfer: reader.varint()?,
            offset: reader.varint()?,
            total_bytes: reader.varint()?,
            bytes: reader.bytes()?,
        };
        reader.end()?;
        Ok(piece)
    }

    /// Returns true if this is the last piece of the file.
    pub fn is_last(&self) -> bool {
        self.offset.saturating_add(self.bytes.len() as u64) >= self.total_bytes
    }
}

/// Appends the receiver's response to a transfer, which states whether the snapshot has arrived.
pub fn encode_done(out: &mut Vec<u8>, group: GroupId, transfer: u64, arrived: bool) {
    put_varint(out, group.0);
    put_varint(out, transfer);
    out.push(u8::from(arrived));
}

/// Decodes the response to a transfer: the group, the transfer id, and whether the snapshot
/// arrived.
///
/// # Errors
/// The bytes are not a valid response to a transfer.
pub fn decode_done(bytes: Bytes) -> Result<(GroupId, u64, bool), DecodeError> {
    let mut reader = WireReader::new(bytes);
    let done = (GroupId(reader.varint()?), reader.varint()?, reader.bool()?);
    reader.end()?;
    Ok(done)
}

/// Reads a snapshot file piece by piece. Reads block, so use this type on a worker thread.
pub struct SnapshotPieceReader {
    file: Box<dyn DiskFile>,
    name: String,
    total_bytes: u64,
    offset: u64,
}

impl std::fmt::Debug for SnapshotPieceReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotPieceReader({}, at {})", self.name, self.offset)
    }
}

impl SnapshotPieceReader {
    /// Opens the snapshot at `index`.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn open(store: &SnapshotStore, index: Index) -> Result<Self, SnapshotError> {
        let path = store.path(index);
        let file = store.open_file(&path)?;
        let name = path.display().to_string();
        let total_bytes =
            file.len().map_err(|source| SnapshotError::Io { file: name.clone(), source })?;
        Ok(Self { file, name, total_bytes, offset: 0 })
    }

    /// The file's length.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the offset and content of the next piece, or `None` at the end of the file.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn next_piece(&mut self) -> Result<Option<(u64, Bytes)>, SnapshotError> {
        if self.offset >= self.total_bytes {
            return Ok(None);
        }
        let left = usize::try_from(self.total_bytes - self.offset).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(PIECE_BYTES)];
        let read = self.file.read_at(&mut bytes, self.offset);
        let n = read.map_err(|source| SnapshotError::Io { file: self.name.clone(), source })?;
        if n == 0 {
            let (file, offset) = (self.name.clone(), self.offset);
            return Err(SnapshotError::Damage { file, offset, what: "ends too early" });
        }
        bytes.truncate(n);
        let at = self.offset;
        self.offset += n as u64;
        Ok(Some((at, bytes.into())))
    }
}
