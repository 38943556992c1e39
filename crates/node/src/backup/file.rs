//! The backup file.
//!
//! ```text
//! "QUORBKUP" | format u32 | header length u32 | header crc32c u32 | header
//! { length u32 | raw length u32 | crc32c u32 of the bytes, salted by the block's number | zstd frame } ...
//! 0 u32 | crc32c u32 of the trailer | blocks u64 | raw bytes u64 | xxh3-64 of all raw bytes u64
//! ```
//!
//! Numbers outside of the header are little endian. The header is varints: kind, cluster, group,
//! index, term, timestamp, base index, creation time. Together the blocks hold the stream of
//! [`quorate_keyspace::snapshot`]. Only the creation time depends on the node: after the header,
//! two backups of one index are the same bytes. (Format 1 has no creation time.)
//!
//! Kind 1 is a whole state. Kind 2 is a file of the archive: [the entries](super::entries) after
//! the base index, up to the index. Kind 3 begins the backup of [a cluster with
//! shards](super::parts). A file is written without seeking, so it can go to a pipe or, in parts,
//! to an object store.
//!
//! In a file that etcd's clients have saved, zeros follow up to a multiple of 512 bytes, and then
//! the SHA-256 of all that. They accept no other end.

use std::io::{self, Read};

use quorate_api::shards::ShardId;
use quorate_consensus::codec::{Reader, put_varint};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Index, Term};
use xxhash_rust::xxh3::Xxh3;

use super::parts::Contents;

const MAGIC: &[u8; 8] = b"QUORBKUP";
const FORMAT: u32 = 2;
/// The first format, which has no creation time.
const TIMELESS: u32 = 1;
const FULL: u64 = 1;
const ENTRIES: u64 = 2;
const WITH_SHARDS: u64 = 3;
/// Bytes of a block before they are compressed; only the first and the last one are smaller.
pub(super) const BLOCK_BYTES: usize = 1024 * 1024;
/// More than zstd can make of a block. A longer block is damaged.
const PACKED_BYTES_MAX: u32 = 2 * 1024 * 1024;
/// The first full block ends within this many bytes of the file: zstd adds at most a 256th.
pub const START_BYTES: u64 = (BLOCK_BYTES + BLOCK_BYTES / 64) as u64;
const HEADER_BYTES_MAX: usize = 64 * 1024;
const TRAILER_BYTES: usize = 24;
/// etcd's clients pad a saved file to a multiple of this, and append a digest.
const ETCD_SECTOR_BYTES: u64 = 512;
const ETCD_DIGEST_BYTES: u64 = 32;
/// The default level of zstd.
const LEVEL: i32 = 3;
/// Every write pays for the compression of its entry, so entries get one of the fast levels.
const LEVEL_OF_ENTRIES: i32 = -1;

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    State,
    /// The entries after this one.
    EntriesAfter(Index),
    /// The states of a root and of its shards.
    WithShards,
}

/// The header of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The cluster of which it was made.
    pub cluster: ClusterId,
    /// Its group.
    pub group: u64,
    /// The last entry that is in it.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The leader's clock at the last entry that carried it, Unix milliseconds.
    pub timestamp_ms: u64,
    /// The creation time by the node's clock, in Unix milliseconds; 0 if unknown.
    pub taken_ms: u64,
}

/// Why a file can't be used as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// It can't be read.
    #[error("can't read the backup: {0}")]
    Io(#[source] io::Error),
    /// The file is not a Quorate backup.
    #[error("this is no backup of Quorate")]
    Foreign,
    /// The file is a part of an archive.
    #[error("this is a file of an archive: name its directory or prefix, and a target in it")]
    Entries,
    /// Made by a newer version, or of a kind that this one does not know.
    #[error("the backup has {0}, which this version does not know; use the version that made it")]
    Version(String),
    /// The file has changed since it was made.
    #[error("the backup is damaged: {0}; nothing of it can be trusted")]
    Damage(String),
    /// The file is truncated.
    #[error("the backup is not whole: it ends early")]
    Short,
    /// The keys that were given do not fit the file, which may be good.
    #[error("{0}")]
    Key(String),
}

/// A reader that decrypts can only fail with an [`io::Error`], so it puts its finding into one.
impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}

pub(super) fn damage(what: impl Into<String>) -> BackupError {
    BackupError::Damage(what.into())
}

