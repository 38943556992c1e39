//! Encodes, decodes and verifies backup files.
//!
//! ```text
//! "QUORBKUP" | format u32 | header length u32 | header crc32c u32 | header
//! { length u32 | raw length u32 | crc32c u32 of the bytes, salted by the block's number | zstd
//! frame } ... 0 u32 | crc32c u32 of the trailer | blocks u64 | raw bytes u64 | xxh3-64 of all raw
//! bytes u64
//! ```
//!
//! Numbers outside the header are little endian. The header consists of varints: kind, cluster,
//! group, index, term, timestamp, base index and creation time (absent in format 1). The
//! concatenated blocks contain the stream of [`quorate_keyspace::snapshot`]. Only the creation time
//! depends on the node, so two backups of the same index are identical after the header.
//!
//! Kind 1 is a full backup. Kind 2 is an archive file, which contains the [entries](super::entries)
//! after the base index, up to the index. Kind 3 starts the backup of a [sharded](super::parts)
//! cluster, kind 4 the backup of a cluster with namespaces, and kind 5 a sharded backup that counts
//! the keys of each database. A file is written without seeking, so it can be sent to a pipe or as
//! a multipart upload to an object store.
//!
//! A file saved by an etcd client is padded with zeros to a multiple of 512 bytes, followed by the
//! SHA-256 of all preceding bytes, because etcd clients require this suffix.

use std::io::{self, Read};

use quorate_api::shards::ShardId;
use quorate_consensus::codec::{WireReader, put_varint};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Index, Term};
use xxhash_rust::xxh3::Xxh3;

use super::parts::TableOfContents;

const MAGIC: &[u8; 8] = b"QUORBKUP";
const FORMAT: u32 = 2;
/// The first format, which has no creation time.
const FORMAT_WITHOUT_TIME: u32 = 1;
const FULL: u64 = 1;
const ENTRIES: u64 = 2;
const WITH_SHARDS: u64 = 3;
const WITH_NAMESPACES: u64 = 4;
const WITH_CENSUS: u64 = 5;
/// The maximum uncompressed size of a block in a backup file.
pub(super) const BLOCK_BYTES: usize = 1024 * 1024;
/// An upper bound on the compressed size of a block. A larger length indicates corruption.
const PACKED_BYTES_MAX: u32 = 2 * 1024 * 1024;
/// The first full block ends within this many bytes from the start of the file, because zstd
/// expands incompressible data by at most 1/256.
pub const START_BYTES: u64 = (BLOCK_BYTES + BLOCK_BYTES / 64) as u64;
const HEADER_BYTES_MAX: usize = 256 * 1024;
const TRAILER_BYTES: usize = 24;
/// A backup saved by an etcd client is padded to a multiple of this size, and ends with a digest.
const ETCD_SECTOR_BYTES: u64 = 512;
const ETCD_DIGEST_BYTES: u64 = 32;
/// The default level of zstd.
const LEVEL: i32 = 3;
/// Archive files use a fast zstd level, because every write to the database is compressed.
const ARCHIVE_LEVEL: i32 = -1;

/// The type of content in a backup or archive file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    State,
    /// An archive file with the log entries that follow this index.
    EntriesAfter(Index),
    /// A backup of the root group and all shards.
    WithShards,
    /// A sharded backup whose shard map needs cluster format 5.
    WithNamespaces,
    /// A sharded backup whose header also counts the keys of each database (cluster format 6).
    WithCensus,
}

/// The header of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The ID of the cluster that was backed up.
    pub cluster: ClusterId,
    /// The ID of the Raft group that was backed up.
    pub group: u64,
    /// The index of the last log entry that the file includes.
    pub index: Index,
    /// The term of the last log entry that the file includes.
    pub term: Term,
    /// The leader's timestamp in the last included entry that has one, in Unix milliseconds.
    pub timestamp_ms: u64,
    /// The creation time by the node's clock, in Unix milliseconds; 0 if unknown.
    pub taken_ms: u64,
}

/// Why a file can't be used as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Reading the file failed.
    #[error("can't read the backup: {0}")]
    Io(#[source] io::Error),
    /// The file is not a Quorate backup.
    #[error("this file is not a Quorate backup; to load an RDB file, use `quorate import`")]
    Foreign,
    /// The file contains archived log entries instead of a full backup.
    #[error(
        "this file is part of a log archive, not a full backup: specify the archive's directory or \
         prefix, and the point to restore to"
    )]
    Entries,
    /// The file has a format or kind that this version does not support.
    #[error(
        "the backup has {0}, which this version does not support; use the Quorate version that \
         created the backup"
    )]
    Version(String),
    /// The file is corrupt.
    #[error("the backup is damaged: {0}; none of its data can be trusted")]
    Damage(String),
    /// The file is truncated.
    #[error("the backup is incomplete: it ends early")]
    Short,
    /// The supplied encryption keys do not match the file. The file itself may be intact.
    #[error("{0}")]
    Key(String),
}

