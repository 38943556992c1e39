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
use super::record::{Place, Position, u32_at, u64_at};

/// The format of segments and manifest.
pub(super) const FORMAT: u32 = 1;
/// Bytes before the first record.
pub(super) const SEGMENT_HEADER_BYTES: u32 = 64;

const MAGIC: &[u8; 8] = b"QRLOGSEG";
const SUFFIX: &str = ".log";

/// A segment's id, salt and size, as in the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentName {
    /// Never used twice; later segments have higher ids.
    pub(super) id: u64,
    /// Random; part of every checksum in the file.
    pub(super) salt: u64,
    /// The file's size.
    pub(super) bytes: u32,
    /// Where its records end; None while it may still grow.
    pub(super) end: Option<u32>,
}

impl SegmentName {
    /// The place of the first record.
    pub(super) fn start(&self) -> Place {
        self.place(SEGMENT_HEADER_BYTES)
    }

    /// The place at `offset`.
    pub(super) fn place(&self, offset: u32) -> Place {
        Place { at: Position { segment: self.id, offset }, salt: self.salt }
    }

    /// The header of its file.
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

/// Id and salt in a segment's header; None when it isn't valid.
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

/// The file of a segment.
pub(super) fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:016x}{SUFFIX}"))
}

/// The id in a file's name.
pub(super) fn id_of(name: &str) -> Option<u64> {
    let hex = name.strip_suffix(SUFFIX).filter(|hex| hex.len() == 16)?;
    u64::from_str_radix(hex, 16).ok()
}

/// An open segment, ready to be written to.
pub(super) struct OpenSegment {
    /// Its name.
    pub(super) name: SegmentName,
    /// Its path.
    pub(super) path: PathBuf,
    /// Its file.
    pub(super) file: Box<dyn DiskFile>,
}

impl std::fmt::Debug for OpenSegment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.fmt(f)
    }
}

/// What the running log knows about a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Segment {
    /// Its name.
    pub(super) name: SegmentName,
    /// How many entries in it are still part of some group's log.
    pub(super) live: u64,
    /// The batch that removed the last of them. Until that batch is durable, the segment must stay.
    pub(super) dead_since: u64,
}

impl Segment {
    /// A segment without known entries.
    pub(super) fn new(name: SegmentName) -> Self {
        Self { name, live: 0, dead_since: 0 }
    }
}

/// All segments that contain records or soon will.
#[derive(Debug, Default)]
pub(super) struct Segments(pub(super) BTreeMap<u64, Segment>);

impl Segments {
    /// Adds a segment.
    pub(super) fn insert(&mut self, name: SegmentName) {
        self.0.insert(name.id, Segment::new(name));
    }

    /// The name of segment `id`.
    pub(super) fn name(&self, id: u64) -> Option<SegmentName> {
        self.0.get(&id).map(|segment| segment.name)
    }

    /// Counts an entry in segment `id` (zero: it has no segment yet).
    pub(super) fn retain(&mut self, id: u64) {
        if let Some(segment) = self.0.get_mut(&id) {
            segment.live += 1;
        }
    }

    /// Notes that `batch` has removed an entry in segment `id` from the log.
    pub(super) fn release(&mut self, id: u64, batch: u64) {
        if let Some(segment) = self.0.get_mut(&id) {
            segment.live = segment.live.saturating_sub(1);
            segment.dead_since = batch;
        }
    }

    /// The oldest segments, as long as nothing in them is needed. They have no live entry. Their
    /// states are repeated in a later segment, which is durable because `durable` is in it. Only a
    /// prefix may be removed: an old segment may have entries that a later one has replaced, and
    /// without the later one they would come back.
    pub(super) fn dead_prefix(&self, durable: Position, settled: u64) -> Vec<u64> {
        let dead = |segment: &&Segment| {
            segment.live == 0 && segment.dead_since <= settled && segment.name.id < durable.segment
        };
        self.0.values().take_while(dead).map(|segment| segment.name.id).collect()
    }
}