impl Header {
    /// The start of a file. The numbers `more` end its header.
    pub(super) fn encode(&self, kind: Kind, more: &[u64]) -> Vec<u8> {
        let (kind, base) = match kind {
            Kind::State => (FULL, 0),
            Kind::EntriesAfter(base) => (ENTRIES, base.0),
            Kind::WithShards => (WITH_SHARDS, 0),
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
        more.iter().for_each(|number| put_varint(&mut header, *number));
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&length(&header).to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
        out.extend_from_slice(&header);
        out
    }

    fn decode(format: u32, bytes: Vec<u8>) -> Result<(Contents, Kind), BackupError> {
        let mut reader = Reader::new(bytes.into());
        let malformed = |_| damage("the header is malformed");
        let kind = reader.varint().map_err(malformed)?;
        if ![FULL, ENTRIES, WITH_SHARDS].contains(&kind) {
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
            (ENTRIES, base) if base < header.index => Kind::EntriesAfter(base),
            _ => return Err(damage("its base index does not fit")),
        };
        if format != TIMELESS {
            header.taken_ms = number()?;
        }
        let mut contents = Contents { header, ..Contents::default() };
        if kind == Kind::WithShards {
            contents.decode_shards(&mut reader).map_err(malformed)?;
        }
        reader.end().map_err(malformed)?;
        Ok((contents, kind))
    }
}

pub(super) fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// Includes the block's position, so that a misplaced block counts as damage.
fn checksum(number: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), bytes)
}

/// Compresses the stream into the blocks of the file.
pub(super) struct Packer {
    blocks: u64,
    raw_bytes: u64,
    hash: Xxh3,
    zstd: zstd::bulk::Compressor<'static>,
}

impl Packer {
    /// Returns a packer and the encoded header, with which the file begins.
    pub(super) fn new(header: &Header, kind: Kind) -> io::Result<(Self, Vec<u8>)> {
        let level = if kind == Kind::State { LEVEL } else { LEVEL_OF_ENTRIES };
        let zstd = zstd::bulk::Compressor::new(level)?;
        Ok((Self { blocks: 0, raw_bytes: 0, hash: Xxh3::new(), zstd }, header.encode(kind, &[])))
    }

    /// The next block.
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

    /// The file's end.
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

/// Reads a file from front to back, checking everything. With shards it reads the root's part, and
/// then one part after each [`Unpacker::next_shard`].
pub struct Unpacker<'a> {
    input: Box<dyn Read + 'a>,
    contents: Contents,
    part: Reading,
    raw_bytes: u64,
    file_bytes: u64,
    zstd: zstd::bulk::Decompressor<'static>,
}

/// The part that is being read. Without shards it is the whole file.
#[derive(Default)]
struct Reading {
    shard: ShardId,
    header: Header,
    blocks: u64,
    raw_bytes: u64,
    hash: Xxh3,
    has_ended: bool,
}

impl std::fmt::Debug for Unpacker<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unpacker").field("header", &self.part.header).finish_non_exhaustive()
    }
}