/// Unwraps a [`BackupError`] that a decrypting reader has wrapped in an [`io::Error`], the only
/// error type that [`Read`] allows.
impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}

pub(super) fn damage(what: impl Into<String>) -> BackupError {
    BackupError::Damage(what.into())
}

impl Header {
    /// Encodes the start of a file, and appends `extra_fields` to the standard header fields.
    pub(super) fn encode(&self, kind: Kind, extra_fields: &[u8]) -> Vec<u8> {
        let (kind, base) = match kind {
            Kind::State => (FULL, 0),
            Kind::EntriesAfter(base) => (ENTRIES, base.0),
            Kind::WithShards => (WITH_SHARDS, 0),
            Kind::WithNamespaces => (WITH_NAMESPACES, 0),
            Kind::WithCensus => (WITH_CENSUS, 0),
        };
        let mut header = Vec::new();
        for number in [
            kind,
            self.cluster.0,
            self.group,
            self.index.0,
            self.term.0,
            self.timestamp_ms,
            base,
            self.taken_ms,
        ] {
            put_varint(&mut header, number);
        }
        header.extend_from_slice(extra_fields);
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&length(&header).to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
        out.extend_from_slice(&header);
        out
    }

    fn decode(format: u32, bytes: Vec<u8>) -> Result<(TableOfContents, Kind), BackupError> {
        let mut reader = WireReader::new(bytes.into());
        let malformed = |_| damage("the header is malformed");
        let kind = reader.varint().map_err(malformed)?;
        if ![FULL, ENTRIES, WITH_SHARDS, WITH_NAMESPACES, WITH_CENSUS].contains(&kind) {
            return Err(BackupError::Version(format!("kind {kind}")));
        }
        let mut number = || reader.varint().map_err(malformed);
        let mut header = Self {
            cluster: ClusterId(number()?),
            group: number()?,
            index: Index(number()?),
            term: Term(number()?),
            timestamp_ms: number()?,
            taken_ms: 0,
        };
        let kind = match (kind, Index(number()?)) {
            (FULL, Index(0)) => Kind::State,
            (WITH_SHARDS, Index(0)) => Kind::WithShards,
            (WITH_NAMESPACES, Index(0)) => Kind::WithNamespaces,
            (WITH_CENSUS, Index(0)) => Kind::WithCensus,
            (ENTRIES, base) if base < header.index => Kind::EntriesAfter(base),
            _ => return Err(damage("the header has an invalid base index")),
        };
        if format != FORMAT_WITHOUT_TIME {
            header.taken_ms = number()?;
        }
        let mut contents = TableOfContents { header, ..TableOfContents::default() };
        if matches!(kind, Kind::WithShards | Kind::WithNamespaces | Kind::WithCensus) {
            contents.decode_shards(&mut reader, kind).map_err(malformed)?;
        }
        reader.end().map_err(malformed)?;
        Ok((contents, kind))
    }
}

pub(super) fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// Computes a block's checksum. It includes the block number, so that reordered blocks are detected
/// as corruption.
fn checksum(number: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), bytes)
}

/// Compresses a byte stream into the checksummed blocks of a backup file.
pub(super) struct BlockWriter {
    blocks: u64,
    raw_bytes: u64,
    hash: Xxh3,
    zstd: zstd::bulk::Compressor<'static>,
}

impl BlockWriter {
    /// Returns a block writer and the encoded header, with which the file begins.
    pub(super) fn new(header: &Header, kind: Kind) -> io::Result<(Self, Vec<u8>)> {
        let level = if kind == Kind::State { LEVEL } else { ARCHIVE_LEVEL };
        let zstd = zstd::bulk::Compressor::new(level)?;
        Ok((Self { blocks: 0, raw_bytes: 0, hash: Xxh3::new(), zstd }, header.encode(kind, &[])))
    }

    /// Compresses `raw` and appends it to `out` as the next block.
    pub(super) fn block(&mut self, raw: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        assert!(raw.len() <= BLOCK_BYTES && !raw.is_empty(), "a block of the right size");
        let packed = self.zstd.compress(raw)?;
        out.extend_from_slice(&length(&packed).to_le_bytes());
        out.extend_from_slice(&length(raw).to_le_bytes());
        out.extend_from_slice(&checksum(self.blocks, &packed).to_le_bytes());
        out.extend_from_slice(&packed);
        self.blocks += 1;
        self.raw_bytes += raw.len() as u64;
        self.hash.update(raw);
        Ok(())
    }

