//! Reads and verifies a snapshot, either from a file or incrementally as it arrives from a peer.

use bytes::{Bytes, BytesMut};
use quorate_env::DiskFile;

use super::{CHUNK_BYTES_MAX, FORMAT, HEADER_BYTES_MAX, MAGIC, SnapshotError, chunk_sum};
use crate::codec::WireReader;
use crate::configuration::MembershipConfig;
use crate::exact::read_exact;
use crate::tail::SnapshotMetadata;
use crate::{GroupId, Index, Term};

/// A buffer of this size always contains the complete file header or the complete next chunk.
const PART_BYTES_MAX: usize = CHUNK_BYTES_MAX + 8;

/// The source from which a reader gets the snapshot's bytes.
pub(super) enum SnapshotInput {
    File(Box<dyn DiskFile>),
    /// The bytes that have arrived from a peer and have not been read yet.
    Pieces(BytesMut),
}

/// Reads a snapshot chunk by chunk; every byte is checked before it is returned.
pub struct SnapshotReader {
    source: SnapshotInput,
    name: String,
    offset: u64,
    chunks: u64,
    bytes: u64,
    mark: SnapshotMetadata,
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotReader({})", self.name)
    }
}

impl SnapshotReader {
    pub(super) fn of(source: SnapshotInput, name: String) -> Self {
        Self { source, name, offset: 0, chunks: 0, bytes: 0, mark: SnapshotMetadata::default() }
    }

    /// Returns the index and term of the snapshot's last entry, and its member configuration.
    pub fn mark(&self) -> &SnapshotMetadata {
        &self.mark
    }

    /// Returns the file's length, or the total length of the pieces received so far.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn total_bytes(&self) -> Result<u64, SnapshotError> {
        match &self.source {
            SnapshotInput::File(file) => file.len().map_err(|source| self.failed(source)),
            SnapshotInput::Pieces(unread) => Ok(self.offset + unread.len() as u64),
        }
    }

    /// How many bytes were read so far.
    pub fn read_bytes(&self) -> u64 {
        self.offset
    }

    fn damage(&self, what: &'static str) -> SnapshotError {
        SnapshotError::Damage { file: self.name.clone(), offset: self.offset, what }
    }

    fn failed(&self, source: std::io::Error) -> SnapshotError {
        SnapshotError::Io { file: self.name.clone(), source }
    }

    fn read(&mut self, len: usize) -> Result<Bytes, SnapshotError> {
        let bytes = match &mut self.source {
            SnapshotInput::File(file) => {
                let mut bytes = vec![0; len];
                match read_exact(&**file, &mut bytes, self.offset) {
                    Ok(()) => Some(bytes.into()),
                    Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => None,
                    Err(error) => return Err(self.failed(error)),
                }
            }
            SnapshotInput::Pieces(unread) => {
                (len <= unread.len()).then(|| unread.split_to(len).freeze())
            }
        };
        let bytes = bytes.ok_or_else(|| self.damage("ends too early"))?;
        self.offset += len as u64;
        Ok(bytes)
    }

    fn read_u32(&mut self) -> Result<u32, SnapshotError> {
        let bytes = self.read(4)?;
        let array = <[u8; 4]>::try_from(&*bytes).map_err(|_| self.damage("truncated number"))?;
        Ok(u32::from_le_bytes(array))
    }

    fn read_checked_header(&mut self) -> Result<Bytes, SnapshotError> {
        let len = self.read_u32()? as usize;
        let sum = self.read_u32()?;
        if len > HEADER_BYTES_MAX {
            return Err(self.damage("header too long"));
        }
        let header = self.read(len)?;
        if crc32c::crc32c(&header) == sum {
            Ok(header)
        } else {
            Err(self.damage("header checksum mismatch"))
        }
    }

    pub(super) fn read_header(&mut self, group: GroupId) -> Result<(), SnapshotError> {
        if self.read(8)? != MAGIC[..] {
            return Err(self.damage("not a Quorate snapshot"));
        }
        let found = self.read_u32()?;
        let header = self.read_checked_header();
        if found != FORMAT {
            // Later formats include their version number in the checksum, but this format does not.
            // So if the checksum is valid by this format's rules, the file has this format and its
            // version number is corrupt.
            return Err(match header {
                Ok(_) => self.damage("invalid format number"),
                Err(_) => SnapshotError::Version { file: self.name.clone(), found },
            });
        }
        let header = header?;
        let mut reader = WireReader::new(header);
        let mut parse = || -> Result<(u64, SnapshotMetadata), crate::codec::DecodeError> {
            let group = reader.varint()?;
            let (index, term) = (Index(reader.varint()?), Term(reader.varint()?));
            let configuration = MembershipConfig::decode(reader.bytes()?)?;
            reader.end()?;
            Ok((group, SnapshotMetadata { index, term, configuration }))
        };
        let (of, mark) = parse().map_err(|_| self.damage("invalid header content"))?;
        if of != group.0 {
            return Err(self.damage("the snapshot belongs to another group"));
        }
        self.mark = mark;
        Ok(())
    }

    /// Returns the next verified chunk, or `None` once the trailer's counts have been verified.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let len = self.read_u32()? as usize;
        let sum = self.read_u32()?;
        if len == 0 {
            let trailer = self.read(16)?;
            let counts = [self.chunks.to_le_bytes(), self.bytes.to_le_bytes()].concat();
            if crc32c::crc32c(&trailer) != sum || trailer != counts {
                return Err(self.damage("trailer"));
            }
            return Ok(None);
        }
        if len > CHUNK_BYTES_MAX {
            return Err(self.damage("chunk too long"));
        }
        let chunk = self.read(len)?;
        if chunk_sum(self.chunks, &chunk) != sum {
            return Err(self.damage("chunk checksum mismatch"));
        }
        self.chunks += 1;
        self.bytes += len as u64;
        Ok(Some(chunk))
    }
}

/// Reads a snapshot from its pieces, without a file. The reader buffers at most two chunks.
#[derive(Debug)]
pub struct StreamingSnapshotReader {
    reader: SnapshotReader,
    group: GroupId,
}

impl StreamingSnapshotReader {
    pub(super) fn new(group: GroupId, name: String) -> Self {
        Self { reader: SnapshotReader::of(SnapshotInput::Pieces(BytesMut::new()), name), group }
    }

    /// Buffers the next piece, and passes the chunks that are known to be complete to `take`. After
    /// the last piece, passes all remaining chunks and verifies the trailer.
    ///
    /// # Errors
    /// The snapshot is damaged, or `take` failed.
    pub fn push(
        &mut self,
        piece: &[u8],
        is_last: bool,
        mut take: impl FnMut(&[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        if let SnapshotInput::Pieces(unread) = &mut self.reader.source {
            unread.extend_from_slice(piece);
        }
        while is_last || self.reader.total_bytes()? - self.reader.offset >= PART_BYTES_MAX as u64 {
            if self.reader.offset == 0 {
                self.reader.read_header(self.group)?;
            } else if let Some(chunk) = self.reader.next_chunk()? {
                take(&chunk)?;
            } else if is_last {
                break;
            } else {
                return Err(self.reader.damage("unexpected data after the end of the snapshot"));
            }
        }
        Ok(())
    }

    /// Returns the underlying reader, which reports the snapshot's metadata and the bytes read.
    pub fn reader(&self) -> &SnapshotReader {
        &self.reader
    }
}