impl<'a> Unpacker<'a> {
    /// Reads the header of a backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn new(input: impl Read + 'a) -> Result<Self, BackupError> {
        match Self::of_any_kind(input)? {
            (unpacker, Kind::State) => Ok(unpacker),
            (mut unpacker, Kind::WithShards) => unpacker.begin(ShardId::ROOT).map(|()| unpacker),
            (_, Kind::EntriesAfter(_)) => Err(BackupError::Entries),
        }
    }

    pub(super) fn of_any_kind(input: impl Read + 'a) -> Result<(Self, Kind), BackupError> {
        let mut unpacker = Self {
            input: Box::new(input),
            contents: Contents::default(),
            part: Reading::default(),
            raw_bytes: 0,
            file_bytes: 0,
            zstd: zstd::bulk::Decompressor::new()?,
        };
        let (contents, kind) = unpacker.read_header()?;
        (unpacker.part.header, unpacker.contents) = (contents.header, contents);
        Ok((unpacker, kind))
    }

    fn read_header(&mut self) -> Result<(Contents, Kind), BackupError> {
        match self.take(MAGIC.len()) {
            Ok(magic) if magic == MAGIC => {}
            Err(BackupError::Short) if !self.contents.shards.is_empty() => {
                return Err(BackupError::Short);
            }
            Ok(_) | Err(BackupError::Short) => return Err(BackupError::Foreign),
            Err(error) => return Err(error),
        }
        let format = self.number()?;
        if !(TIMELESS..=FORMAT).contains(&format) {
            return Err(BackupError::Version(format!("format {format}")));
        }
        let (bytes, sum) = (self.number()?, self.number()?);
        if bytes as usize > HEADER_BYTES_MAX {
            return Err(damage("the header is too long"));
        }
        let bytes = self.take(bytes as usize)?;
        if crc32c::crc32c(&bytes) != sum {
            return Err(damage("the header's checksum is wrong"));
        }
        Header::decode(format, bytes)
    }

    /// Reads the header of the part of `shard`, which must be the one that the file announces.
    fn begin(&mut self, shard: ShardId) -> Result<(), BackupError> {
        self.part = Reading { shard, ..Reading::default() };
        let (Contents { header, .. }, kind) = self.read_header().map_err(|it| self.named(it))?;
        if kind != Kind::State || !self.contents.has(shard, &header) {
            return Err(self.named(damage("its part is of another shard or another backup")));
        }
        self.part.header = header;
        Ok(())
    }

    /// Says in which part `error` was found, if there are several.
    fn named(&self, error: BackupError) -> BackupError {
        let what = match error {
            error if self.contents.shards.is_empty() => return error,
            BackupError::Damage(what) => what,
            BackupError::Short => "it ends early".to_owned(),
            BackupError::Foreign => "its part does not begin as a backup".to_owned(),
            error => return error,
        };
        damage(format!("{}: {what}", self.part.shard.name()))
    }

    /// Checks what is left of this part, and goes on to that of the next shard. Returns false at
    /// the end of the file.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn next_shard(&mut self) -> Result<bool, BackupError> {
        while self.block()?.is_some() {}
        if self.is_last_part() {
            return Ok(false);
        }
        self.begin(ShardId(self.part.shard.0 + 1)).map(|()| true)
    }

    fn is_last_part(&self) -> bool {
        self.part.shard.0 == self.contents.count()
    }

    /// What the whole file says of itself.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Whose part is being read. Without shards, that is the root.
    pub fn shard(&self) -> ShardId {
        self.part.shard
    }

    /// The header of that part.
    pub fn header(&self) -> Header {
        self.part.header
    }

    /// Bytes of the file read so far.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Bytes of the streams so far.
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

    fn number(&mut self) -> Result<u32, BackupError> {
        let bytes = self.take(4)?;
        let bytes = bytes.first_chunk().ok_or(BackupError::Short)?;
        Ok(u32::from_le_bytes(*bytes))
    }

    /// The data of the next block; `None` at the valid end of the part.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn block(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        if self.part.has_ended { Ok(None) } else { self.read_block().map_err(|it| self.named(it)) }
    }

    fn read_block(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let packed_bytes = self.number()?;
        if packed_bytes == 0 {
            return self.end().map(|()| None);
        }
        let number = self.part.blocks;
        let wrong = |what: &str| damage(format!("block {number}: {what}"));
        let (raw_bytes, sum) = (self.number()?, self.number()?);
        if packed_bytes > PACKED_BYTES_MAX || raw_bytes as usize > BLOCK_BYTES {
            return Err(wrong("it can't be so long"));
        }
        let packed = self.take(packed_bytes as usize)?;
        if checksum(number, &packed) != sum {
            return Err(wrong("its checksum is wrong"));
        }
        let raw = self.zstd.decompress(&packed, raw_bytes as usize);
        let raw = raw.map_err(|_| wrong("it can't be decompressed"))?;
        if raw.len() != raw_bytes as usize {
            return Err(wrong("it has another length than it says"));
        }
        self.part.blocks += 1;
        self.part.raw_bytes += raw.len() as u64;
        self.part.hash.update(&raw);
        self.raw_bytes += raw.len() as u64;
        Ok(Some(raw))
    }

    fn end(&mut self) -> Result<(), BackupError> {
        let sum = self.number()?;
        let trailer = self.take(TRAILER_BYTES)?;
        if crc32c::crc32c(&trailer) != sum {
            return Err(damage("the end's checksum is wrong"));
        }
        let mut expected = Vec::with_capacity(TRAILER_BYTES);
        for number in [self.part.blocks, self.part.raw_bytes, self.part.hash.digest()] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        if trailer != expected {
            return Err(damage("its end does not match its content"));
        }
        self.part.has_ended = true;
        if !self.is_last_part() {
            return Ok(());
        }
        let padding = self.file_bytes.next_multiple_of(ETCD_SECTOR_BYTES) - self.file_bytes;
        let mut rest = Vec::new();
        let most = padding + ETCD_DIGEST_BYTES + 1;
        let found = self.input.by_ref().take(most).read_to_end(&mut rest)? as u64;
        // etcd's digest is not verified: our own checksums have already covered all data.
        let zeros = rest.iter().take_while(|byte| **byte == 0).count() as u64;
        if found > 0 && (found != padding + ETCD_DIGEST_BYTES || zeros < padding) {
            return Err(damage("there are bytes behind its end"));
        }
        self.file_bytes += found;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