    /// Appends the end marker and the trailer to `out`.
    pub(super) fn end(&self, out: &mut Vec<u8>) {
        let mut trailer = Vec::with_capacity(TRAILER_BYTES);
        for number in [self.blocks, self.raw_bytes, self.hash.digest()] {
            trailer.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&0_u32.to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(&trailer).to_le_bytes());
        out.extend_from_slice(&trailer);
    }
}

/// Reads a backup file sequentially and verifies all checksums. In a sharded backup, it starts with
/// the root group's part, and [`BlockReader::next_shard`] advances to the next part.
pub struct BlockReader<'a> {
    input: Box<dyn Read + 'a>,
    contents: TableOfContents,
    part: PartReadProgress,
    raw_bytes: u64,
    file_bytes: u64,
    zstd: zstd::bulk::Decompressor<'static>,
}

/// The read progress within one group's part of a backup. An unsharded backup has a single part.
#[derive(Default)]
struct PartReadProgress {
    shard: ShardId,
    header: Header,
    blocks: u64,
    raw_bytes: u64,
    hash: Xxh3,
    has_ended: bool,
}

impl std::fmt::Debug for BlockReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlockReader").field("header", &self.part.header).finish_non_exhaustive()
    }
}

impl<'a> BlockReader<'a> {
    /// Reads the header of a backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn new(input: impl Read + 'a) -> Result<Self, BackupError> {
        match Self::open_any_kind(input)? {
            (block_reader, Kind::State) => Ok(block_reader),
            (mut block_reader, Kind::WithShards | Kind::WithNamespaces | Kind::WithCensus) => {
                block_reader.begin_part(ShardId::ROOT).map(|()| block_reader)
            }
            (_, Kind::EntriesAfter(_)) => Err(BackupError::Entries),
        }
    }

    pub(super) fn open_any_kind(input: impl Read + 'a) -> Result<(Self, Kind), BackupError> {
        let mut block_reader = Self {
            input: Box::new(input),
            contents: TableOfContents::default(),
            part: PartReadProgress::default(),
            raw_bytes: 0,
            file_bytes: 0,
            zstd: zstd::bulk::Decompressor::new()?,
        };
        let (contents, kind) = block_reader.read_header()?;
        block_reader.part.header = contents.header;
        block_reader.contents = contents;
        Ok((block_reader, kind))
    }

    fn read_header(&mut self) -> Result<(TableOfContents, Kind), BackupError> {
        match self.take(MAGIC.len()) {
            Ok(magic) if magic == MAGIC => {}
            Err(BackupError::Short) if !self.contents.shards.is_empty() => {
                return Err(BackupError::Short);
            }
            Ok(_) | Err(BackupError::Short) => return Err(BackupError::Foreign),
            Err(error) => return Err(error),
        }
        let format = self.read_u32()?;
        if !(FORMAT_WITHOUT_TIME..=FORMAT).contains(&format) {
            return Err(BackupError::Version(format!("format {format}")));
        }
        let bytes = self.read_u32()?;
        let stored_crc = self.read_u32()?;
        if bytes as usize > HEADER_BYTES_MAX {
            return Err(damage("the header is too long"));
        }
        let bytes = self.take(bytes as usize)?;
        if crc32c::crc32c(&bytes) != stored_crc {
            return Err(damage("the header's checksum is wrong"));
        }
        Header::decode(format, bytes)
    }

    /// Reads the header of the part for `shard`, and checks it against the file's table of
    /// contents.
    fn begin_part(&mut self, shard: ShardId) -> Result<(), BackupError> {
        assert!(shard.0 <= self.contents.count(), "reading stops after the last listed shard");
        self.part = PartReadProgress { shard, ..PartReadProgress::default() };
        let (TableOfContents { header, .. }, kind) =
            self.read_header().map_err(|it| self.add_shard_name(it))?;
        if kind != Kind::State || !self.contents.matches_part(shard, &header) {
            return Err(self.add_shard_name(damage(
                "its section of the file belongs to another shard or another backup",
            )));
        }
        self.part.header = header;
        Ok(())
    }

    /// Adds the name of the current shard to a corruption error, if the backup is sharded.
    fn add_shard_name(&self, error: BackupError) -> BackupError {
        let what = match error {
            error if self.contents.shards.is_empty() => return error,
            BackupError::Damage(what) => what,
            BackupError::Short => "the file ends early".to_owned(),
            BackupError::Foreign => {
                "its section of the file does not start with a backup header".to_owned()
            }
            error => return error,
        };
        damage(format!("{}: {what}", self.part.shard.name()))
    }

    /// Verifies the rest of the current part, and advances to the next shard's part. Returns false
    /// at the end of the file.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn next_shard(&mut self) -> Result<bool, BackupError> {
        while self.block()?.is_some() {}
        assert!(self.part.has_ended, "a part's trailer is verified before the next part is read");
        if self.is_last_part() {
            return Ok(false);
        }
        self.begin_part(ShardId(self.part.shard.0 + 1)).map(|()| true)
    }

    fn is_last_part(&self) -> bool {
        self.part.shard.0 == self.contents.count()
    }

    /// Returns the backup's table of contents.
    pub fn contents(&self) -> &TableOfContents {
        &self.contents
    }

    /// Returns the shard whose part is being read, or [`ShardId::ROOT`] for an unsharded backup.
    pub fn shard(&self) -> ShardId {
        self.part.shard
    }

    /// Returns the header of the part of the backup that is being read.
    pub fn header(&self) -> Header {
        self.part.header
    }

    /// Bytes of the file read so far.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns the number of decompressed bytes read so far, across all parts.
    pub fn raw_bytes(&self) -> u64 {
        self.raw_bytes
    }

    fn take(&mut self, bytes: usize) -> Result<Vec<u8>, BackupError> {
        let mut taken = vec![0; bytes];
        self.input.read_exact(&mut taken).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => BackupError::Short,
            _ => error.into(),
        })?;
        self.file_bytes += bytes as u64;
        Ok(taken)
    }

    fn read_u32(&mut self) -> Result<u32, BackupError> {
        let bytes = self.take(4)?;
        let bytes = bytes.first_chunk().ok_or(BackupError::Short)?;
        Ok(u32::from_le_bytes(*bytes))
    }

    /// Returns the next decompressed block, or `None` once the current part's trailer is verified.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn block(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        if self.part.has_ended {
            Ok(None)
        } else {
            self.read_block().map_err(|it| self.add_shard_name(it))
        }
    }

    fn read_block(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let packed_bytes = self.read_u32()?;
        if packed_bytes == 0 {
            return self.end().map(|()| None);
        }
        let number = self.part.blocks;
        let wrong = |what: &str| damage(format!("block {number}: {what}"));
        let raw_bytes = self.read_u32()?;
        let stored_crc = self.read_u32()?;
        if packed_bytes > PACKED_BYTES_MAX || raw_bytes as usize > BLOCK_BYTES {
            return Err(wrong("its length is invalid"));
        }
        let packed = self.take(packed_bytes as usize)?;
        if checksum(number, &packed) != stored_crc {
            return Err(wrong("its checksum is wrong"));
        }
        let raw = self.zstd.decompress(&packed, raw_bytes as usize);
        let raw = raw.map_err(|_| wrong("it can't be decompressed"))?;
        if raw.len() != raw_bytes as usize {
            return Err(wrong("its actual length does not match the declared length"));
        }
        self.part.blocks += 1;
        self.part.raw_bytes += raw.len() as u64;
        self.part.hash.update(&raw);
        self.raw_bytes += raw.len() as u64;
        Ok(Some(raw))
    }

    fn end(&mut self) -> Result<(), BackupError> {
        let stored_crc = self.read_u32()?;
        let trailer = self.take(TRAILER_BYTES)?;
        if crc32c::crc32c(&trailer) != stored_crc {
            return Err(damage("the trailer's checksum is wrong"));
        }
        let mut expected = Vec::with_capacity(TRAILER_BYTES);
        for number in [self.part.blocks, self.part.raw_bytes, self.part.hash.digest()] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        if trailer != expected {
            return Err(damage("the trailer does not match the file's contents"));
        }
        self.part.has_ended = true;
        if !self.is_last_part() {
            return Ok(());
        }
        let padding = self.file_bytes.next_multiple_of(ETCD_SECTOR_BYTES) - self.file_bytes;
        let mut rest = Vec::new();
        let limit = padding + ETCD_DIGEST_BYTES + 1;
        let found = self.input.by_ref().take(limit).read_to_end(&mut rest)? as u64;
        // etcd's digest is not verified: our own checksums have already covered all data.
        let zeros = rest.iter().take_while(|byte| **byte == 0).count() as u64;
        if found > 0 && (found != padding + ETCD_DIGEST_BYTES || zeros < padding) {
            return Err(damage("the file has extra bytes after the trailer"));
        }
        self.file_bytes += found;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
