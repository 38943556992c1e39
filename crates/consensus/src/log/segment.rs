//! Defines the format and the metadata of segments, the preallocated files that store the log's
//! records.
//!
//! ```text
//!  0          8      12     16     24     32          64
//!  +----------+------+------+------+------+-----------+---------+---------+-- ... --+-------+
//!  | QRLOGSEG | crc  | vers |  id  | salt |  zeros    | record  | record  |         | zeros |
//!  +----------+------+------+------+------+-----------+---------+---------+-- ... --+-------+
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_env::DiskFile;

use super::error::LogError;
use super::record::{Position, SaltedPosition, u32_at, u64_at};

/// The format version of segment files and of the manifest.
pub(super) const FORMAT: u32 = 1;
/// The size of a segment's header, which precedes the first record.
pub(super) const SEGMENT_HEADER_BYTES: u32 = 64;

const MAGIC: &[u8; 8] = b"QRLOGSEG";
const SUFFIX: &str = ".log";

/// A segment's id, salt and size, as in the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentDescriptor {
    /// The segment's id. Ids are never reused, and later segments have higher ids.
    pub(super) id: u64,
    /// A random value that is included in the checksum of every record header in the segment.
    pub(super) salt: u64,
    /// The file's size.
    pub(super) bytes: u32,
    /// The offset at which the segment's records end, or `None` until the segment is sealed (closed
    /// for appends).
    pub(super) end: Option<u32>,
}

impl SegmentDescriptor {
    /// Returns the position of the segment's first record, together with the segment's salt.
    pub(super) fn start(&self) -> SaltedPosition {
        self.place(SEGMENT_HEADER_BYTES)
    }

    /// Returns the position at `offset` in this segment, together with the segment's salt.
    pub(super) fn place(&self, offset: u32) -> SaltedPosition {
        SaltedPosition { at: Position { segment: self.id, offset }, salt: self.salt }
    }

    /// Encodes the header of the segment's file.
    pub(super) fn header(&self) -> [u8; SEGMENT_HEADER_BYTES as usize] {
        let mut out = [0; SEGMENT_HEADER_BYTES as usize];
        let mut body = [0; SEGMENT_HEADER_BYTES as usize - 12];
        let fields: [&[u8]; 3] =
            [&FORMAT.to_le_bytes(), &self.id.to_le_bytes(), &self.salt.to_le_bytes()];
        let bytes = fields.into_iter().flatten();
        body.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
        let crc = crc32c::crc32c(&body).to_le_bytes();
        let all = MAGIC.iter().chain(&crc).chain(&body);
        out.iter_mut().zip(all).for_each(|(to, from)| *to = *from);
        out
    }

    /// Checks the header of a file that should be this segment.
    pub(super) fn check(&self, file: &Path, bytes: &[u8]) -> Result<(), LogError> {
        let Some((id, salt)) = read_header(file, bytes)? else {
            return Err(LogError::damage(file, 0u64, "the segment's header is not valid"));
        };
        if (id, salt) != (self.id, self.salt) {
            return Err(LogError::damage(file, 0u64, "the file belongs to another segment"));
        }
        Ok(())
    }
}

/// Returns the id and salt from a segment's header, or `None` if the header is invalid.
pub(super) fn read_header(file: &Path, bytes: &[u8]) -> Result<Option<(u64, u64)>, LogError> {
    let numbers = || {
        let body = bytes.get(12..SEGMENT_HEADER_BYTES as usize)?;
        let valid = bytes.starts_with(MAGIC) && u32_at(bytes, 8)? == crc32c::crc32c(body);
        let numbers = (u32_at(bytes, 12)?, u64_at(bytes, 16)?, u64_at(bytes, 24)?);
        valid.then_some(numbers)
    };
    match numbers() {
        Some((found, ..)) if found != FORMAT => {
            Err(LogError::Version { file: file.to_owned(), found, known: FORMAT })
        }
        Some((_, id, salt)) => Ok(Some((id, salt))),
        None => Ok(None),
    }
}

/// Returns the path of the file of segment `id`.
pub(super) fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:016x}{SUFFIX}"))
}

/// Parses the segment id from a file name. Returns `None` if the file is not a segment.
pub(super) fn id_of(name: &str) -> Option<u64> {
    let hex = name.strip_suffix(SUFFIX).filter(|hex| hex.len() == 16)?;
    u64::from_str_radix(hex, 16).ok()
}

/// An open segment, ready to be written to.
pub(super) struct OpenSegment {
    /// The segment's id, salt and size.
    pub(super) name: SegmentDescriptor,
    /// The path of the segment's file.
    pub(super) path: PathBuf,
    /// The open handle of the segment's file.
    pub(super) file: Box<dyn DiskFile>,
}

impl std::fmt::Debug for OpenSegment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.fmt(f)
    }
}

/// The in-memory metadata that determines when a segment can be removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentLiveEntries {
    /// The segment's id, salt and size.
    pub(super) name: SegmentDescriptor,
    /// The number of entries in the segment that are still part of some group's log.
    pub(super) live: u64,
    /// The `LogWriteId` of the latest batch that removed an entry in this segment. The segment must
    /// be kept until that batch is durable.
    pub(super) dead_since: u64,
}

impl SegmentLiveEntries {
    /// Creates the metadata of a segment that has no live entries yet.
    pub(super) fn new(name: SegmentDescriptor) -> Self {
        Self { name, live: 0, dead_since: 0 }
    }
}

/// All segments that contain records or soon will.
#[derive(Debug, Default)]
pub(super) struct Segments(pub(super) BTreeMap<u64, SegmentLiveEntries>);

impl Segments {
    /// Adds a segment.
    pub(super) fn insert(&mut self, name: SegmentDescriptor) {
        self.0.insert(name.id, SegmentLiveEntries::new(name));
    }

    /// Returns the id, salt and size of segment `id`.
    pub(super) fn name(&self, id: u64) -> Option<SegmentDescriptor> {
        self.0.get(&id).map(|segment| segment.name)
    }

    /// Counts one more live entry in segment `id`. Id zero means that the entry has no segment yet.
    pub(super) fn retain(&mut self, id: u64) {
        if let Some(segment) = self.0.get_mut(&id) {
            segment.live += 1;
        }
    }

    /// Decrements the live entry count of segment `id`, because `batch` has removed an entry.
    pub(super) fn release(&mut self, id: u64, batch: u64) {
        if let Some(segment) = self.0.get_mut(&id) {
            segment.live = segment.live.saturating_sub(1);
            segment.dead_since = batch;
        }
    }

    /// Returns the ids of the oldest segments that can be removed. Such a segment has no live
    /// entry, and its group states are repeated in a later segment, which is durable because it
    /// contains `durable`. `settled` is the ID of the last durable batch. Only a prefix may be
    /// removed, because removing a later segment would resurrect the older entries that it has
    /// replaced.
    pub(super) fn dead_prefix(&self, durable: Position, settled: u64) -> Vec<u64> {
        let dead = |segment: &&SegmentLiveEntries| {
            segment.live == 0 && segment.dead_since <= settled && segment.name.id < durable.segment
        };
        self.0.values().take_while(dead).map(|segment| segment.name.id).collect()
    }
}
